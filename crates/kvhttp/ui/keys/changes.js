// The latest changes that the watch has reported, and whether the view is live.

import { el, setAttributes, setText } from "../dom.js";
import { changeBadge } from "./history.js";
import { keyHref } from "./route.js";
import { entryFrom } from "./store.js";
import { keyName, preview } from "./text.js";

const ROWS_MAX = 12;

/** Changes are drawn together at most this often. */
const DRAW_INTERVAL_MS = 500;

/** The style, the label and the explanation of each state. */
const STATES = {
  live: ["ok", "Live", ""],
  busy: ["warn", "Refreshing periodically",
    "These keys change too fast to list each change. The list resumes when they slow down."],
  polling: ["", "Refreshing periodically", "Single changes are listed only for a whole prefix."],
  paused: ["warn", "List not updating", ""],
  reconnecting: ["warn", "Reconnecting", ""],
  leaderless: ["warn", "No leader", "The keys may be out of date, and cannot be changed for now."],
};

export class RecentChanges {
  /** @type {(string | null)[]} The JSON of the changes that are not drawn yet. Null is a gap. */
  #pending = [];
  #isWaiting = false;
  /** @type {import("./live.js").State | null} */
  #state = null;
  #isListCurrent = true;
  #rows = el("ol", { class: "changes" });
  #explanation = el("p", { class: "notice", hidden: true });
  badge = el("span", { class: "badge", role: "status", hidden: true });
  element = el("section", { class: "card recent", "aria-label": "Recent changes" },
    el("div", { class: "card-head" }, el("h2", {}, "Recent changes")),
    this.#explanation,
    this.#rows,
    el("p", { class: "empty" }, "Changes to these keys appear here as they happen."));

  /** @param {boolean} hidden */
  reset(hidden) {
    [this.#pending, this.#state] = [[], null];
    this.#rows.replaceChildren();
    this.element.hidden = hidden;
    this.badge.hidden = this.#explanation.hidden = true;
  }

  /** @param {import("./live.js").State} state */
  showState(state) {
    this.#state = state;
    this.#renderState();
  }

  /** @param {boolean} isCurrent Whether the list follows the changes that are reported. */
  showListState(isCurrent) {
    this.#isListCurrent = isCurrent;
    this.#renderState();
  }

  #renderState() {
    const state = this.#state;
    if (state === null) return;
    // An outage is the more useful thing to report, because it is the cause.
    const isOutage = state === "reconnecting" || state === "leaderless";
    const [style, label] = STATES[this.#isListCurrent || isOutage ? state : "paused"];
    const [, , explanation] = STATES[state];
    setAttributes(this.badge, { class: `badge ${style}`, hidden: false });
    setText(this.badge, label);
    setAttributes(this.#explanation, { hidden: explanation === "" });
    setText(this.#explanation, explanation);
  }

  /** @param {(string | null)[]} changes */
  add(changes) {
    this.#pending = [...this.#pending, ...changes].slice(-ROWS_MAX);
    if (!this.#isWaiting) this.#draw();
  }

  #draw() {
    this.#isWaiting = this.#pending.length > 0;
    if (!this.#isWaiting) return;
    for (const change of this.#pending.splice(0)) {
      if (change !== null) this.#rows.prepend(changeRow(change));
      else if (!this.#rows.firstElementChild?.matches(".gap")) this.#rows.prepend(gapRow());
    }
    while (this.#rows.childElementCount > ROWS_MAX) this.#rows.lastElementChild?.remove();
    setTimeout(() => this.#draw(), DRAW_INTERVAL_MS);
  }
}

/** @param {string} json */
function changeRow(json) {
  const { key, value, modRevision, version } = entryFrom(JSON.parse(json));
  // The list may have moved to another page by the time that the link is used.
  const retarget = () => (link.href = keyHref(key));
  const link = el("a", { href: keyHref(key), onclick: retarget }, keyName(key));
  return el("li", { class: "change" },
    el("span", { class: "revision" }, `rev ${modRevision}`),
    changeBadge(version),
    link,
    preview(value));
}

function gapRow() {
  return el("li", { class: "change gap muted" }, "Some changes were skipped here.");
}
