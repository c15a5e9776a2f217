// Turns values, sizes and durations into text.

import { InputError, toHexPair } from "./bytes.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */

const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g;

/** @type {Record<string, number>} */
const UNIT_SECONDS = { d: 86_400, h: 3600, m: 60, s: 1 };

/** @param {string} text */
export function isJsonDocument(text) {
  if (!/^\s*[{[]/.test(text)) return false;
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/**
 * Indents valid JSON, and stops once the result exceeds `lengthMax`. `JSON.stringify` would round
 * large numbers, reorder fields and drop duplicates.
 * @param {string} text
 * @param {number} lengthMax
 */
export function indentJson(text, lengthMax) {
  let [result, depth] = ["", 0];
  const newLine = () => `\n${"  ".repeat(depth)}`;
  for (const [token] of text.matchAll(JSON_TOKEN)) {
    if (result.length > lengthMax) break;
    if (token === "{" || token === "[") {
      depth += 1;
      result += token + newLine();
    } else if (token === "}" || token === "]") {
      depth -= 1;
      result += newLine() + token;
    } else {
      result += token === "," ? `,${newLine()}` : token === ":" ? ": " : token;
    }
  }
  return result;
}

/**
 * @param {Bytes} bytes
 * @param {number} width The bytes per line.
 */
export function hexDump(bytes, width) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += width) {
    const line = bytes.slice(at, at + width);
    const pairs = [...line].map(toHexPair).join(" ").padEnd(3 * width);
    lines.push(`${at.toString(16).padStart(4, "0")}  ${pairs} ${line.replace(/[^ -~]/g, ".")}`);
  }
  return lines.join("\n");
}

/** @param {number} bytes */
export function showSize(bytes) {
  if (bytes < 1024) return bytes === 1 ? "1 byte" : `${bytes} bytes`;
  const power = Math.min(3, Math.floor(Math.log2(bytes) / 10));
  return `${Number((bytes / 1024 ** power).toFixed(1))} ${["KiB", "MiB", "GiB"][power - 1]}`;
}

/**
 * The two largest units, such as `1h 30m`.
 * @param {number} seconds
 */
export function showDuration(seconds) {
  const parts = [];
  for (const [unit, length] of Object.entries(UNIT_SECONDS)) {
    if (seconds >= length || parts.length > 0) parts.push(`${Math.floor(seconds / length)}${unit}`);
    seconds %= length;
  }
  return parts.slice(0, 2).filter((it) => !it.startsWith("0")).join(" ") || "0s";
}

/**
 * Returns the seconds of a duration such as `90` or `1h30m`, and 0 for an empty text.
 * @param {string} text
 */
export function parseTtl(text) {
  const compact = text.replaceAll(" ", "").replace(/^\d+$/, "$&s");
  let seconds = 0;
  const rest = compact.replace(/(\d+)([dhms])/g, (_, amount, unit) => {
    seconds += Number(amount) * UNIT_SECONDS[unit];
    return "";
  });
  if (compact === "" || (rest === "" && seconds > 0 && seconds < 2 ** 32)) return seconds;
  throw new InputError("Invalid TTL. Write a duration such as 30s, 1h30m or 7d, or nothing.");
}
