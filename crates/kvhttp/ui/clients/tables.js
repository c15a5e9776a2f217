// The tables of the Clients view. The server has escaped the control characters in their texts.

import { el } from "../dom.js";
import { showSize } from "../keys/format.js";

const ROWS_MAX = 10;
const LEASE_IDS_MAX = 3;

/**
 * An item of a list in `v1/activity`.
 * @typedef {Record<string, any>} Row
 */

/**
 * A heading, the text of its cell, and whether that is a number.
 * @typedef {[string, (row: Row) => string | null, boolean?]} Column
 */

/** @param {number} rate */
export function showRate(rate) {
  return rate.toLocaleString("en", { maximumFractionDigits: rate < 10 ? 2 : 0 });
}

/** @param {number} us */
export function showLatency(us) {
  return `${(us / 1000).toLocaleString("en", { maximumFractionDigits: us < 100_000 ? 1 : 0 })} ms`;
}

/** @param {Row} row */
function showAddress({ address, port }) {
  if (!port) return address;
  return address?.includes(":") ? `[${address}]:${port}` : `${address}:${port}`;
}

/** @param {Row} row */
function showLeases({ ids = [], count }) {
  return ids.slice(0, LEASE_IDS_MAX).join(" ") + (count > LEASE_IDS_MAX ? " …" : "");
}

/** @type {Record<"user" | "address" | "operation" | "prefix" | "server" | "count", Column>} */
const BY = {
  user: ["User", (row) => row.user],
  address: ["Address", showAddress],
  operation: ["Operation", (row) => row.operation],
  prefix: ["Prefix", (row) => row.prefix],
  server: ["Server", (row) => row.server],
  count: ["Count", (row) => row.count.toLocaleString("en"), true],
};

/** @type {Column[]} */
const LOAD = [
  ["Requests/s", (row) => showRate(row.requests_per_second), true],
  ["Bytes/s", (row) => showSize(row.bytes_per_second), true],
  ["Mean", (row) => showLatency(row.mean_us), true],
  ["Max", (row) => showLatency(row.max_us), true],
  ["Failed", (row) => row.failures.toLocaleString("en"), true],
];

/** @type {Column[]} */
const SLOW = [
  ["Time", (row) => new Date(row.time).toLocaleTimeString()],
  BY.user,
  BY.address,
  BY.operation,
  ["Keys", (row) => row.keys],
  ["Result", (row) => row.result],
  ["Bytes", (row) => showSize(row.bytes), true],
  ["Took", (row) => showLatency(row.took_us), true],
];

/** @type {{list: string, title: string, columns: Column[], isWide?: boolean}[]} */
const TABLES = [
  { list: "users", title: "Users", columns: [BY.user, ...LOAD] },
  { list: "addresses", title: "Addresses", columns: [BY.address, ...LOAD] },
  { list: "prefixes", title: "Prefixes", columns: [BY.prefix, ...LOAD], isWide: true },
  {
    list: "requests",
    title: "Requests",
    columns: [BY.user, BY.address, BY.operation, BY.prefix, ...LOAD],
    isWide: true,
  },
  { list: "slow", title: "Slow requests", columns: SLOW, isWide: true },
  { list: "watches", title: "Watches", columns: [BY.user, BY.address, BY.server, BY.count] },
  {
    list: "leases",
    title: "Leases",
    columns: [BY.user, BY.address, ["IDs", showLeases], BY.count],
  },
];

/** Returns the cards, and a function that fills them from a response. */
export function createTables() {
  const parts = TABLES.map(({ list, title, columns, isWide }) => {
    const body = el("div", { role: "group" });
    body.ariaLabel = title;
    const head = el("div", { class: "card-head" }, el("h2", {}, title));
    const card = el("section", { class: isWide ? "card wide" : "card" }, head, body);
    return { list, columns, body, card };
  });
  const update = (/** @type {Record<string, any>} */ activity) => {
    for (const { list, columns, body } of parts) {
      const rows = activity[list].slice(0, ROWS_MAX);
      const none = el("p", { class: "empty" }, "None");
      body.replaceChildren(rows.length ? table(rows, columns) : none);
    }
  };
  return { cards: parts.map(({ card }) => card), update };
}

/**
 * @param {Row[]} rows
 * @param {Column[]} columns
 */
function table(rows, columns) {
  const heading = (/** @type {Column} */ [name, , isNumber]) =>
    el("th", { scope: "col", class: isNumber ? "number" : false }, name);
  const cells = (/** @type {Row} */ row) =>
    columns.map(([name, text, isNumber]) =>
      el("td", { class: isNumber ? "number" : "mono", "data-title": name },
        el("bdi", { dir: "ltr" }, text(row) ?? "–")));
  return el("table", {},
    el("thead", {}, el("tr", {}, ...columns.map(heading))),
    el("tbody", {}, ...rows.map((row) => el("tr", {}, ...cells(row)))),
  );
}
