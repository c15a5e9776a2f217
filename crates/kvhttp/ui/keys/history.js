// The history of one key, newest first, in pages. Each version has a button that restores it.

import { ApiError } from "../api.js";
import { el, keyedList, setAttributes, setText } from "../dom.js";
import { showReadError, startRefreshing } from "./refresh.js";
import { readChanges } from "./store.js";
import { preview } from "./text.js";
import { ValueView } from "./value.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */
/** @typedef {import("./store.js").Entry} Entry */

/**
 * @typedef {object} Page
 * @property {Entry[]} changes Oldest first.
 * @property {number} through The page has every change from its first one up to this revision.
 * @property {number} oldest The oldest revision that is not compacted.
 * @property {boolean} hasOlder
 * @property {boolean} hasNewer
 */

/**
 * @typedef {object} Restorer
 * @property {(version: Entry) => "enabled" | "blocked" | "none"} offer The state of its button.
 * @property {(version: Entry) => void} restore
 */

const PAGE_CHANGES = 10;

/** A larger read makes the search for a page shorter. */
const READ_CHANGES = 50;

const TIME = new Intl.DateTimeFormat(undefined, {
  month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", hourCycle: "h23",
});

export class HistoryView {
  /** @type {Page | null} */
  #page = null;
  /** @type {number | null} The last revision of the page that the user has requested. */
  #wanted = Infinity;
  #rows = el("ol", { class: "history" });
  #showRows = keyedList(this.#rows, (/** @type {Entry} */ it) => it.modRevision, (change) =>
    changeRow(change, this.restorer));
  #problem = el("p", { class: "notice warn", hidden: true });
  #note = el("span", { class: "muted" });
  #newest = this.#pageButton("Newest", () => Infinity);
  #older = this.#pageButton("Older", () => (this.#page?.changes[0]?.modRevision ?? 1) - 1);
  element = el("section", { class: "card", "aria-label": "History" },
    el("div", { class: "card-head" }, el("h2", { tabindex: -1 }, "History")),
    this.#problem,
    this.#rows,
    el("div", { class: "card-foot" }, this.#note, this.#newest, this.#older));

  /**
   * @param {Bytes} key
   * @param {Restorer} restorer
   * @param {AbortSignal} signal
   */
  constructor(key, restorer, signal) {
    this.key = key;
    this.restorer = restorer;
    this.signal = signal;
    this.refresh =
      startRefreshing(() => this.#read(), (error) => showReadError(this.#problem, error), signal);
  }

  /** Call this when `restorer.offer` may have another result. */
  renderRows() {
    this.#showRows(this.#page?.changes.toReversed() ?? []);
  }

  async #read() {
    const [wanted, page] = [this.#wanted, this.#page];
    if (wanted === null && page?.hasNewer) return;
    this.#page = wanted === null && page
      ? await extend(this.key, page, this.signal)
      : await findPage(this.key, wanted ?? Infinity, this.signal);
    if (this.#wanted === wanted) this.#wanted = null;
    this.#render(this.#page);
  }

  /** @param {Page} page */
  #render({ changes, oldest, hasOlder, hasNewer }) {
    const focused = document.activeElement;
    this.renderRows();
    setAttributes(this.#newest, { hidden: !hasNewer });
    setAttributes(this.#older, { hidden: !hasOlder });
    if (focused instanceof HTMLElement && focused.hidden) this.element.querySelector("h2")?.focus();
    // The first write of a cluster has revision 2.
    const end = oldest > 2
      ? `Changes before revision ${oldest} are compacted.`
      : `There are no ${changes.length > 0 ? "earlier " : ""}changes.`;
    setText(this.#note, [hasNewer && "There are newer changes.", !hasOlder && end]
      .filter(Boolean).join(" "));
  }

  /**
   * @param {string} label
   * @param {() => number} through
   */
  #pageButton(label, through) {
    const onclick = () => {
      this.#wanted = through();
      this.refresh();
    };
    return el("button", { class: "small", hidden: true, onclick }, label);
  }
}

/**
 * Finds the last changes up to revision `through`. The server reads the history only forwards, so
 * if there are many changes, this bisects the revisions for a start from which one read reaches
 * `through`. That takes at most one request for each bit of the number of revisions.
 * @param {Bytes} key
 * @param {number} through
 * @param {AbortSignal} signal
 * @returns {Promise<Page>}
 */
async function findPage(key, through, signal) {
  let read = await readChanges(key, null, READ_CHANGES, signal);
  const [oldest, hasNewer] = [read.oldest, through < read.revision];
  through = Math.min(through, read.revision);
  const inRange = () => read.changes.filter((it) => it.modRevision <= through);
  const reachesEnd = () => !read.more || read.changes.some((it) => it.modRevision >= through);
  const firstRevision = read.changes[0]?.modRevision;

  // `early` is the latest read that has ended too early, and `late` has all changes from `high`.
  let [early, late, high] = [inRange(), /** @type {Entry[]} */ ([]), through + 1];
  if (reachesEnd()) [early, late] = [[], early];
  while (early.length > 0 && late.length < PAGE_CHANGES) {
    const low = early[early.length - 1].modRevision + 1;
    if (low >= high) {
      late = [...early.filter((it) => it.modRevision < high), ...late];
      break;
    }
    const middle = Math.floor((low + high - 1) / 2);
    read = await readChanges(key, middle, READ_CHANGES, signal);
    if (reachesEnd()) [late, high] = [inRange(), middle];
    else early = inRange();
  }
  const changes = late.slice(-PAGE_CHANGES);
  const hasOlder = changes.length > 0 && changes[0].modRevision > firstRevision;
  return { changes, through, oldest, hasOlder, hasNewer };
}

/**
 * Adds the changes since a page was read. If one read does not cover them, the page stops
 * following, so that a busy key causes no repeated search.
 * @param {Bytes} key
 * @param {Page} page
 * @param {AbortSignal} signal
 * @returns {Promise<Page>}
 */
async function extend(key, page, signal) {
  try {
    const read = await readChanges(key, page.through + 1, READ_CHANGES, signal);
    if (read.more) return { ...page, hasNewer: true };
    const all = [...page.changes, ...read.changes];
    const hasOlder = page.hasOlder || all.length > PAGE_CHANGES;
    return { ...page, changes: all.slice(-PAGE_CHANGES), through: read.revision, hasOlder };
  } catch (error) {
    // The revision is compacted, or in the future of a restored cluster.
    if (!(error instanceof ApiError) || ![400, 410].includes(error.status)) throw error;
    return findPage(key, Infinity, signal);
  }
}

/**
 * @param {Entry} change
 * @param {Restorer} restorer
 */
function changeRow(change, { offer, restore }) {
  const { modRevision, version, value, time } = change;
  const cells = [
    el("span", { class: "revision" }, `rev ${modRevision}`),
    changeBadge(version),
    preview(value),
    el("time", { class: "muted", datetime: time }, time && TIME.format(new Date(time))),
  ];
  if (version === 0) return { element: el("li", {}, el("div", { class: "change" }, ...cells)) };
  const details = el("details", {}, el("summary", { class: "change" }, ...cells));
  const showValue = () => details.append(new ValueView(`Version ${version}`).show(value).element);
  details.addEventListener("toggle", showValue, { once: true });
  const button = el("button", {
    class: "small restore", "aria-label": `Restore revision ${modRevision}`,
    onclick: () => restore(change),
  }, "Restore");
  const update = () => {
    const state = offer(change);
    const title = state === "blocked" && "Finish or cancel the open edit first";
    setAttributes(button, { hidden: state === "none", disabled: state === "blocked", title });
  };
  return { element: el("li", {}, details, button), update };
}

/** @param {number} version The key's version after the change. */
export function changeBadge(version) {
  const [style, label] = [["danger", "deleted"], ["ok", "created"]][version] ?? ["", "updated"];
  return el("span", { class: `badge ${style}` }, label);
}
