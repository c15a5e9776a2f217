// Finds the rows of a page of the list: the keys and folders under a prefix, the results of a
// search, or the parts of a prefix that the user may read.

import { NO_END, intersect, keyRange, prefixRange } from "./access.js";
import { scopeOf } from "./route.js";
import { listItems } from "./store.js";

/** @import { Access, Range } from "./access.js" */
/** @import { Bytes } from "./bytes.js" */
/** @import { Route } from "./route.js" */

/**
 * @typedef {object} Row
 * @property {"key" | "folder" | "range"} kind
 * @property {Bytes} start The key, the prefix or the start of the range.
 * @property {Bytes} [end] The end of a range.
 * @property {import("./store.js").Entry | null} [entry]
 */

export const PAGE_ROWS = 50;

/** The rows per request on the way to the previous page. */
const SCAN_ROWS = 1000;

export class Listing {
  /** The store's revision at the latest read. */
  revision = 0;

  /**
   * @param {Route} route
   * @param {Access} access
   * @param {AbortSignal} signal
   */
  constructor(route, access, signal) {
    this.route = route;
    this.access = access;
    this.signal = signal;
    this.scope = scopeOf(route);
    this.showsGrants = showsGrants(route, access);
  }

  /**
   * Reads the page, and the first row of the next one. The server limits the work of a request, so
   * this can take several. `onProgress` gets the rows so far before each further one.
   * @param {(rows: Row[]) => void} onProgress
   */
  async readPage(onProgress) {
    /** @type {Row[]} */
    const rows = [];
    const range = intersect(this.scope, { start: this.route.page, end: NO_END });
    for await (const { found, more } of this.#batches(range, PAGE_ROWS + 1)) {
      if (rows.push(...found) > PAGE_ROWS) break;
      if (more) onProgress(rows);
    }
    return rows.slice(0, PAGE_ROWS + 1);
  }

  /**
   * Returns the start of the previous page. The server lists only forwards, so this reads the names
   * on all earlier pages: one request for every 20 times that the user has pressed Next.
   */
  async findPreviousPage() {
    /** @type {Row[]} */
    let rows = [];
    const range = intersect(this.scope, { start: "", end: this.route.page });
    for await (const { found } of this.#batches(range, SCAN_ROWS)) {
      rows = [...rows, ...found].slice(-PAGE_ROWS - 1);
    }
    return rows.length > PAGE_ROWS ? rows[1].start : "";
  }

  /**
   * @param {Range} range
   * @param {number} limit
   * @returns {AsyncGenerator<{found: Row[], more: boolean}>}
   */
  async* #batches(range, limit) {
    if (this.showsGrants) {
      yield { found: this.access.grantsIn(range).map(grantRow), more: false };
      return;
    }
    for (const part of this.access.readablePartsOf(range)) {
      for await (const page of listItems(this.route, part, limit, this.signal)) {
        this.revision = page.revision;
        yield { found: page.items.map(itemRow), more: page.more };
      }
    }
  }
}

/**
 * The ranges whose changes can change the rows of a route.
 * @param {Route} route
 * @param {Access} access
 */
export function listedRanges(route, access) {
  return showsGrants(route, access) ? [] : access.readablePartsOf(scopeOf(route));
}

/**
 * @param {Route} route
 * @param {Access} access
 */
function showsGrants(route, access) {
  return route.search === "" && !access.canRead(scopeOf(route));
}

/**
 * @param {import("./store.js").Item} item
 * @returns {Row}
 */
function itemRow({ key, entry }) {
  return { kind: entry ? "key" : "folder", start: key, entry };
}

/**
 * @param {Range} range
 * @returns {Row}
 */
function grantRow({ start, end }) {
  if (end === keyRange(start).end) return { kind: "key", start };
  return end === prefixRange(start).end ? { kind: "folder", start } : { kind: "range", start, end };
}
