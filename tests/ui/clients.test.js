// The Clients view.

import assert from "node:assert/strict";
import test from "node:test";

import { eventually, startCluster } from "./harness.js";
import { clippedCells, openKeys, putAll } from "./keys-page.js";

test("the requests of all members appear as text, in tables and in a chart", async (t) => {
  const cluster = await startCluster(t);
  await putAll(cluster, [["app/<b>/one", "x".repeat(3000)], ["app/<b>/two", "y"]]);
  await putAll(cluster, [["motd/old", "z"]]);
  await cluster.kvctl("del", "motd/old");
  const { page } = await openKeys(t, cluster);
  await page.getByRole("link", { name: "Clients", exact: true }).click();
  await page.getByLabel("Period of the tables").selectOption("Last 5 minutes");
  const rows = (name) => page.getByRole("group", { name, exact: true }).getByRole("row");

  await rows("Prefixes").filter({ hasText: "app/<b>/" }).waitFor();
  await rows("Requests").filter({ hasText: /127\.[\d.]+:\d+\s*delete\s*motd\// }).waitFor();
  assert.equal(await page.locator(".clients b").count(), 0);

  for (const width of [1280, 1024, 390]) {
    await page.setViewportSize({ width, height: 800 });
    assert.deepEqual(await clippedCells(page), [], `at ${width} pixels`);
  }

  const chart = page.getByRole("img", { name: /^Bytes per second/ });
  await eventually(async () => /at most [\d.]+ KiB/.test(await chart.getAttribute("aria-label")));
});
