// One page of the keys and folders under a prefix, or of the results of a search. The server skips
// the contents of each folder, so neither a request nor the DOM grows with the number of keys.

import { ApiError } from "../api.js";
import { el, icon, keyedList, setAttributes, setText } from "../dom.js";
import { NO_END } from "./access.js";
import { fromText } from "./bytes.js";
import { Listing, PAGE_ROWS } from "./listing.js";
import { showReadError, startRefreshing } from "./refresh.js";
import { currentRoute, folderOf, href } from "./route.js";
import { keyName } from "./text.js";

/** @import { Access } from "./access.js" */
/** @import { Bytes } from "./bytes.js" */
/** @import { Row } from "./listing.js" */
/** @import { Route } from "./route.js" */

const CRUMBS_MAX = 8;

const ICONS = {
  key: "M4 2h5l3 3v9H4zM9 2v3h3",
  folder: "M2 4h4l1.5 1.5H14V13H2z",
  range: "M5 3H3v10h2M11 3h2v10h-2",
};

export class KeyList {
  refresh = () => {};
  /** @type {Listing | null} */
  #listing = null;
  #route = currentRoute();
  /** @type {Row[]} The page, and the first row of the next one. */
  #rows = [];
  /** A search that needs several requests is too expensive to repeat after each change. */
  #isLargeSearch = false;
  #crumbs = el("nav", { class: "crumbs", "aria-label": "Folders" });
  #problem = el("p", { class: "notice warn", hidden: true });
  #note = el("p", { class: "notice", hidden: true }, "You can read these keys and prefixes.");
  #status = el("p", { class: "empty", role: "status" });
  #list = el("ul", { class: "key-list", onkeydown: moveFocus });
  #showRows = keyedList(this.#list, (/** @type {Row} */ row) => this.#idOf(row), (row) =>
    rowView(row, () => this.#route));
  #again = el("div", { class: "card-foot", hidden: true },
    el("span", { class: "muted" }, "A search of this many keys does not follow changes."),
    el("button", { class: "small", onclick: () => this.#searchAgain() }, "Search again"));
  #first = this.#pageButton("First", () => "");
  #previous = this.#pageButton("Previous", (listing) => listing.findPreviousPage());
  #next = this.#pageButton("Next", () => this.#rows[PAGE_ROWS]?.start ?? this.#route.page);
  #pager = el("div", { class: "card-foot", hidden: true }, this.#first, this.#previous, this.#next);
  element = el("section", { class: "card browser", "aria-label": "Keys" },
    el("div", { class: "card-head" }, this.#crumbs),
    this.#problem, this.#note, this.#list, this.#status, this.#again, this.#pager);

  /** @param {(isCurrent: boolean) => void} onState Gets whether `refresh` updates the rows. */
  constructor(onState) {
    this.onState = onState;
  }

  /** The store's revision at the latest read. */
  get revision() {
    return this.#listing?.revision ?? 0;
  }

  /**
   * Lists another prefix, search or page, until `signal` is aborted.
   * @param {Route} route
   * @param {Access} access
   * @param {AbortSignal} signal
   */
  open(route, access, signal) {
    const listing = (this.#listing = new Listing(route, access, signal));
    let needsFocus = this.#list.contains(document.activeElement) ||
      this.#crumbs.contains(document.activeElement);
    let [hasRows, isSearching] = [false, false];
    this.#isLargeSearch = false;
    this.#crumbs.replaceChildren(...crumbs(route));
    if (this.#rows.length === 0) this.#showStatus("Loading…");
    /**
     * @param {Row[]} rows
     * @param {string} status
     */
    const show = (rows, status) => {
      // The selection may have changed during the read.
      this.#route = { ...route, key: currentRoute().key };
      this.#render(rows, status);
      if (!hasRows) this.#list.scrollTop = 0;
      hasRows = true;
    };
    const read = async () => {
      if (this.#isLargeSearch) return;
      isSearching = false;
      const rows = await listing.readPage((rowsSoFar) => {
        isSearching = route.search !== "";
        if (isSearching) show([...rowsSoFar], "Searching…");
      });
      this.#isLargeSearch = isSearching;
      show(rows, rows.length > 0 ? "" : emptyText(listing));
      if (needsFocus) this.focus();
      needsFocus = false;
    };
    this.refresh = startRefreshing(read, (error) => {
      if (isSearching && error?.kind === "late") return;
      showReadError(this.#problem, error);
      this.onState(error === null && !this.#isLargeSearch);
      // The rows of another prefix must not remain under the new breadcrumbs.
      if (error && (!hasRows || error.status === 403)) this.#render([], "");
    }, signal);
  }

  #searchAgain() {
    this.#isLargeSearch = false;
    this.refresh();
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
   * @param {Row[]} rows
   * @param {string} status
   */
  #render(rows, status) {
    const isFirst = currentRoute().page === "";
    this.#rows = rows;
    this.#showRows(rows.slice(0, PAGE_ROWS));
    this.#showStatus(status);
    setAttributes(this.#note, { hidden: !this.#listing?.showsGrants || rows.length === 0 });
    setAttributes(this.#again, { hidden: !this.#isLargeSearch });
    setAttributes(this.#pager, { hidden: isFirst && rows.length <= PAGE_ROWS });
    setAttributes(this.#first, { "aria-disabled": String(isFirst) });
    setAttributes(this.#previous, { "aria-disabled": String(isFirst) });
    setAttributes(this.#next, { "aria-disabled": String(rows.length <= PAGE_ROWS) });
  }

  /** @param {string} status */
  #showStatus(status) {
    setText(this.#status, status);
    setAttributes(this.#status, { hidden: status === "" });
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
   * @param {(listing: Listing) => Bytes | Promise<Bytes>} findPage
   */
  #pageButton(label, findPage) {
    const onclick = async () => {
      const listing = this.#listing;
      if (!listing || button.ariaDisabled === "true" || button.ariaBusy) return;
      button.ariaBusy = "true";
      try {
        const page = await findPage(listing);
        location.hash = href({ ...currentRoute(), page });
      } catch (error) {
        if (listing.signal.aborted) return;
        if (!(error instanceof ApiError)) throw error;
        this.#showStatus(`Could not find the page: ${error.message}. Try again.`);
      } finally {
        button.ariaBusy = null;
      }
    };
    const button = el("button", { class: "small", onclick }, label);
    return button;
  }
}

/** @param {Listing} listing */
function emptyText({ route: { prefix, search, page }, access, scope }) {
  const keys = prefix === "" ? "keys" : "keys with this prefix";
  if (access.readablePartsOf(scope).length === 0) {
    return `You do not have permission to read any ${keys}.`;
  }
  const further = page === "" ? "" : "further ";
  if (search === "") return `There are no ${further}${keys}.`;
  return `No ${further}${keys} ${access.canRead(scope) ? "" : "that you can read "}match.`;
}

/**
 * @param {Row} row
 * @param {() => Route} getRoute
 */
function rowView({ kind, start, end = NO_END }, getRoute) {
  const name = kind === "range"
    ? start + fromText(" … ") + (end === NO_END ? "" : end)
    : start.slice(folderOf(getRoute().prefix).length);
  const lease = el("span", { class: "badge", hidden: true }, "TTL");
  const revision = el("span", { class: "revision" });
  const link = el("a", { "data-kind": kind },
    icon(ICONS[kind]),
    name === "" ? el("i", { class: "name muted" }, "(the prefix itself)") : keyName(name),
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
    el("a", { href: href({ prefix, from, to }) }, keyName(name)));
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
