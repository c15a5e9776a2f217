// Converts a value to the text of a text area and back, without changing a byte.

import { InputError, escapeValue, fromText, toText, unescapeValue } from "./bytes.js";

/** @import { Bytes } from "./bytes.js" */

/**
 * A text area turns every line ending into LF. `crlf` restores the value's own line endings, and
 * `escaped` can represent any bytes.
 * @typedef {object} Encoded
 * @property {string} text
 * @property {"text" | "crlf" | "escaped"} encoding
 */

/** A larger text area responds too slowly to typing. An escape has four characters per byte. */
const TEXT_BYTES_MAX = 256 << 10;
const BINARY_BYTES_MAX = TEXT_BYTES_MAX / 4;

/** The control characters that a text area does not show. */
const HIDDEN = /[^\P{Cc}\t\n\r]/u;

/** @param {Bytes} value */
export function isSmallEnoughToEdit(value) {
  return value.length <= (plainText(value) === null ? BINARY_BYTES_MAX : TEXT_BYTES_MAX);
}

/**
 * @param {Bytes} value
 * @returns {Encoded}
 */
export function encode(value) {
  const text = plainText(value);
  if (text === null) return escaped(value);
  if (!text.includes("\r")) return { text, encoding: "text" };
  const isMixed = /[\r\n]/.test(text.replaceAll("\r\n", ""));
  if (isMixed) return escaped(value);
  return { text: text.replaceAll("\r\n", "\n"), encoding: "crlf" };
}

/** @param {Encoded} encoded */
export function decode({ text, encoding }) {
  if (encoding === "escaped") return unescapeValue(text);
  return fromText(encoding === "crlf" ? text.replaceAll("\n", "\r\n") : text);
}

/**
 * Turns escapes on or off. This changes the text, and never the bytes that it stands for.
 * @param {Encoded} current
 * @returns {{encoded: Encoded, note?: string}}
 */
export function switchEscapes(current) {
  const value = decode(current);
  if (current.encoding === "escaped") {
    const encoded = encode(value);
    if (encoded.encoding !== "escaped") return { encoded };
    throw new InputError("This value needs escapes: it is binary, or mixes line endings.");
  }
  const encoded = escaped(value);
  if (!value.includes("\\")) return { encoded };
  return { encoded, note: "Each backslash was doubled, so that the value stays the same." };
}

/**
 * @param {Bytes} value
 * @returns {Encoded}
 */
function escaped(value) {
  return { text: escapeValue(value), encoding: "escaped" };
}

/** @param {Bytes} value */
function plainText(value) {
  const text = toText(value);
  return text === null || HIDDEN.test(text) ? null : text;
}
