// The table of servers, with the role, term and lag of each.

import { el, keyedList, setAttributes, setText } from "../dom.js";
import * as model from "./model.js";
import { createNotes } from "./notes.js";
import { count, duration, number } from "./words.js";

/** @import { Cluster, Member } from "./types.js" */

/**
 * Creates the demo's buttons for one server.
 * @typedef {(id: string) => {element: Element, update: (row: Row) => void}} Controls
 */

/** @typedef {{cluster: Cluster, member: Member}} Row */

/**
 * `slow` is the kind of finding that highlights a cell.
 * @typedef {{title: string, text: (row: Row) => string, slow?: string}} Column
 */

const UNKNOWN = "–";

/** @type {Column[]} */
const COLUMNS = [
  { title: "Term", text: ({ member }) => String(member.report?.term ?? UNKNOWN) },
  { title: "Lag", text: lagText },
  { title: "State", text: stateText },
];

/**
 * The demo shows its controls instead of these.
 * @type {Column[]}
 */
const OPERATOR_COLUMNS = [
  { title: "Sync", text: syncText, slow: "slow_disk" },
  { title: "RTT", text: roundTripText, slow: "slow_link" },
  { title: "Applied", text: ({ member: { report } }) => report ? number(report.applied) : UNKNOWN },
  {
    title: "Uptime",
    text: ({ member }) => (model.isReporting(member) ? uptime(member.report.uptime_ms) : UNKNOWN),
  },
];

/** @param {Controls} [controls] */
export function createServers(controls) {
  const columns = controls ? COLUMNS : [...COLUMNS, ...OPERATOR_COLUMNS];
  const titles = ["Server", "Role", ...columns.map(({ title }) => title)];
  if (controls) titles.push("Experiments");
  const headings = titles.map((title) => el("th", { scope: "col", "data-title": title }, title));
  const [body, notes] = [el("tbody"), createNotes()];
  const table = el("table", { class: "servers" }, el("thead", {}, el("tr", {}, ...headings)), body);
  const showRows = keyedList(
    body,
    (/** @type {Row} */ row) => model.memberKey(row),
    (row) => createRow(row, columns, controls),
  );
  const title = el("h2", { id: "servers-title", class: "visually-hidden" }, "Servers");
  const attributes = { class: "card servers-card", "aria-labelledby": title.id };
  return {
    element: el("section", attributes, title, table, notes.element),
    /** @param {Cluster} cluster */
    update(cluster) {
      showRows(cluster.members.map((member) => ({ cluster, member })));
      notes.update(cluster);
    },
  };
}

/**
 * @param {Row} first
 * @param {Column[]} columns
 * @param {Controls} [createControls]
 */
function createRow({ member: { id } }, columns, createControls) {
  const role = el("span");
  const address = el("div", { class: "address" });
  const cells = columns.map((column) => {
    return { column, cell: el("td", { "data-title": column.title }) };
  });
  const controls = createControls?.(id);
  const element = el(
    "tr",
    { "data-server": id },
    el("th", { scope: "row" }, el("div", {}, id), !controls && address),
    el("td", { class: "role" }, role),
    ...cells.map(({ cell }) => cell),
    controls && el("td", { class: "controls" }, controls.element),
  );
  /** @param {Row} row */
  const update = (row) => {
    const { cluster, member } = row;
    const { name, tone } = model.roleOf(cluster, member);
    setAttributes(element, { "data-state": member.state });
    setAttributes(role, { class: `badge ${tone}` });
    setText(role, name);
    setText(address, member.address);
    setAttributes(address, { title: member.address });
    const findings = (cluster.slow ?? []).filter(({ server }) => (server ?? id) === id);
    for (const { column, cell } of cells) {
      setText(cell, column.text(row));
      setAttributes(cell, { "data-slow": findings.some(({ kind }) => kind === column.slow) });
    }
    controls?.update(row);
  };
  return { element, update };
}

/** @param {Row} row */
function lagText({ cluster, member }) {
  const leader = model.leaderOf(cluster);
  const lag = leader && leader !== member ? model.lag(leader.report, member) : undefined;
  if (lag === undefined) return UNKNOWN;
  return lag === 0 ? "none" : count(lag, "entry", "entries");
}

/** @param {Row} row */
function syncText({ member }) {
  const latency = model.isReporting(member) ? member.report.latency : null;
  return latency?.sync_hanging_us ? `> ${time(latency.sync_hanging_us)}` : time(latency?.sync_us);
}

/** @param {Row} row */
function roundTripText({ cluster, member }) {
  return time(model.leaderOf(cluster)?.report.latency?.round_trip_us[member.id]);
}

/**
 * Counts in milliseconds, so that an idle cluster causes almost no repaints.
 * @param {number | null | undefined} us
 */
function time(us) {
  if (typeof us !== "number") return UNKNOWN;
  return us < 1000 ? "< 1 ms" : duration(Math.round(us / 1000));
}

/** @param {Row} row */
function stateText({ cluster, member }) {
  const { id, state, age_ms } = member;
  // Reports are requested only while a page is open, so their age does not date the failure.
  if (state === "unreachable" && age_ms !== null) return `${state}; report ${uptime(age_ms)} old`;
  if (state !== "up") return model.stateOf(cluster, member);
  return cluster.demo?.stopped_clocks.includes(id) ? "clock stopped" : "up";
}

/**
 * Counts in minutes, so that an idle cluster causes almost no repaints.
 * @param {number} ms
 */
function uptime(ms) {
  return ms < 60_000 ? "< 1 min" : duration(ms);
}
