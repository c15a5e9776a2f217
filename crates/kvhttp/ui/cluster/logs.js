// The servers' logs as a table with one column per index, so that equal and conflicting entries
// stand above each other.

import { el, keyedList, setAttributes, setText } from "../dom.js";
import { chooseColumns } from "./columns.js";
import * as model from "./model.js";
import { entries, number } from "./words.js";

/** @import { Column } from "./columns.js" */
/** @import { Cluster, Entry, Member, Report } from "./types.js" */

/** As in cluster.css. */
const TERM_COLORS = 6;

/** The entries that the servers append by themselves get a label and an explanation. */
const BOOKKEEPING = [
  { pattern: /^$/, label: "no-op", help: "A new leader appends it to commit the earlier entries." },
  {
    pattern: /^(time \d|feature level \d|client URLs of |lease checkpoint )/,
    label: "internal",
    help: "The servers' own bookkeeping, which changes no key.",
  },
];

/**
 * @typedef {object} Cell
 * @property {Column} column
 * @property {string} kind The classes of the cell's box.
 * @property {number} [term]
 * @property {string} [text]
 * @property {string} [help] The tooltip's text, if it is not `text`.
 * @property {string} [spoken] What the box's look means, for screen readers.
 * @property {boolean} [isCommitIndex]
 */

/** @typedef {{member: Member, cells: Cell[]}} Row */

export function createLogs() {
  const corner = el("th", { scope: "col" }, "Index");
  const [head, body] = [el("tr", {}, corner), el("tbody")];
  const showHead = keyedList(head, columnKey, createHeading, [corner]);
  const showRows = keyedList(body, model.memberKey, createRow);
  // An empty box of an entry's size, which measures the room in the current font size.
  const ruler = el("div", { class: "log-ruler" });
  const scroller = el(
    "div",
    { class: "log-scroller", role: "group", "aria-label": "Entries", tabindex: 0 },
    el("table", { class: "logs" }, el("thead", {}, head), body),
    ruler,
  );
  const note = el("p", { class: "card-note" });
  const title = el("h2", { id: "logs-title" }, "Logs");
  const header = el("div", { class: "card-head" }, title, createLegend());
  const attributes = { class: "card", "aria-labelledby": title.id };
  const element = el("section", attributes, header, scroller, note);

  /** @param {Cluster} cluster */
  const update = (cluster) => {
    const reports = cluster.members.flatMap(({ report }) => report ?? []);
    const room = (scroller.clientWidth - corner.offsetWidth) / (ruler.offsetWidth || 1);
    const columns = chooseColumns(reports, room);
    const leader = model.leaderOf(cluster)?.report;
    showHead(columns);
    showRows(cluster.members.map((member) => {
      const cells = columns.map((column) => cellOf(column, member.report, reports, leader));
      return { member, cells };
    }));
    const skew = "Each server reports at a slightly different moment, so under load the logs " +
      "differ more here than the lag shows.";
    setText(note, cluster.demo || reports.length < 2 ? "" : skew);
  };
  return { element, update };
}

function createLegend() {
  const items = [
    ["committed", "committed"],
    ["uncommitted", "uncommitted"],
    ["uncommitted conflict", "conflicts with the leader", "set"],
    ["commit-mark", "commit index"],
  ].map(([kind, text, word]) => el("li", {}, el("span", { class: `sample ${kind}` }, word), text));
  return el("ul", { class: "legend", "aria-hidden": "true" }, ...items);
}

/** @param {Column} column */
function columnKey({ first, last, isGap }) {
  return isGap ? `${first}-${last}` : first;
}

/** @param {Column} column */
function createHeading({ first, last, isGap }) {
  if (!isGap) return { element: el("th", { scope: "col" }, number(first)) };
  const name = `${entries(first, last)}, not shown`;
  const attributes = { scope: "col", class: "gap", title: name, "aria-label": name };
  return { element: el("th", attributes, "…") };
}

