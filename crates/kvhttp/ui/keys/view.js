// The Keys view.

import { requestJson } from "../api.js";
import { el } from "../dom.js";

/**
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 */
export async function mount(root, signal) {
  const page = await requestJson("v1/kv?keys_only&limit=100", { signal });
  /** @param {{key?: string, key_hex?: string}} entry */
  const row = (entry) => el("li", { class: "mono" }, entry.key ?? entry.key_hex);
  root.replaceChildren(el("h1", {}, "Keys"), el("ul", {}, ...page.entries.map(row)));
}
