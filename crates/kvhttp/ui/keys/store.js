// The reads and writes of the Keys view. They use the REST API, which also accepts a client
// certificate. The JSON gateway needs a token, so it is used only for leases, and to write the
// keys `.` and `..`, which a browser removes from a path.

import { ApiError, request, requestJson } from "../api.js";
import { NO_END } from "./access.js";
import { fromJson, percentEncode, toArray } from "./bytes.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */

/**
 * A version of a key, or a change. A delete has version 0.
 * @typedef {object} Entry
 * @property {Bytes} key
 * @property {Bytes} value Empty if it was not requested.
 * @property {number} createRevision
 * @property {number} modRevision
 * @property {number} version
 * @property {string | null} lease In hexadecimal.
 * @property {string | null} time Only a change has it.
 */

/** @typedef {{key: Bytes, entry: Entry | null}} Item A folder has no entry. */

/**
 * @param {Record<string, any>} json
 * @returns {Entry}
 */
export function entryFrom(json) {
  return {
    key: fromJson(json, "key") ?? "",
    value: fromJson(json, "value") ?? "",
    createRevision: json.create_revision,
    modRevision: json.mod_revision,
    version: json.version,
    lease: json.lease ?? null,
    time: json.time ?? null,
  };
}

/**
 * Lists up to `count` keys and folders, without values.
 * @param {Bytes} prefix
 * @param {import("./access.js").Range} range
 * @param {number} count
 * @param {AbortSignal} signal
 * @returns {Promise<{items: Item[], revision: number}>}
 */
export async function listItems(prefix, { start, end }, count, signal) {
  const bounds = query({ prefix, start, end: end === NO_END ? "" : end });
  const path = `v1/kv?keys_only&delimiter=/&limit=${count}${bounds && "&"}${bounds}`;
  const { items, revision } = await readPages(path, "entries", count, signal);
  /** @param {Record<string, any>} json */
  const itemFrom = (json) => {
    const [folder, entry] = [fromJson(json, "prefix"), entryFrom(json)];
    return folder === null ? { key: entry.key, entry } : { key: folder, entry: null };
  };
  return { items: items.slice(0, count).map(itemFrom), revision };
}

/**
 * Returns null if the key does not exist. The value of `known` is not transferred again.
 * @param {Bytes} key
 * @param {Entry | null} known
 * @param {AbortSignal} signal
 * @returns {Promise<Entry | null>}
 */
export async function readKey(key, known, signal) {
  const path = `v1/kv?${query({ key })}`;
  if (known) {
    const { entries } = await requestJson(`${path}&keys_only`, { signal });
    if (entries[0]?.mod_revision === known.modRevision) return known;
  }
  const { entries } = await requestJson(path, { signal });
  return entries.length > 0 ? entryFrom(entries[0]) : null;
}

/**
 * Reads one page of a key's changes, oldest first, from revision `from` or else from the oldest.
 * @param {Bytes} key
 * @param {number | null} from
 * @param {number} count
 * @param {AbortSignal} signal
 * @returns {Promise<{changes: Entry[], more: boolean, revision: number, oldest: number}>}
 */
export async function readChanges(key, from, count, signal) {
  const path = `v1/history?${query({ key, rev: String(from ?? "") })}&limit=${count}`;
  const page = await readPages(path, "changes", 1, signal);
  const { more, revision, changes_from: oldest } = page;
  return { changes: page.items.map(entryFrom), more, revision, oldest };
}

/**
 * Returns the remaining and the granted seconds of a lease. The first is negative after expiry.
 * @param {string} lease
 * @param {AbortSignal} signal
 */
export async function readLease(lease, signal) {
  const ID = String(BigInt.asIntN(64, BigInt(`0x${lease}`)));
  const response = await callGateway("lease/timetolive", { ID }, signal);
  return { remaining: Number(response.TTL ?? 0), granted: Number(response.grantedTTL ?? 0) };
}

/**
 * Creates a key, with a TTL unless `ttlSeconds` is 0. Returns false if the key exists.
 * @param {Bytes} key
 * @param {Bytes} value
 * @param {number} ttlSeconds
 */
