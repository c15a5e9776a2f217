// The Usage view: the largest prefixes and keys. A measurement visits every key, so it is repeated
// only when the prefix changes or the user requests it.

import { requestJson } from "../api.js";
import { el } from "../dom.js";
import { Access, prefixRange } from "../keys/access.js";
import { fromJson, percentEncode } from "../keys/bytes.js";
import { showSize } from "../keys/format.js";
import { currentRoute, folderOf, href } from "../keys/route.js";
import { keyName } from "../keys/text.js";
import { readUser } from "../user.js";

/** @import { Bytes } from "../keys/bytes.js" */

/**
 * A row of `v1/usage`. Its name is in `name`, `name_hex` or `name_b64`.
 * @typedef {object} Row
 * @property {number} depth
 * @property {"prefix" | "key" | "others"} kind
 * @property {number} keys
 * @property {number} live_bytes
 * @property {number} history_bytes
 */

/** @param {import("../user.js").User} user */
export function isFor(user) {
  return readablePrefixes(new Access(user)).length > 0;
}

/**
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 */
export function mount(root, signal) {
  const [links, body] = [el("div", { class: "row" }), el("div")];
  const refresh = el("button", { type: "button", class: "small", onclick: load }, "Refresh");
  const head = el("div", { class: "card-head" }, el("h1", {}, "Usage"), links);
  root.append(el("section", { class: "card usage" }, head, body));
  let request = new AbortController();

  async function load() {
    request.abort();
    request = new AbortController();
    const options = { signal: AbortSignal.any([signal, request.signal]) };
    const { prefix } = currentRoute();
    const up = el("a", { href: usageHref(folderOf(prefix.slice(0, -1))) }, "Up");
    const browse = el("a", { href: href({ prefix }) }, "Browse keys");
    const hadFocus = document.activeElement === refresh;
    links.replaceChildren(...(prefix ? [up] : []), browse, refresh);
    if (hadFocus) refresh.focus();
    body.replaceChildren(el("p", { class: "empty", role: "status" }, "Measuring…"));
    try {
      const access = new Access(await readUser(options.signal));
      if (!access.canRead(prefixRange(prefix))) return body.replaceChildren(choice(access));
      const { rows } = await requestJson(`v1/usage?prefix=${percentEncode(prefix)}`, options);
      body.replaceChildren(table(rows));
    } catch (error) {
      if (options.signal.aborted) return;
      const cause = error instanceof Error ? error.message : error;
      const text = `Could not measure: ${cause}. Press Refresh to try again.`;
      body.replaceChildren(el("p", { class: "empty", role: "alert" }, text));
    }
  }

  addEventListener("hashchange", load, { signal });
  void load();
}

/** @param {Bytes} prefix */
function usageHref(prefix) {
  return href({ prefix }).replace("#/keys", "#/usage");
}

/** @param {Access} access */
function readablePrefixes(access) {
  const starts = access.grantsIn(prefixRange("")).map(({ start }) => start);
  return starts.filter((it) => access.canRead(prefixRange(it)));
}

/**
 * Offers the prefixes that the user can measure, in place of one that they cannot.
 * @param {Access} access
 */
function choice(access) {
  const links = readablePrefixes(access).map((it) => el("a", { href: usageHref(it) }, keyName(it)));
  const next = links.length > 0 ? "Choose one of yours:" : "Ask an administrator for one.";
  return el("div", { class: "card-body stack" },
    el("p", {}, `Measuring needs read permission on a whole prefix. ${next}`), ...links);
}

/** @param {Row[]} rows The first one is the root. */
function table(rows) {
  const total = Math.max(1, ...rows.map((row) => row.live_bytes + row.history_bytes));
  const columns = ["Prefix", "Keys", "Live", "History", "Share"];
  return el("table", {},
    el("caption", { class: "muted" }, "Sizes are those of keys and uncompressed values."),
    el("thead", {}, el("tr", {}, ...columns.map((name) => el("th", { scope: "col" }, name)))),
    el("tbody", {}, ...rows.map((row) => el("tr", {},
      el("th", { scope: "row", "data-depth": row.depth }, label(row)),
      el("td", {}, row.keys.toLocaleString("en")),
      el("td", {}, showSize(row.live_bytes)),
      el("td", {}, showSize(row.history_bytes)),
      el("td", {}, `${Math.round((100 * (row.live_bytes + row.history_bytes)) / total)} %`),
    ))),
  );
}

/** @param {Row} row */
function label(row) {
  const name = fromJson(row, "name") ?? "";
  if (row.kind === "others") return el("span", { class: "muted" }, "Others");
  const isCut = name.length > 512;
  if (isCut) return keyName(name);
  if (row.depth === 0) return name ? keyName(name) : "All keys";
  const target = row.kind === "key" ? href({ prefix: folderOf(name), key: name }) : usageHref(name);
  return el("a", { href: target }, keyName(name));
}
