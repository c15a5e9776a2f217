// All requests of the page go through this file, which adds the login token, limits their time,
// and holds them back while the tab is hidden or a login is needed.
//
// A browser opens at most six HTTP/1.1 connections to a server for all its tabs together, and a
// stream occupies one. So a view keeps at most one stream, and a hidden tab closes it.

/** Longer than the server's own timeout, whose error is more precise. */
const TIMEOUT_MS = 15_000;

/** The server sends a keep-alive about every 10 seconds. */
const STREAM_SILENCE_MS_MAX = 30_000;

/** Proxies limit a URL to a few kilobytes, and a key can be much longer. */
const PATH_LENGTH_MAX = 2000;

const TOKEN_ITEM = `kvctl-token ${location.pathname}`;

/**
 * Dispatches `connection` when `isConnected()` changes, `login-needed` when the server rejects the
 * credentials, and `login` when a login has succeeded.
 */
export const apiEvents = new EventTarget();

let connected = true;
let loginNeeded = false;
let token = storage()?.getItem(TOKEN_ITEM) ?? null;

/** A failed request. `status` is 0, and `kind` is `unreachable`, if no response arrived. */
export class ApiError extends Error {
  /**
   * @param {number} status
   * @param {string} kind A kind of the REST API. The JSON gateway's errors have `gateway`.
   * @param {string} message
   */
  constructor(status, kind, message) {
    super(message);
    this.name = "ApiError";
    this.status = status;
    this.kind = kind;
  }
}

/**
 * @typedef {object} Options
 * @property {string} [method]
 * @property {Record<string, string>} [headers]
 * @property {string | Uint8Array<ArrayBuffer>} [body]
 * @property {AbortSignal} [signal] The request then rejects with the signal's reason.
 * @property {number} [timeoutMs]
 */

/** @typedef {{status: number, headers: Headers, body: Uint8Array<ArrayBuffer>}} Reply */

/** @typedef {{type: string, id: string | null, data: string}} ServerEvent */

/** Whether the latest request got a response. */
export function isConnected() {
  return connected;
}

export function hasToken() {
  return token !== null;
}

/**
 * Sends a request, and throws an `ApiError` unless it succeeds. A read that needs a login is
 * retried after the login. A write is never retried.
 * @param {string} path
 * @param {Options} [options]
 * @returns {Promise<Reply>}
 */
export async function request(path, options = {}) {
  const isRead = ["GET", "HEAD"].includes(options.method ?? "GET");
  for (;;) {
    await whenActive(options.signal);
    const sentToken = token;
    try {
      return await exchange(path, options, sentToken);
    } catch (error) {
      if (!noteRejectedLogin(error, sentToken) || !isRead) throw error;
    }
  }
}

/**
 * Like `request`, for a response in JSON.
 * @param {string} path
 * @param {Options} [options]
 * @returns {Promise<any>}
 */
export async function requestJson(path, options) {
  return parseJson(await request(path, options));
}

/**
 * Yields server-sent events, in the batches in which they arrive. A keep-alive with an ID has empty
 * data. The stream ends normally if the server ends it or the tab is hidden, so call this in a
 * loop. An `error` event is thrown as an `ApiError`.
 * @param {string} path
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<ServerEvent[], void>}
 */
export async function* streamEvents(path, signal) {
  await whenActive(signal);
  const [sentToken, stream] = [token, new AbortController()];
  const close = () => stream.abort();
  let timer = setTimeout(close, TIMEOUT_MS);
  signal.addEventListener("abort", close, { signal: stream.signal });
  document.addEventListener("visibilitychange", close, { signal: stream.signal });
  try {
    const response = await send(path, { signal: stream.signal }, sentToken);
    if (!response.body) return;
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      clearTimeout(timer);
      timer = setTimeout(close, STREAM_SILENCE_MS_MAX);
      const blocks = (rest + chunk.value).split("\n\n");
      rest = blocks.pop() ?? "";
      const events = blocks.map(parseEvent).filter((it) => it.data !== "" || it.id !== null);
      const failure = events.find((it) => it.type === "error");
      yield events.filter((it) => it !== failure);
      if (failure) throw errorFrom(response.status, failure.data);
    }
  } catch (error) {
    signal.throwIfAborted();
    if (document.hidden || noteRejectedLogin(error, sentToken)) return;
    throw error instanceof ApiError ? error : lostConnection();
  } finally {
    clearTimeout(timer);
    close();
  }
}

/**
 * Exchanges a password for a token, which this tab keeps until it is closed.
 * @param {string} name
 * @param {string} password
 */
export async function logIn(name, password) {
  const options = { method: "POST", body: JSON.stringify({ name, password }) };
  token = String(parseJson(await exchange("v1/token", options, null)).token);
  storage()?.setItem(TOKEN_ITEM, token);
}

/** Releases the requests that wait for a login. */
export function resumeRequests() {
  loginNeeded = false;
  apiEvents.dispatchEvent(new Event("login"));
}

/**
 * Forgets the token, and ends it in the cluster. Throws an `ApiError` if it may still be valid.
 */
export async function logOut() {
  const sentToken = token;
  // No further request starts, and the end of the open streams requests no login.
  loginNeeded = true;
  forgetToken();
  try {
    await exchange("v1/token", { method: "DELETE" }, sentToken);
  } catch (error) {
    if (!(error instanceof ApiError) || error.status !== 401) throw error;
  }
}