export async function createKey(key, value, ttlSeconds) {
  if (isDotSegment(key)) {
    const lease = ttlSeconds ? (await callGateway("lease/grant", { TTL: ttlSeconds })).ID : "0";
    return transact(key, 0, { request_put: { key: btoa(key), value: btoa(value), lease } });
  }
  const options = { method: "PUT", headers: { "If-None-Match": "*" }, body: toArray(value) };
  return writeIf(keyPath(key) + (ttlSeconds ? `?ttl=${ttlSeconds}` : ""), options);
}

/**
 * Replaces the value of `base` and keeps its lease. Returns false if the key has changed since.
 * @param {Entry} base
 * @param {Bytes} value
 */
export function updateKey({ key, modRevision, lease }, value) {
  if (lease !== null || isDotSegment(key)) {
    const put = { key: btoa(key), value: btoa(value), ignore_lease: true };
    return transact(key, modRevision, { request_put: put });
  }
  const headers = { "If-Match": `"${modRevision}"` };
  return writeIf(keyPath(key), { method: "PUT", headers, body: toArray(value) });
}

/**
 * Deletes `base`. Returns false if the key has changed since.
 * @param {Entry} base
 */
export function deleteKey({ key, modRevision }) {
  return isDotSegment(key)
    ? transact(key, modRevision, { request_delete_range: { key: btoa(key) } })
    : writeIf(keyPath(key), { method: "DELETE", headers: { "If-Match": `"${modRevision}"` } });
}

/**
 * Whether a write that has failed with `error` may have been applied.
 * @param {unknown} error
 */
export function isOutcomeUnknown(error) {
  if (!(error instanceof ApiError)) return false;
  const { status, kind, message } = error;
  if ([0, 502, 504].includes(status)) return true;
  if (kind === "gateway") return message === "request timed out";
  // An error page of a proxy says nothing about the server behind it.
  return kind === "unexpected" && status > 500;
}

/**
 * Follows the cursor until there are `count` items, because a page also ends at a size or time.
 * @param {string} path
 * @param {string} field
 * @param {number} count
 * @param {AbortSignal} signal
 */
async function readPages(path, field, count, signal) {
  let page = await requestJson(path, { signal });
  /** @type {Record<string, any>[]} */
  const items = page[field];
  while (page.more && items.length < count) {
    page = await requestJson(`${path}&cursor=${page.cursor}`, { signal });
    items.push(...page[field]);
  }
  return { ...page, items };
}

/**
 * @param {string} path
 * @param {import("../api.js").Options} options
 */
async function writeIf(path, options) {
  try {
    await request(path, options);
    return true;
  } catch (error) {
    const kind = error instanceof ApiError && error.kind;
    if (kind === "condition_failed" || kind === "not_found") return false;
    throw error;
  }
}

/**
 * @param {Bytes} key
 * @param {number} modRevision 0 if the key must not exist.
 * @param {object} operation
 */
async function transact(key, modRevision, operation) {
  const compare = [{ key: btoa(key), target: "MOD", result: "EQUAL", mod_revision: modRevision }];
  return (await callGateway("kv/txn", { compare, success: [operation] })).succeeded === true;
}

/**
 * @param {string} path
 * @param {object} message
 * @param {AbortSignal} [signal]
 */
async function callGateway(path, message, signal) {
  try {
    const body = JSON.stringify(message);
    return await requestJson(`v3/${path}`, { method: "POST", body, signal });
  } catch (error) {
    if (!(error instanceof ApiError) || error.message !== "user name is empty") throw error;
    throw new ApiError(403, "refused", "this needs a login with a password; log in, or use kvctl");
  }
}

/** @param {Record<string, Bytes>} parameters Empty ones are omitted. */
function query(parameters) {
  const present = Object.entries(parameters).filter(([, value]) => value !== "");
  return present.map(([name, value]) => `${name}=${percentEncode(value)}`).join("&");
}

/** @param {Bytes} key */
function keyPath(key) {
  return `v1/kv/${percentEncode(key)}`;
}

/** @param {Bytes} key */
function isDotSegment(key) {
  return key === "." || key === "..";
}
