// The cards above the demo's timeline. Only one is open at a time, which leaves room for events.

import { el } from "../dom.js";

/**
 * @param {string} name The card's class.
 * @param {string} heading
 * @param {HTMLElement} body
 * @param {{open?: boolean}} [options]
 */
export function createPanel(name, heading, body, { open = false } = {}) {
  const title = el("h2", { id: `${name}-title` }, heading);
  const details = el("details", { name: "panel", open }, el("summary", {}, title), body);
  return el("section", { class: `card panel ${name}`, "aria-labelledby": title.id }, details);
}