function forgetToken() {
  token = null;
  storage()?.removeItem(TOKEN_ITEM);
}

/**
 * Resolves after `ms`, or as soon as `signal` is aborted.
 * @param {number} ms
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export function sleep(ms, signal) {
  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", wake);
      resolve();
    };
    const timer = setTimeout(wake, signal.aborted ? 0 : ms);
    signal.addEventListener("abort", wake);
  });
}

/** @param {AbortSignal} [signal] */
async function whenActive(signal) {
  while (!signal?.aborted && (document.hidden || loginNeeded)) {
    const waiting = new AbortController();
    await new Promise((wake) => {
      document.addEventListener("visibilitychange", wake, { signal: waiting.signal });
      apiEvents.addEventListener("login", wake, { signal: waiting.signal });
      signal?.addEventListener("abort", wake, { signal: waiting.signal });
    });
    waiting.abort();
  }
  signal?.throwIfAborted();
}

/**
 * @param {string} path
 * @param {Options} options
 * @param {string | null} sentToken
 * @returns {Promise<Reply>}
 */
async function exchange(path, options, sentToken) {
  // `AbortSignal.any` would leave a reference in the view's long-lived signal for each request.
  const attempt = new AbortController();
  const abort = () => attempt.abort();
  const timer = setTimeout(abort, options.timeoutMs ?? TIMEOUT_MS);
  options.signal?.addEventListener("abort", abort);
  try {
    const response = await send(path, { ...options, signal: attempt.signal }, sentToken);
    const body = new Uint8Array(await response.arrayBuffer());
    options.signal?.throwIfAborted();
    return { status: response.status, headers: response.headers, body };
  } catch (error) {
    options.signal?.throwIfAborted();
    throw error instanceof ApiError ? error : lostConnection();
  } finally {
    clearTimeout(timer);
    options.signal?.removeEventListener("abort", abort);
  }
}

/**
 * @param {string} path
 * @param {Options} options
 * @param {string | null} sentToken
 */
async function send(path, { method = "GET", headers: extra, body, signal }, sentToken) {
  // Without this header, a 401 makes the browser show a password dialog of its own.
  const headers = new Headers({ ...extra, "X-Requested-With": "kvctl" });
  if (sentToken !== null) headers.set("Authorization", `Bearer ${sentToken}`);
  const [url, init] = needsEnvelope(path)
    ? ["v1/request", { method: "POST", body: new Blob([`${method} /${path}\n`, body ?? ""]) }]
    : [path, { method, body }];
  // A client certificate is sent only with `credentials`.
  const response =
    await fetch(url, { ...init, headers, signal, credentials: "same-origin", cache: "no-store" });
  setConnected(true);
  if (!response.ok) throw errorFrom(response.status, await response.text());
  return response;
}

/**
 * Whether the URL must be sent in the body of `POST v1/request`. A key is never safe in a path:
 * browsers resolve `.` and `..`, and proxies also decode escapes and merge slashes, which names
 * another key. Neither rewrites a query, so a key in a query only has to be short enough.
 * @param {string} path
 */
function needsEnvelope(path) {
  return path.startsWith("v1/kv/") || path.length > PATH_LENGTH_MAX;
}

/**
 * Returns whether `error` rejects the credentials, and if so requests a login.
 * @param {unknown} error
 * @param {string | null} sentToken
 */
function noteRejectedLogin(error, sentToken) {
  if (!(error instanceof ApiError)) return false;
  if (error.status !== 401 && error.kind !== "unauthenticated") return false;
  // A late response must not discard the token of a newer login.
  if (sentToken === token && !loginNeeded) {
    loginNeeded = true;
    forgetToken();
    apiEvents.dispatchEvent(new CustomEvent("login-needed", { detail: sentToken !== null }));
  }
  return true;
}

/** @param {boolean} value */
function setConnected(value) {
  if (connected === value) return;
  connected = value;
  apiEvents.dispatchEvent(new Event("connection"));
}

function lostConnection() {
  setConnected(false);
  return new ApiError(0, "unreachable", "the server did not respond");
}

/**
 * @param {number} status
 * @param {string} text An error of the REST API or the JSON gateway, or a proxy's error page.
 */
function errorFrom(status, text) {
  try {
    const { error } = JSON.parse(text);
    if (typeof error === "string") {
      return new ApiError(status, "gateway", error.replace(/^etcdserver: /, ""));
    }
    return new ApiError(status, String(error.kind), String(error.message));
  } catch {
    return new ApiError(status, "unexpected", `the server responded with status ${status}`);
  }
}

/** @param {Reply} reply */
function parseJson({ status, body }) {
  try {
    return JSON.parse(new TextDecoder().decode(body));
  } catch {
    throw new ApiError(status, "unexpected", "the server's response is not JSON");
  }
}

/**
 * @param {string} block
 * @returns {ServerEvent}
 */
function parseEvent(block) {
  /** @type {ServerEvent} */
  const event = { type: "message", id: null, data: "" };
  for (const line of block.split("\n")) {
    if (line.startsWith("data:")) event.data += line.slice("data:".length).trimStart();
    else if (line.startsWith("id:")) event.id = line.slice("id:".length).trim();
    else if (line.startsWith("event:")) event.type = line.slice("event:".length).trim();
  }
  return event;
}

/** If the browser blocks site data, this returns null, and a reload forgets the login. */
export function storage() {
  try {
    return sessionStorage;
  } catch {
    return null;
  }
}
