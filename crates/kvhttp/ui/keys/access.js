// The keys that the user may read and edit. The server enforces the permissions. The page uses
// them only to decide where to start and which controls to offer.

import { fromJson } from "./bytes.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */

/** @typedef {{start: Bytes, end: Bytes}} Range `end` is exclusive. */

/** Sorts after every key, because no byte has this value. */
export const NO_END = "\u0100";

/**
 * @param {Bytes} key
 * @returns {Range}
 */
export function keyRange(key) {
  return { start: key, end: `${key}\0` };
}

/**
 * @param {Bytes} prefix
 * @returns {Range}
 */
export function prefixRange(prefix) {
  const stem = prefix.replace(/\xff+$/, "");
  const next = String.fromCharCode(stem.charCodeAt(stem.length - 1) + 1);
  return { start: prefix, end: stem === "" ? NO_END : stem.slice(0, -1) + next };
}

/**
 * @param {Range} a
 * @param {Range} b
 * @returns {Range}
 */
export function intersect(a, b) {
  return { start: a.start > b.start ? a.start : b.start, end: a.end < b.end ? a.end : b.end };
}

export class Access {
  /** @param {import("../user.js").User} user */
  constructor(user) {
    /** @param {string} excluded */
    const ranges = (excluded) => user.root
      ? [prefixRange("")]
      : user.permissions.filter((it) => it.access !== excluded).map(rangeOf).sort(compare);
    /** The readable ranges as they were granted, in order. */
    this.grants = ranges("write");
    this.readable = merge(this.grants);
    this.writable = merge(ranges("read"));
  }

  /** @param {Range} range */
  canRead(range) {
    return covers(this.readable, range);
  }

  /**
   * Every write of the page is conditional, and a condition needs permission to read.
   * @param {Bytes} key
   */
  canEdit(key) {
    return this.canRead(keyRange(key)) && covers(this.writable, keyRange(key));
  }

  /** @param {Range} range */
  canEditPartOf(range) {
    return overlaps(this.writable, range).some((it) => overlaps(this.readable, it).length > 0);
  }

  /**
   * The readable parts of a range, in order and without overlaps.
   * @param {Range} range
   */
  readablePartsOf(range) {
    return overlaps(this.readable, range);
  }

  /**
   * The readable parts of a range as they were granted, without those that lie within another one.
   * @param {Range} range
   */
  grantsIn(range) {
    let end = "";
    return overlaps(this.grants, range).sort(compare).filter((part) => {
      if (part.end <= end) return false;
      end = part.end;
      return true;
    });
  }
}

/**
 * @param {Record<string, any>} permission
 * @returns {Range}
 */
function rangeOf(permission) {
  const key = fromJson(permission, "key") ?? "";
  const end = permission.range_end === null ? NO_END : fromJson(permission, "range_end");
  // No key is empty, so a range from the zero byte begins with the first key.
  return end === null ? keyRange(key) : { start: key === "\0" ? "" : key, end };
}

/**
 * Orders by the start, and then the longer range first.
 * @param {Range} a
 * @param {Range} b
 */
function compare(a, b) {
  if (a.start !== b.start) return a.start < b.start ? -1 : 1;
  return Number(a.end < b.end) - Number(a.end > b.end);
}

/** @param {Range[]} sorted */
function merge(sorted) {
  /** @type {Range[]} */
  const merged = [];
  for (const range of sorted) {
    const last = merged.at(-1);
    if (!last || last.end < range.start) merged.push({ ...range });
    else if (last.end < range.end) last.end = range.end;
  }
  return merged;
}

/**
 * @param {Range[]} merged No two of them overlap or touch.
 * @param {Range} range
 */
export function covers(merged, range) {
  return merged.some((it) => it.start <= range.start && range.end <= it.end);
}

/**
 * @param {Range[]} ranges
 * @param {Range} range
 */
function overlaps(ranges, range) {
  return ranges.map((it) => intersect(it, range)).filter((it) => it.start < it.end);
}
