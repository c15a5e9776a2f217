// Reads the tutorial's Markdown. Only the syntax that the tutorial uses is supported.

import { el } from "../dom.js";

/**
 * @typedef {object} Chapter
 * @property {string} title
 * @property {number} servers The size of the demo that its commands need.
 * @property {(HTMLElement | Step)[]} parts
 */

/** @typedef {{line: string, expected: string}} Step A command, and an example of its output. */

const DEFAULT_SERVERS = 3;

/**
 * Returns the chapters that have steps.
 * @param {string} markdown
 * @returns {Chapter[]}
 */
export function parseChapters(markdown) {
  const chapters = markdown.replaceAll("\r", "").split(/^## /m).slice(1).map((chapter) => {
    const [title = "", ...blocks] = chapter.trim().split(/\n\n+/);
    const servers = Number(chapter.match(/^\$ kvctl demo --nodes (\d)/m)?.[1] ?? DEFAULT_SERVERS);
    return { title, servers, parts: blocks.flatMap(parseBlock) };
  });
  return chapters.filter(({ parts }) => parts.some((part) => "line" in part));
}

/**
 * @param {string} block
 * @returns {(HTMLElement | Step)[]}
 */
function parseBlock(block) {
  if (block.startsWith("```")) return steps(block);
  if (block.startsWith("|")) return [table(block)];
  if (!block.startsWith("1. ")) return [el("p", {}, ...inline(block))];
  const items = block.split(/^\d+\. /m).slice(1);
  return [el("ol", {}, ...items.map((item) => el("li", {}, ...inline(item))))];
}

/** @param {string} block */
function steps(block) {
  const all = block.replace(/```$/, "").split(/^demo> /m).slice(1).map((step) => {
    const [line = "", ...output] = step.trim().split("\n");
    const plain = output.map((it) => it.replace(/^ *\d+\.\d+ |^kvctl: /, ""));
    return { line, expected: plain.join("\n") };
  });
  return all.filter(({ line }) => line !== ".quit");
}

/** @param {string} block */
function table(block) {
  const lines = block.split("\n").filter((line) => !line.startsWith("|---"));
  const rows = lines.map((line, row) => {
    const cells = line.split("|").slice(1, -1);
    return el("tr", {}, ...cells.map((cell) => el(row === 0 ? "th" : "td", {}, ...inline(cell))));
  });
  return el("table", {}, ...rows);
}

/**
 * The links lead to files of the repository, so only their text remains.
 * @param {string} text
 */
function inline(text) {
  return text.replace(/\[(.*?)\]\(.*?\)/g, "$1").split(/(`.*?`|\*\*.*?\*\*)/s).map((part) => {
    if (part.startsWith("`")) return el("code", {}, part.slice(1, -1));
    return part.startsWith("**") ? el("b", {}, part.slice(2, -2)) : part;
  });
}
