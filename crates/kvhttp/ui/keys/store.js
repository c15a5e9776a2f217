// The reads and writes of the Keys view. They use the REST API, which also accepts a client
// certificate. The JSON gateway needs a token, so it is used only for leases.

import { ApiError, requestJson } from "../api.js";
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

/** @typedef {{revision: number, entry: Entry | null}} Written A delete leaves no entry. */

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
 * Yields the responses that list the keys and folders of a range, without values. A search has no
 * folders. A response can have fewer than `limit` items, or none, although more follow.
 * @param {{prefix: Bytes, search: Bytes}} filter
 * @param {import("./access.js").Range} range
 * @param {number} limit
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<{items: Item[], revision: number, more: boolean}>}
 */
export async function* listItems({ prefix, search }, { start, end }, limit, signal) {
  const delimiter = search === "" ? "/" : "";
  const selection = query({ prefix, search, delimiter, start, end: end === NO_END ? "" : end });
  const path = `v1/kv?keys_only&limit=${limit}&${selection}`;
  /** @param {Record<string, any>} json */
  const itemFrom = (json) => {
    const [folder, entry] = [fromJson(json, "prefix"), entryFrom(json)];
    return folder === null ? { key: entry.key, entry } : { key: folder, entry: null };
  };
  for (let next = path; ;) {
    const { entries, revision, more, cursor } = await requestJson(next, { signal });
    yield { items: entries.map(itemFrom), revision, more };
    if (!more) return;
    next = `${path}&cursor=${cursor}`;
  }
}

/**
 * Returns null if the key does not exist. The value of `known` is not transferred again.
 * @param {Bytes} key
 * @param {Entry | null} known
 * @param {AbortSignal} [signal]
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
  let page = await requestJson(path, { signal });
  // A page also ends at a limit of work, so it can be empty.
  while (page.more && page.changes.length === 0) {
    page = await requestJson(`${path}&cursor=${page.cursor}`, { signal });
  }
  const { more, revision, changes_from: oldest } = page;
  return { changes: page.changes.map(entryFrom), more, revision, oldest };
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
 * Creates a key, with a TTL unless `ttlSeconds` is 0. Returns null if the key exists.
 * @param {Bytes} key
 * @param {Bytes} value
 * @param {number} ttlSeconds
 */
export function createKey(key, value, ttlSeconds) {
  const path = keyPath(key) + (ttlSeconds ? `?ttl=${ttlSeconds}` : "");
  return writeIf(path, { "If-None-Match": "*" }, value);
}

/**
 * Replaces the value of `base` and keeps its lease. Returns null if the key has changed since.
 * @param {Entry} base
 * @param {Bytes} value
 * @returns {Promise<Written | null>}
 */
export async function updateKey(base, value) {
  const { key, modRevision, version, lease } = base;
  if (lease === null) return writeIf(keyPath(key), { "If-Match": `"${modRevision}"` }, value);
  const { succeeded, header } = await callGateway("kv/txn", {
    compare: [{ key: btoa(key), target: "MOD", result: "EQUAL", mod_revision: modRevision }],
    success: [{ request_put: { key: btoa(key), value: btoa(value), ignore_lease: true } }],
  });
  if (!succeeded) return null;
  const revision = Number(header.revision);
  return { revision, entry: { ...base, value, modRevision: revision, version: version + 1 } };
}

/**
 * Deletes `base`. Returns null if the key has changed since.
 * @param {Entry} base
 */
export function deleteKey({ key, modRevision }) {
  return writeIf(keyPath(key), { "If-Match": `"${modRevision}"` }, null);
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
  return kind === "unexpected" && (status > 500 || status < 300);
}

/**
 * Returns null if the condition in `headers` does not hold.
 * @param {string} path
 * @param {Record<string, string>} headers
 * @param {Bytes | null} value Null deletes the key.
 * @returns {Promise<Written | null>}
 */
async function writeIf(path, headers, value) {
  try {
    const options = value === null ? { method: "DELETE" } : { method: "PUT", body: toArray(value) };
    const json = await requestJson(path, { ...options, headers });
    const entry = value === null ? null : { ...entryFrom(json), value };
    return { revision: json.revision, entry };
  } catch (error) {
    const kind = error instanceof ApiError && error.kind;
    if (kind === "condition_failed" || kind === "not_found") return null;
    throw error;
  }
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

/**
 * api.js sends this path in the body of a request, where no browser or proxy can rewrite it.
 * The server refuses the dot segments `.` and `..` unless they are encoded.
 * @param {Bytes} key
 */
function keyPath(key) {
  return `v1/kv/${/^\.\.?$/.test(key) ? "%2E".repeat(key.length) : percentEncode(key)}`;
}
