// Numbers, lists and durations as they appear in the view's sentences.

const NUMBER = new Intl.NumberFormat("en");
const LIST = new Intl.ListFormat("en-GB");

/** @param {number} value */
export function number(value) {
  return NUMBER.format(value);
}

/**
 * @param {number} value
 * @param {string} singular
 * @param {string} [plural]
 */
export function count(value, singular, plural = `${singular}s`) {
  return `${number(value)} ${value === 1 ? singular : plural}`;
}

/**
 * Returns "s1, s2 and s3".
 * @param {string[]} items
 */
export function list(items) {
  return LIST.format(items);
}

/**
 * Returns "entry 7" or "entries 7 to 9".
 * @param {number} first
 * @param {number} last
 */
export function entries(first, last) {
  return first >= last ? `entry ${number(last)}` : `entries ${number(first)} to ${number(last)}`;
}

/** @param {number} ms */
export function duration(ms) {
  if (ms < 1000) return `${ms} ms`;
  if (ms < 10_000) return `${(ms / 1000).toFixed(1)} s`;
  const seconds = Math.floor(ms / 1000);
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 2 * 3600) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 2 * 86_400) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86_400)} days`;
}
