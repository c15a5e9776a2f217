// One page of the keys and folders under a prefix. The server skips the contents of each folder,
// so neither a request nor the DOM grows with the number of keys.

import { el, icon, keyedList, setAttributes, setText } from "../dom.js";
import { NO_END, intersect, keyRange, prefixRange } from "./access.js";
import { showKey } from "./bytes.js";
import { showReadError, startRefreshing } from "./refresh.js";
import { currentRoute, folderOf, href, scopeOf } from "./route.js";
import { listItems } from "./store.js";

/** @typedef {import("./access.js").Access} Access */
/** @typedef {import("./bytes.js").Bytes} Bytes */
/** @typedef {import("./route.js").Route} Route */

/**
 * @typedef {object} Row
 * @property {"key" | "folder" | "range"} kind
 * @property {Bytes} start The key, the prefix or the start of the range.
 * @property {Bytes} [end] The end of a range.
 * @property {import("./store.js").Entry | null} [entry]
 */

const PAGE_ROWS = 50;
const CRUMBS_MAX = 8;
const REMEMBERED_PAGES_MAX = 1000;

const ICONS = {
  key: "M4 2h5l3 3v9H4zM9 2v3h3",
  folder: "M2 4h4l1.5 1.5H14V13H2z",
  range: "M5 3H3v10h2M11 3h2v10h-2",
};

