// Chooses the log indexes that fit on the screen. If the logs end far apart, the choice has the end
// of each, with gaps in between.

/** @import { Report } from "./types.js" */

/**
 * One index, or a gap that stands for the indexes from `first` to `last`.
 * @typedef {{first: number, last: number, isGap: boolean}} Column
 */

/** The width of a gap, relative to that of an entry, as in cluster.css. */
const GAP_WIDTH = 0.35;

/**
 * The result always has each log's last entry, even if it is then wider than `room`.
 * @param {Report[]} reports
 * @param {number} room The available width, in entries.
 * @returns {Column[]}
 */
export function chooseColumns(reports, room) {
  const ends = reports.map(({ last }) => last).filter((index) => index > 0);
  const reported = new Set(reports.flatMap(({ log }) => log.map(({ index }) => index)));
  const anchors = [...ends, ...reports.map(({ commit }) => commit)].filter((index) => index > 0);
  // If everything between the anchors fits, the columns need no gap except at the start.
  const [low, high] = [Math.min(...anchors), Math.max(...anchors)];
  const targets = high - low + 1 + GAP_WIDTH <= room ? [high] : anchors;
  /** @param {number} index */
  const distance = (index) =>
    Math.min(...targets.filter((target) => target >= index).map((target) => target - index));
  // Each commit index comes first, and then the entries just before an end or a commit index.
  const candidates = [...new Set([...anchors, ...reported])]
    .map((index) => ({ index, distance: distance(index) }))
    .sort((a, b) => a.distance - b.distance || b.index - a.index);
  const chosen = new Set(ends);
  for (const { index } of candidates) {
    if (chosen.has(index)) continue;
    if (width(withGaps(chosen)) + 1 - GAP_WIDTH > room) break;
    chosen.add(index);
    if (width(withGaps(chosen)) > room) chosen.delete(index);
  }
  return withGaps(chosen);
}

/** @param {Set<number>} indexes */
function withGaps(indexes) {
  /** @type {Column[]} */
  const columns = [];
  let next = 1;
  for (const index of [...indexes].sort((a, b) => a - b)) {
    if (index > next) columns.push({ first: next, last: index - 1, isGap: true });
    columns.push({ first: index, last: index, isGap: false });
    next = index + 1;
  }
  return columns;
}

/** @param {Column[]} columns */
function width(columns) {
  return columns.reduce((sum, { isGap }) => sum + (isGap ? GAP_WIDTH : 1), 0);
}
