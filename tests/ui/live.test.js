// The Keys view follows changes: through lost connections and compactions, and under load.

import assert from "node:assert/strict";
import test from "node:test";

import { eventually, startCluster } from "./harness.js";
import { callGateway, hasTexts, openKeys, put, putAll } from "./keys-page.js";

function watchEnd(page) {
  return page.waitForEvent("requestfailed", (request) => request.url().includes("v1/watch"));
}

test("changes appear live, also after a restart or a compaction", async (t) => {
  const cluster = await startCluster(t);
  const { page, rows, value, changes, sees, seesState } = await openKeys(t, cluster, "key=a");
  const values = changes.locator(".preview");
  await seesState("Live");
  await put(cluster, "a", "1");
  await hasTexts(rows, ["a"]);
  await hasTexts(value, ["1"]);

  /** Restarts the server, and keeps the watch from reconnecting until `write` has finished. */
  async function whileDisconnected(write) {
    await page.route("**/v1/watch?*", (route) => route.abort());
    await cluster.kill("s1");
    await seesState("Reconnecting");
    await cluster.start();
    await write();
    await page.unroute("**/v1/watch?*");
    await seesState("Live");
  }

  await whileDisconnected(() => put(cluster, "a", "2"));
  await hasTexts(values, ["2", "1"]);

  await whileDisconnected(async () => {
    for (const next of ["3", "4"]) await put(cluster, "a", next);
    await callGateway(cluster, "kv/compaction", { revision: 5 });
  });
  await hasTexts(value, ["4"]);
  await sees("Some changes were skipped");
  await put(cluster, "a", "5");
  await hasTexts(values, ["5", "2", "1"]);
});

test("a hidden tab closes its watch, and catches up when it is shown", async (t) => {
  const cluster = await startCluster(t);
  const { page, changes, seesState } = await openKeys(t, cluster);
  // Headless Chromium never hides a page.
  const setHidden = (hidden) => page.evaluate((value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
  }, hidden);
  await seesState("Live");
  await Promise.all([watchEnd(page), setHidden(true)]);
  await put(cluster, "a", "1");
  await setHidden(false);
  await hasTexts(changes.locator(".preview"), ["1"]);
});

test("a list that does not follow changes is not called live", async (t) => {
  const cluster = await startCluster(t);
  await put(cluster, "a", "1");
  const { page, rows, field, sees, seesState } = await openKeys(t, cluster);
  await seesState("Live");
  // The server ends a page like this when a search has reached its limit of work.
  await page.route(/search=a/, (route) => route.fulfill({
    json: { revision: 2, entries: [], more: !route.request().url().includes("cursor"), cursor: 1 },
  }));
  await field("Search").fill("a");
  await sees("A search of this many keys does not follow changes.");
  await seesState("List not updating");
  await field("Search").fill("");
  await hasTexts(rows, ["a"]);
  await seesState("Live");

  await page.route("**/v1/kv?*", (route) => route.fulfill({ status: 503 }));
  await put(cluster, "b", "1");
  await seesState("List not updating");
  await page.unroute("**/v1/kv?*");
  await hasTexts(rows, ["a", "b"]);
  await seesState("Live");
});

test("the history shows a key that was created and deleted between two reads", async (t) => {
  const cluster = await startCluster(t);
  const { page, history, sees, seesState } = await openKeys(t, cluster, "key=a");
  await seesState("Live");
  await sees("There are no changes.");
  const { promise: isDeleted, resolve } = Promise.withResolvers();
  await page.route("**/v1/kv?key=a", (route) => isDeleted.then(() => route.continue()));
  await put(cluster, "a", "1");
  await cluster.kvctl("del", "a");
  resolve();
  await hasTexts(history.locator(".badge"), ["deleted", "created"]);
});

test("a busy prefix is polled, and is watched again when it is calm", async (t) => {
  const cluster = await startCluster(t);
  const { page, value, changes, seesState } = await openKeys(t, cluster, "key=k0");
  await seesState("Live");
  const watchEnded = watchEnd(page);
  let [round, isLoading] = [0, true];
  const load = (async () => {
    while (isLoading) {
      round += 1;
      await putAll(cluster, Array.from({ length: 100 }, (_, index) => [`k${index}`, `${round}`]));
    }
  })();
  try {
    await seesState("Refreshing periodically");
    await watchEnded;
    const roundAtSwitch = round;
    await eventually(async () => Number(await value.textContent()) > roundAtSwitch);
  } finally {
    isLoading = false;
    await load;
  }

  await seesState("Live");
  await hasTexts(value, [`${round}`]);
  for (let count = 1; count <= 20; count += 1) await put(cluster, "k0", `calm ${count}`);
  await hasTexts(changes.first().locator(".preview"), ["calm 20"]);
  assert.equal(await changes.count(), 12);
});
