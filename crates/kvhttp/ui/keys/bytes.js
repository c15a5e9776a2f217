// Keys and values are arbitrary bytes. This file converts them from and to JSON, URLs and the text
// that a user reads or types.

/**
 * A string with one character, up to U+00FF, for each byte. Unlike a `Uint8Array`, it can be
 * compared with `===` and `<`, and sorts in the server's order.
 * @typedef {string} Bytes
 */

const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** What may be one UTF-8 sequence, or else one byte. */
const SEQUENCE =
  /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^]/g;

/** Characters that are invisible, look like a space, or reorder the text around them. */
const MISLEADING = /[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}\u2800\ufffd]/u;

/** @type {Record<string, string>} */
const ESCAPES = { "\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t", " ": " " };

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
 * Shows a key on one line, with `\xNN` for each byte that could be missed or misread. `parse`
 * reverses this.
 * @param {Bytes} bytes
 */
export function showKey(bytes) {
  let text = escapeSequences(bytes, "");
  // A letter with a combining accent looks the same as the composed letter, which is another key.
  if (text !== text.normalize()) text = text.replace(/[^ -~]/gu, (it) => hexEscapes(fromText(it)));
  return text.replace(/^ | $/g, hexEscapes);
}

/**
 * Like `showKey`, but keeps line breaks and tabs.
 * @param {Bytes} bytes
 */
export function showEscaped(bytes) {
  return escapeSequences(bytes, "\n\t");
}

/**
 * Converts text with the escapes `\xNN`, `\n`, `\r`, `\t` and `\\`.
 * @param {string} text
 * @returns {Bytes}
 */
export function parse(text) {
  return fromText(text).replace(/\\(?:x([\da-fA-F]{2})|([\\nrt]))?/g, (_, pair, letter) => {
    if (pair) return fromHexPair(pair);
    if (letter) return ESCAPED[letter];
    throw new InputError("Invalid escape. Write \\\\ for a backslash, or \\xNN for any byte.");
  });
}

/**
 * @param {Bytes} bytes
 * @param {string} kept Characters that are not escaped.
 */
function escapeSequences(bytes, kept) {
  return bytes.replace(SEQUENCE, (sequence) => {
    if (kept.includes(sequence)) return sequence;
    if (sequence.length === 1 && sequence >= "\x80") return hexEscapes(sequence);
    const character = sequence.length === 1 ? sequence : toText(sequence);
    if (character === null) return hexEscapes(sequence);
    return ESCAPES[character] ?? (MISLEADING.test(character) ? hexEscapes(sequence) : character);
  });
}

/** @param {Bytes} bytes */
function hexEscapes(bytes) {
  return bytes.replace(/[^]/g, (byte) => `\\x${toHexPair(byte)}`);
}

/** @param {string} pair */
function fromHexPair(pair) {
  return String.fromCharCode(parseInt(pair, 16));
}
