// Shows the difference between two values, line by line. Binary values are compared in hexadecimal.

import { el } from "../dom.js";
import { toHexPair, toText } from "./bytes.js";
import { showSize } from "./format.js";
import { markedLine } from "./text.js";

/** @import { Bytes } from "./bytes.js" */

/**
 * Lines that both values have, followed by those that only one has. A line includes its LF.
 * @typedef {{same: string[], removed: string[], added: string[]}} Hunk
 */

const ROWS_MAX = 200;
const CONTEXT_LINES = 2;
const HEX_LINE_BYTES = 8;

/** What a long line shows of a change, and of the text on each side of it, in words and signs. */
const CHANGED_TOKENS_MAX = 200;
const CONTEXT_TOKENS = 30;
const TOKEN = /[\p{L}\p{N}\p{M}]{1,16}|[^]/gu;

/** Above this product of the two line counts, all lines between the equal ends count as changed. */
const COMPARISONS_MAX = 4_000_000;

/**
 * @param {Bytes | null} before Null if the key does not exist.
 * @param {Bytes} after
 */
export function diffView(before, after) {
  if (before === after) return el("p", { class: "notice" }, "The two values are the same.");
  const [oldText, newText] = [toText(before ?? ""), toText(after)];
  const isText = oldText !== null && newText !== null;
  const hunks = isText
    ? compare(textLines(oldText), textLines(newText))
    : compare(hexLines(before ?? ""), hexLines(after));
  const rows = [];
  for (const row of rowsOf(hunks)) {
    if (rows.push(row) > ROWS_MAX) break;
  }
  const notes = [
    before === null
      ? `Size: ${showSize(after.length)}.`
      : `Size: ${showSize(before.length)} now, ${showSize(after.length)} afterwards.`,
    !isText && "The bytes are shown in hexadecimal.",
    rows.length > ROWS_MAX && "Only the first differences are shown.",
  ];
  const attributes = { class: "value diff mono", tabindex: 0, role: "group" };
  return el("div", { class: "value-view" },
    el("div", { ...attributes, "aria-label": "Difference" }, ...rows.slice(0, ROWS_MAX)),
    el("p", { class: "muted" }, notes.filter(Boolean).join(" ")));
}

/** @param {string} text */
function textLines(text) {
  return text.match(/[^\n]*\n|[^\n]+/g) ?? [];
}

/** @param {Bytes} bytes */
function hexLines(bytes) {
  const lines = bytes.match(new RegExp(`[^]{1,${HEX_LINE_BYTES}}`, "g")) ?? [];
  return lines.map((line) => [...line].map(toHexPair).join(" "));
}

/**
 * Keeps a longest common subsequence of the lines. The last hunk has only equal lines.
 * @param {string[]} before
 * @param {string[]} after
 * @returns {Hunk[]}
 */
function compare(before, after) {
  const { head, tail, middles: [a, b] } = splitEqualEnds(before, after);
  const last = { same: tail, removed: [], added: [] };
  if (a.length * b.length > COMPARISONS_MAX) return [{ same: head, removed: a, added: b }, last];
  // `common[at(i, j)]` is the length of that subsequence for the lines from `a[i]` and `b[j]` on.
  const common = new Uint16Array((a.length + 1) * (b.length + 1));
  const at = (/** @type {number} */ i, /** @type {number} */ j) => i * (b.length + 1) + j;
  for (let i = a.length - 1; i >= 0; i -= 1) {
    for (let j = b.length - 1; j >= 0; j -= 1) {
      common[at(i, j)] = a[i] === b[j]
        ? common[at(i + 1, j + 1)] + 1
        : Math.max(common[at(i + 1, j)], common[at(i, j + 1)]);
    }
  }
  /** @type {Hunk} */
  let hunk = { same: head, removed: [], added: [] };
  const hunks = [hunk];
  for (let i = 0, j = 0; i < a.length || j < b.length;) {
    if (a[i] === b[j]) {
      const hasChanges = hunk.removed.length + hunk.added.length > 0;
      if (hasChanges) hunks.push((hunk = { same: [], removed: [], added: [] }));
      hunk.same.push(a[i]);
      [i, j] = [i + 1, j + 1];
    } else if (j === b.length || (i < a.length && common[at(i + 1, j)] >= common[at(i, j + 1)])) {
      hunk.removed.push(a[i++]);
    } else {
      hunk.added.push(b[j++]);
    }
  }
  return [...hunks, last];
}

/**
 * @param {string[]} a
 * @param {string[]} b
 */
function splitEqualEnds(a, b) {
  const shorter = Math.min(a.length, b.length);
  let [head, tail] = [0, 0];
  while (head < shorter && a[head] === b[head]) head += 1;
  while (head + tail < shorter && a.at(-1 - tail) === b.at(-1 - tail)) tail += 1;
  const middles = [a, b].map((it) => it.slice(head, it.length - tail));
  return { head: a.slice(0, head), tail: a.slice(a.length - tail), middles };
}

/** @param {Hunk[]} hunks */
function* rowsOf(hunks) {
  for (const [index, { same, removed, added }] of hunks.entries()) {
    const leading = index === 0 ? 0 : CONTEXT_LINES;
    const trailing = index === hunks.length - 1 ? 0 : CONTEXT_LINES;
    const skipped = same.length - leading - trailing;
    for (const [at, line] of same.entries()) {
      if (skipped < 2 || at < leading || at >= leading + skipped) yield row("div", line);
      else if (at === leading) yield el("div", { class: "muted" }, `… ${skipped} equal lines`);
    }
    for (const [at, line] of removed.entries()) yield row("del", line, added[at]);
    for (const [at, line] of added.entries()) yield row("ins", line, removed[at]);
  }
}

/**
 * Highlights where a line differs from its counterpart. An LF is shown only if it is a difference.
 * @param {"div" | "del" | "ins"} tag
 * @param {string} line
 * @param {string} [counterpart]
 */
function row(tag, line, counterpart) {
  const { head, tail, middles: [middle] } = counterpart === undefined
    ? { head: [], tail: [], middles: [tokens(line === "\n" && tag !== "div" ? line : chomp(line))] }
    : splitEqualEnds(tokens(line), tokens(counterpart));
  const before = (head.length > CONTEXT_TOKENS ? "…" : "") + head.slice(-CONTEXT_TOKENS).join("");
  const changed = markedLine(firstOf(middle, CHANGED_TOKENS_MAX));
  const isHighlighted = counterpart !== undefined && middle.length > 0;
  return el(tag, {}, el("bdi", {},
    markedLine(chomp(before)),
    isHighlighted ? el("mark", {}, changed) : changed,
    markedLine(chomp(firstOf(tail, CONTEXT_TOKENS)))));
}

/** @param {string} line */
function tokens(line) {
  return line.match(TOKEN) ?? [];
}

/** @param {string} line */
function chomp(line) {
  return line.replace(/\n$/, "");
}

/**
 * @param {string[]} parts
 * @param {number} count
 */
function firstOf(parts, count) {
  return parts.slice(0, count).join("") + (parts.length > count ? "…" : "");
}
