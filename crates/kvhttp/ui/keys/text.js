// Shows keys and values. All valid UTF-8 appears as it is. Control characters and invalid bytes
// become marks, whose style tells them apart from the same letters in the text.

import { el } from "../dom.js";
import { CONTROLS, cut, escapeCharacter, toLenientText } from "./bytes.js";

/** @import { Bytes } from "./bytes.js" */

const NAME_BYTES_MAX = 1024;
const PREVIEW_BYTES_MAX = 240;

const MARKED_IN_LINE = new RegExp(`(${CONTROLS}+)`, "u");
const MARKED_IN_BLOCK = new RegExp(`((?:(?!\\r?\\n|\\t)${CONTROLS})+)`, "u");

/** Characters that are invisible or look like a space, and spaces at either end. */
const EASILY_MISSED = /^ | $|(?! )[\p{Z}\p{Default_Ignorable_Code_Point}\u2800]/u;

/**
 * Text on one line.
 * @param {string} text From `toLenientText`.
 */
export function markedLine(text) {
  return marked(text, MARKED_IN_LINE);
}

/**
 * Text that keeps its line breaks and tabs.
 * @param {string} text From `toLenientText`.
 */
export function markedBlock(text) {
  return marked(text, MARKED_IN_BLOCK);
}

/**
 * A key or a part of one. Its folders read from left to right, and each has its own direction.
 * @param {Bytes} key
 */
export function keyName(key) {
  const attributes = { class: "name mono", dir: "ltr", title: exactSpelling(key) };
  const parts = beginning(key, NAME_BYTES_MAX).split(/(\/)/).map((part) =>
    /[^ -~]/.test(part) ? el("bdi", {}, markedLine(part)) : part);
  return el("bdi", attributes, ...parts);
}

/**
 * The beginning of a value, on one line and in its own direction.
 * @param {Bytes} value
 */
export function preview(value) {
  const text = markedLine(beginning(value, PREVIEW_BYTES_MAX));
  return el("span", { class: "preview mono" }, el("bdi", {}, text));
}

/**
 * Spells a key in ASCII if another key can look the same, as a decomposed accent looks like the
 * composed one. Returns null otherwise.
 * @param {Bytes} key
 */
export function exactSpelling(key) {
  if (key.length > NAME_BYTES_MAX) return null;
  const text = toLenientText(key);
  if (!EASILY_MISSED.test(text) && text === text.normalize()) return null;
  return text.replace(/^ | $|[^ -~]|\\/gu, escapeCharacter);
}

/**
 * @param {Bytes} bytes
 * @param {number} bytesMax
 */
function beginning(bytes, bytesMax) {
  const shown = cut(bytes, bytesMax);
  return toLenientText(shown) + (shown.length < bytes.length ? "…" : "");
}

/**
 * @param {string} text
 * @param {RegExp} pattern Captures a run of characters to mark.
 */
function marked(text, pattern) {
  const fragment = new DocumentFragment();
  for (const [index, part] of text.split(pattern).entries()) {
    const mark = () => el("span", { class: "control", dir: "ltr" }, part.replace(/[^]/gu, label));
    fragment.append(index % 2 === 0 ? part : mark());
  }
  return fragment;
}

/** @param {string} character */
function label(character) {
  if (character < "\x80" || /\p{Cs}/u.test(character)) return escapeCharacter(character);
  return `<U+${character.charCodeAt(0).toString(16).toUpperCase().padStart(4, "0")}>`;
}
