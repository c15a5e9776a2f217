// The location within the Keys view. It is kept in the URL's hash, so that links, reloading and
// the Back button work.

import { NO_END, intersect, prefixRange } from "./access.js";
import { percentDecode, percentEncode } from "./bytes.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */

/**
 * An empty field is absent, which is unambiguous because no key is empty.
 * @typedef {object} Route
 * @property {Bytes} prefix
 * @property {Bytes} from With `to`, narrows the prefix to a range that the user may read.
 * @property {Bytes} to
 * @property {Bytes} search Lists the keys at all depths whose name contains it after the prefix.
 * @property {Bytes} page The first item of the page.
 * @property {Bytes} key The selected key.
 * @property {string} action `new` while the form for a new key is open.
 */

const FIELDS = /** @type {const} */ (["prefix", "from", "to", "search", "page", "key", "action"]);

export function currentRoute() {
  const query = location.hash.replace(/^[^?]*\??/, "").split("&");
  /** @type {Route} */
  const route = { prefix: "", from: "", to: "", search: "", page: "", key: "", action: "" };
  for (const name of FIELDS) {
    const parameter = query.find((it) => it.startsWith(`${name}=`));
    if (parameter) route[name] = percentDecode(parameter.slice(name.length + 1));
  }
  return route;
}

/** @param {Partial<Route>} route */
export function href(route) {
  const parameters = FIELDS.flatMap((name) =>
    route[name] ? `${name}=${percentEncode(route[name]).replaceAll("%2F", "/")}` : []);
  return parameters.length > 0 ? `#/keys?${parameters.join("&")}` : "#/keys";
}

/**
 * The link that selects a key and keeps the list where it is.
 * @param {Bytes} key
 */
export function keyHref(key) {
  return href({ ...currentRoute(), key, action: "" });
}

/**
 * The keys that a route lists on all its pages.
 * @param {Route} route
 */
export function scopeOf({ prefix, from, to }) {
  return intersect(prefixRange(prefix), { start: from, end: to || NO_END });
}

/**
 * The part of a key up to and including its last slash.
 * @param {Bytes} key
 */
export function folderOf(key) {
  return key.slice(0, key.lastIndexOf("/") + 1);
}
