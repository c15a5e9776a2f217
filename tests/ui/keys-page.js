// The parts of the Keys view that its tests use, and direct access to the keys behind it.

import assert from "node:assert/strict";

import { eventually, openPage } from "./harness.js";
import { TIMEOUT_MS } from "./servers.js";

/** The URL of the page's writes, except updates of a key with a lease. */
export const WRITES = "**/v1/request";

/** Options for a single server. Its request timeout is 5 s plus twice the election timeout. */
export const LONG_REQUEST_TIMEOUT = { config: 'election = "20s..30s"' };

/** Opens the Keys view at `query`. */
export async function openKeys(t, cluster, query = "", options = {}) {
  const page = await openPage(t, `${cluster.url}#/keys?${query}`, options);
  await page.addInitScript(liftRequestTimeout);
  await page.evaluate(liftRequestTimeout);
  const region = (name) => page.getByRole("region", { name, exact: true });
  const rows = page.locator(".key-list .name");
  return {
    page,
    rows,
    history: region("History").getByRole("listitem"),
    changes: region("Recent changes").getByRole("listitem"),
    pending: region("Pending edits").getByRole("listitem"),
    value: region("Key").getByRole("group", { name: "Value", exact: true }),
    field: (name) => page.getByLabel(name, { exact: true }).and(page.locator("input, textarea")),
    button: (name) => page.getByRole("button", { name, exact: true }),
    open: (name) => rows.getByText(name, { exact: true }).click(),
    sees: (text) => page.getByText(text).filter({ visible: true }).first().waitFor(),
    seesState: (state) => hasTexts(page.locator(".keys-bar .badge:visible"), [state]),
  };
}

/** Runs in the page, which must not give up on a request because the machine is busy. */
function liftRequestTimeout() {
  const original = setTimeout;
  globalThis.setTimeout = (callback, ms) => original(callback, ms === 15_000 ? 600_000 : ms);
}

/** Waits until the elements of `locator` have exactly these texts. */
export function hasTexts(locator, expected) {
  return eventually(async () => {
    assert.deepEqual(await locator.allTextContents(), expected);
    return true;
  }, `the texts of ${locator}`);
}

/** Returns the texts of the table cells that extend beyond their card or the screen. */
export function clippedCells(page) {
  return page.evaluate(() => {
    const right = (element) => element.getBoundingClientRect().right;
    const isClipped = (cell) => right(cell) > Math.min(right(cell.closest(".card")), innerWidth);
    return [...document.querySelectorAll("th, td")].filter(isClipped).map((it) => it.textContent);
  });
}

/**
 * Plays a slow server: holds the write that `action` causes. `release` then passes it on, and
 * `refuse` responds as a server without a leader does.
 */
export async function holdNextWrite(page, action) {
  let held;
  await page.route(WRITES, (route) => (held = route), { times: 1 });
  await action();
  await eventually(() => held, "the write");
  const json = { error: { kind: "no_leader", message: "there is no leader" } };
  return { release: () => held.continue(), refuse: () => held.fulfill({ status: 503, json }) };
}

/** Lets the server apply the next write, whose response then does not reach the page. */
export function loseNextResponse(page) {
  const lose = (route) => route.fetch({ timeout: TIMEOUT_MS }).then(() => route.abort());
  return page.route(WRITES, lose, { times: 1 });
}

/** Sets keys, which are strings or buffers, in one transaction. */
export async function putAll(cluster, pairs) {
  const put = ([key, value]) => ({ request_put: { key: base64(key), value: base64(value) } });
  await callGateway(cluster, "kv/txn", { success: pairs.map(put) });
}

export function put(cluster, key, value) {
  return putAll(cluster, [[key, value]]);
}

/** Returns the gateway's object for a key, with its value as a buffer, or null. */
export async function get(cluster, key) {
  const { kvs } = await callGateway(cluster, "kv/range", { key: base64(key) });
  return kvs ? { ...kvs[0], value: Buffer.from(kvs[0].value ?? "", "base64") } : null;
}

export async function valueOf(cluster, key) {
  return String((await get(cluster, key)).value);
}

export async function callGateway(cluster, path, message) {
  const body = JSON.stringify(message);
  const response = await fetch(`${cluster.url}v3/${path}`, { method: "POST", body });
  const text = await response.text();
  assert.ok(response.ok, text);
  return JSON.parse(text);
}

function base64(bytes) {
  return Buffer.from(bytes).toString("base64");
}
