// Keys and values are arbitrary bytes. This file converts them from and to JSON, URLs and the text
// that a user reads or types.

/**
 * A string with one character, up to U+00FF, for each byte. Unlike a `Uint8Array`, it can be
 * compared with `===` and `<`, and sorts in the server's order.
 * @typedef {string} Bytes
 */

const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** What may be one UTF-8 sequence of several bytes, or else one byte that is not ASCII. */
const SEQUENCE =
  /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[\x80-\xff]/g;

/** `toLenientText` adds this to an invalid byte, which gives a lone surrogate. */
const INVALID_BYTE_BASE = 0xdc00;

/**
 * A character class for invalid bytes and control characters, including the byte order mark and
 * those that change the direction of the text after them. Joiners and the marks U+200E and U+200F
 * are an ordinary part of emoji, Persian and Hebrew.
 */
export const CONTROLS = "[\\p{Cc}\\p{Cs}\\u2028-\\u202e\\u2066-\\u2069\\ufeff]";

const ESCAPED_IN_LINE = new RegExp(`${CONTROLS}|\\\\`, "gu");
const ESCAPED_IN_LINES = new RegExp(`(?![\\n\\t])${CONTROLS}|\\\\`, "gu");

/** @type {Record<string, string>} */
const ESCAPES = { "\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t" };

/** @type {Record<string, string>} */
const ESCAPED = { "\\": "\\", n: "\n", r: "\r", t: "\t" };

/** What the user has typed cannot be used. */
export class InputError extends Error {}

/**
 * @param {string} text
 * @returns {Bytes}
 */
export function fromText(text) {
  const [array, chunkBytes] = [new TextEncoder().encode(text), 8192];
  let bytes = "";
  for (let at = 0; at < array.length; at += chunkBytes) {
    bytes += Reflect.apply(String.fromCharCode, null, array.subarray(at, at + chunkBytes));
  }
  return bytes;
}

/**
 * Returns null if the bytes are not UTF-8.
 * @param {Bytes} bytes
 */
export function toText(bytes) {
  try {
    return UTF8.decode(toArray(bytes));
  } catch {
    return null;
  }
}

/**
 * Like `toText`, but an invalid byte becomes a lone surrogate, which valid UTF-8 never yields.
 * @param {Bytes} bytes
 */
export function toLenientText(bytes) {
  const invalid = (/** @type {Bytes} */ sequence) =>
    String.fromCharCode(...[...sequence].map((it) => INVALID_BYTE_BASE + it.charCodeAt(0)));
  return toText(bytes) ?? bytes.replace(SEQUENCE, (sequence) =>
    (sequence.length > 1 ? toText(sequence) : null) ?? invalid(sequence));
}

/**
 * The inverse of `toLenientText`.
 * @param {string} text
 * @returns {Bytes}
 */
export function fromLenientText(text) {
  return text.replace(/(\p{Cs})|\P{Cs}{1,8192}/gu, (valid, invalid) =>
    invalid ? String.fromCharCode(invalid.charCodeAt(0) - INVALID_BYTE_BASE) : fromText(valid));
}

/**
 * The first `bytesMax` bytes, and the rest of a character that begins among them.
 * @param {Bytes} bytes
 * @param {number} bytesMax
 */
export function cut(bytes, bytesMax) {
  const rest = bytes.slice(bytesMax, bytesMax + 3).match(/^[\x80-\xbf]*/)?.[0] ?? "";
  return bytes.slice(0, bytesMax) + rest;
}

/** @param {Bytes} bytes */
export function toArray(bytes) {
  const array = new Uint8Array(bytes.length);
  for (let at = 0; at < bytes.length; at += 1) array[at] = bytes.charCodeAt(at);
  return array;
}

/**
 * Reads the field `NAME`, `NAME_hex` or `NAME_b64` of an object of the REST API.
 * @param {Record<string, any>} object
 * @param {string} name
 * @returns {Bytes | null}
 */
export function fromJson(object, name) {
  const [text, hex, base64] = [object[name], object[`${name}_hex`], object[`${name}_b64`]];
  if (typeof text === "string") return fromText(text);
  if (typeof hex === "string") return hex.replace(/../g, fromHexPair);
  return typeof base64 === "string" ? atob(base64) : null;
}

/** @param {Bytes} bytes */
export function percentEncode(bytes) {
  return bytes.replace(/[^\w.~-]/g, (byte) => `%${toHexPair(byte).toUpperCase()}`);
}

/**
 * @param {string} text
 * @returns {Bytes}
 */
export function percentDecode(text) {
  return fromText(text).replace(/%([\da-f]{2})/gi, (_, pair) => fromHexPair(pair));
}

/** @param {Bytes} byte */
export function toHexPair(byte) {
  return byte.charCodeAt(0).toString(16).padStart(2, "0");
}

/**
 * Text with escapes, on one line.
 * @param {Bytes} bytes
 */
export function escapeLine(bytes) {
  return toLenientText(bytes).replace(ESCAPED_IN_LINE, escapeCharacter);
}

/**
 * Text with escapes that keeps its line breaks and tabs.
 * @param {Bytes} bytes
 */
export function escapeLines(bytes) {
  return toLenientText(bytes).replace(ESCAPED_IN_LINES, escapeCharacter);
}

/**
 * Converts text with the escapes `\xNN`, `\n`, `\r`, `\t` and `\\`.
 * @param {string} text
 * @returns {Bytes}
 */
export function unescapeText(text) {
  const bytes = fromLenientText(text);
  return bytes.replace(/\\(?:x([\da-fA-F]{2})|([\\nrt]))?/g, (_, pair, letter) => {
    if (pair) return fromHexPair(pair);
    if (letter) return ESCAPED[letter];
    throw new InputError("Invalid escape. Write \\\\ for a backslash, or \\xNN for any byte.");
  });
}

/**
 * Returns the short escape of a character, or else `\xNN` for each of its bytes.
 * @param {string} character From `toLenientText`.
 */
export function escapeCharacter(character) {
  return ESCAPES[character] ??
    fromLenientText(character).replace(/[^]/g, (byte) => `\\x${toHexPair(byte)}`);
}

/** @param {string} pair */
function fromHexPair(pair) {
  return String.fromCharCode(parseInt(pair, 16));
}