/** @param {Row} first */
function createRow({ member: { id } }) {
  const commit = el("div", { class: "log-commit" });
  const heading = el("th", { scope: "row" }, el("div", { class: "log-id", title: id }, id), commit);
  const element = el("tr", { "data-server": id });
  const keyOf = (/** @type {Cell} */ cell) => columnKey(cell.column);
  const showCells = keyedList(element, keyOf, createCell, [heading]);
  /** @param {Row} row */
  const update = ({ member, cells }) => {
    setAttributes(element, { "data-state": member.state });
    setText(commit, member.report ? `commit ${number(member.report.commit)}` : "no report");
    showCells(cells);
  };
  return { element, update };
}

function createCell() {
  const [term, text] = [el("div", { class: "term" }), el("div", { class: "command" })];
  const spoken = el("span", { class: "visually-hidden" });
  const box = el("div", {}, term, text, spoken);
  const element = el("td", {}, box);
  /** @param {Cell} cell */
  const update = (cell) => {
    const color = cell.term === undefined ? null : cell.term % TERM_COLORS;
    const title = [cell.help ?? cell.text, cell.spoken].filter(Boolean).join("\n") || null;
    setAttributes(element, { class: cell.isCommitIndex && "commit-index" });
    setAttributes(box, { class: cell.kind, "data-color": color, title });
    setText(term, cell.term === undefined ? "" : `${cell.term < 100 ? "term " : "t"}${cell.term}`);
    setText(text, cell.text ?? "");
    setText(spoken, cell.spoken ?? "");
  };
  return { element, update };
}

/**
 * @param {Column} column
 * @param {Report | null} report
 * @param {Report[]} reports
 * @param {Report | undefined} leader
 * @returns {Cell}
 */
function cellOf(column, report, reports, leader) {
  const index = column.first;
  if (!report || index > report.last) return { column, kind: "absent" };
  const isCommitted = index <= report.commit;
  const isCommitIndex = isCommitted && report.commit <= column.last;
  if (column.isGap) return { column, kind: "elided", isCommitIndex };
  const state = isCommitted ? "committed" : "uncommitted";
  const common = { column, kind: `entry ${state}`, isCommitIndex };
  const entry = model.entryAt(report, index) ?? earlierEntry(report, index, reports);
  if (!entry) {
    return { ...common, text: index <= report.snapshot ? "snapshot" : "…", spoken: state };
  }
  const command = commandOf(reports, entry);
  const conflicts = !isCommitted && leader && index >= model.firstConflict(leader, report);
  const own = BOOKKEEPING.find(({ pattern }) => command !== undefined && pattern.test(command));
  return {
    ...common,
    kind: `${common.kind}${conflicts ? " conflict" : ""}${own ? " bookkeeping" : ""}`,
    term: entry.term,
    text: own?.label ?? command,
    help: own && `${command || own.label}\n${own.help}`,
    spoken: conflicts ? `${state}, conflicts with the leader's log` : state,
  };
}

/**
 * Infers an entry that precedes those in a server's report from another report. All servers commit
 * the same entry at an index, and a log that has an entry also has the earlier ones of that term.
 * @param {Report} report
 * @param {number} index
 * @param {Report[]} reports
 */
function earlierEntry(report, index, reports) {
  for (const other of reports) {
    const entry = model.entryAt(other, index);
    const isCommitted = index <= Math.min(report.commit, other.commit);
    if (entry && (isCommitted || entry.term === report.log[0]?.term)) return entry;
  }
  return undefined;
}

/**
 * Entries with the same index and term are identical, so any report's text will do.
 * @param {Report[]} reports
 * @param {Entry} entry
 */
function commandOf(reports, { index, term }) {
  const copies = reports.map((report) => model.entryAt(report, index));
  return copies.find((copy) => copy?.term === term && copy.command !== undefined)?.command;
}