export class KeyList {
  /** The store's revision at the latest read. */
  revision = 0;
  refresh = () => {};
  #route = currentRoute();
  /** @type {Row[]} The page, and the first row of the next one. */
  #rows = [];
  /** @type {Bytes[]} The starts of the earlier pages, because the server lists only forwards. */
  #earlier = [];
  #crumbs = el("nav", { class: "crumbs", "aria-label": "Folders" });
  #problem = el("p", { class: "notice warn", hidden: true });
  #note = el("p", { class: "notice", hidden: true }, "You can read these keys and prefixes.");
  #empty = el("p", { class: "empty", hidden: true });
  #list = el("ul", { class: "key-list", onkeydown: moveFocus });
  #showRows = keyedList(this.#list, (/** @type {Row} */ row) => this.#idOf(row), (row) =>
    rowView(row, () => this.#route));
  #first = this.#pageButton("First", () => "");
  #previous = this.#pageButton("Previous", () => this.#earlier.at(-1) ?? "");
  #next = this.#pageButton("Next", () => this.#rows[PAGE_ROWS]?.start ?? this.#route.page);
  #pager = el("div", { class: "card-foot", hidden: true }, this.#first, this.#previous, this.#next);
  element = el("section", { class: "card browser", "aria-label": "Keys" },
    el("div", { class: "card-head" }, this.#crumbs),
    this.#problem, this.#note, this.#list, this.#empty, this.#pager);

  /**
   * Lists another prefix or page, until `signal` is aborted.
   * @param {Route} route
   * @param {Access} access
   * @param {AbortSignal} signal
   */
  open(route, access, signal) {
    this.#rememberPage(route);
    let needsFocus = this.#list.contains(document.activeElement) ||
      this.#crumbs.contains(document.activeElement);
    let isFirstRead = true;
    this.#crumbs.replaceChildren(...crumbs(route));
    const scope = scopeOf(route);
    const range = intersect(scope, { start: route.page, end: NO_END });
    const isReadable = access.canRead(scope);
    const read = async () => {
      const rows = isReadable
        ? await this.#readRows(route.prefix, range, signal)
        : access.readablePartsOf(range).slice(0, PAGE_ROWS + 1).map(grantRow);
      // The selection may have changed during the read.
      this.#route = { ...route, key: currentRoute().key };
      this.#render(rows, isReadable);
      if (isFirstRead) this.#list.scrollTop = 0;
      if (needsFocus) this.focus();
      needsFocus = isFirstRead = false;
    };
    this.refresh = startRefreshing(read, (error) => {
      showReadError(this.#problem, error);
      // The rows of another prefix must not remain under the new breadcrumbs.
      if (error && (isFirstRead || error.status === 403)) this.#clear();
    }, signal);
  }

  /** @param {Bytes} key */
  select(key) {
    this.#route = { ...this.#route, key };
    this.#showRows(this.#rows.slice(0, PAGE_ROWS));
  }

  /** Focuses the selected row, or else the first one. */
  focus() {
    const row = this.#list.querySelector("[aria-current]") ?? this.#list.querySelector("a");
    const target = row ?? this.#crumbs.querySelector("a");
    if (target instanceof HTMLElement) target.focus();
  }

  /**
   * @param {Bytes} prefix
   * @param {import("./access.js").Range} range
   * @param {AbortSignal} signal
   * @returns {Promise<Row[]>}
   */
  async #readRows(prefix, range, signal) {
    if (range.start >= range.end) return [];
    const { items, revision } = await listItems(prefix, range, PAGE_ROWS + 1, signal);
    this.revision = revision;
    return items.map(({ key, entry }) => ({ kind: entry ? "key" : "folder", start: key, entry }));
  }

  /**
   * @param {Row[]} rows
   * @param {boolean} isReadable
   */
  #render(rows, isReadable) {
    const { prefix, page } = this.#route;
    this.#rows = rows;
    this.#showRows(rows.slice(0, PAGE_ROWS));
    const where = prefix === "" ? "keys" : "keys with this prefix";
    setText(this.#empty, isReadable
      ? `There are no ${page === "" ? "" : "further "}${where}.`
      : `You do not have permission to read any ${where}.`);
    setAttributes(this.#empty, { hidden: rows.length > 0 });
    setAttributes(this.#note, { hidden: isReadable || rows.length === 0 });
    setAttributes(this.#pager, { hidden: page === "" && rows.length <= PAGE_ROWS });
    setAttributes(this.#first, { "aria-disabled": String(page === "") });
    setAttributes(this.#previous, { "aria-disabled": String(this.#earlier.length === 0) });
    setAttributes(this.#next, { "aria-disabled": String(rows.length <= PAGE_ROWS) });
  }

  #clear() {
    this.#showRows((this.#rows = []));
    this.#empty.hidden = this.#note.hidden = this.#pager.hidden = true;
  }

  /** @param {Route} route */
  #rememberPage({ prefix, page }) {
    const known = prefix === this.#route.prefix ? [...this.#earlier, this.#route.page] : [];
    this.#earlier = [...new Set(known.filter((it) => it < page))].slice(-REMEMBERED_PAGES_MAX);
  }

  /**
   * A row's name depends on the folder that it is shown in.
   * @param {Row} row
   */
  #idOf({ kind, start }) {
    return `${kind} ${folderOf(this.#route.prefix).length} ${start}`;
  }

  /**
   * The button is never `disabled`, which would take the focus from it on the last page.
   * @param {string} label
   * @param {() => Bytes} page
   */
  #pageButton(label, page) {
    const onclick = () => {
      if (button.ariaDisabled !== "true") location.hash = href({ ...currentRoute(), page: page() });
    };
    const button = el("button", { class: "small", onclick }, label);
    return button;
  }
}

/**
 * @param {import("./access.js").Range} range
 * @returns {Row}
 */
function grantRow({ start, end }) {
  if (end === keyRange(start).end) return { kind: "key", start };
  return end === prefixRange(start).end ? { kind: "folder", start } : { kind: "range", start, end };
}

/**
 * @param {Row} row
 * @param {() => Route} getRoute
 */
function rowView({ kind, start, end = NO_END }, getRoute) {
  const name = kind === "range"
    ? `${showKey(start)} … ${end === NO_END ? "" : showKey(end)}`
    : showKey(start.slice(folderOf(getRoute().prefix).length));
  const lease = el("span", { class: "badge", hidden: true }, "TTL");
  const revision = el("span", { class: "revision" });
  const link = el("a", { "data-kind": kind },
    icon(ICONS[kind]),
    name === ""
      ? el("i", { class: "name muted" }, "(the prefix itself)")
      : el("bdi", { class: "name mono", dir: "ltr" }, name),
    lease, revision);
  /** @param {Row} row */
  const update = ({ entry }) => {
    const route = getRoute();
    const target = {
      key: { ...route, key: start, action: "" },
      folder: { prefix: start, from: route.from, to: route.to },
      range: { prefix: route.prefix, from: start, to: end === NO_END ? "" : end },
    }[kind];
    const isSelected = kind === "key" && start === route.key;
    setAttributes(link, { href: href(target), "aria-current": isSelected && "true" });
    setAttributes(lease, { hidden: !entry?.lease });
    setText(revision, entry ? `rev ${entry.modRevision}` : "");
  };
  return { element: el("li", {}, link), update };
}

/** @param {Route} route */
function crumbs({ prefix, from, to }) {
  let path = "";
  const steps = (prefix.match(/[^/]*\/|[^/]+/g) ?? []).map((name) => [name, (path += name)]);
  const links = steps.slice(-CRUMBS_MAX).map(([name, prefix]) =>
    el("a", { class: "mono", href: href({ prefix, from, to }), dir: "ltr" }, showKey(name)));
  const skipped = steps.length > CRUMBS_MAX ? [el("span", {}, "…")] : [];
  const all = [el("a", { href: href({}) }, "All keys"), ...skipped, ...links];
  all[all.length - 1].ariaCurrent = "location";
  return all;
}

/** @param {KeyboardEvent} event */
function moveFocus(event) {
  const row = event.target instanceof Element ? event.target.closest("li") : null;
  const target = {
    ArrowDown: row?.nextElementSibling,
    ArrowUp: row?.previousElementSibling,
    Home: row?.parentElement?.firstElementChild,
    End: row?.parentElement?.lastElementChild,
  }[event.key];
  if (!target || event.altKey || event.metaKey) return;
  event.preventDefault();
  target.querySelector("a")?.focus();
}
