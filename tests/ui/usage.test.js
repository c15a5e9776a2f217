// The Usage view.

import assert from "node:assert/strict";
import test from "node:test";

import { startCluster } from "./harness.js";
import { clippedCells, openKeys, putAll } from "./keys-page.js";

test("the largest prefixes lead to their parts and to a key", async (t) => {
  const cluster = await startCluster(t);
  await putAll(cluster, [["app/<b>/big", "x".repeat(3061)], ["app/port", "80"], ["motd", "hi"]]);
  await cluster.kvctl("set", "app/port", "8080");
  const { page } = await openKeys(t, cluster);
  const link = (name) => page.getByRole("link", { name, exact: true });
  const rowsAfter = async (name) => {
    await link(name).waitFor();
    const texts = await page.locator(".usage tbody tr").allInnerTexts();
    return texts.map((text) => text.trim().split(/\s*\t\s*/).join(" | "));
  };

  await link("Usage").click();
  assert.deepEqual(await rowsAfter("app/<b>/"), [
    "All keys | 3 | 3 KiB | 10 bytes | 100 %",
    "app/ | 2 | 3 KiB | 10 bytes | 100 %",
    "app/<b>/ | 1 | 3 KiB | 0 bytes | 99 %",
    "app/port | 1 | 12 bytes | 10 bytes | 1 %",
    "motd | 1 | 6 bytes | 0 bytes | 0 %",
  ]);
  await page.setViewportSize({ width: 390, height: 800 });
  assert.deepEqual(await clippedCells(page), []);
  const { height } = await link("app/<b>/").boundingBox();
  assert.ok(height < 25, "the name is on one line");
  await link("app/<b>/").click();
  assert.equal((await rowsAfter("app/<b>/big")).length, 2);
  await link("Up").click();
  await link("app/port").click();
  await page.waitForURL(/#\/keys\?prefix=app\/&key=app\/port$/);
});
