// Searching and paging in the Keys view, and what it shows while the server cannot respond.

import assert from "node:assert/strict";
import test from "node:test";

import { eventually, startCluster } from "./harness.js";
import {
  LONG_REQUEST_TIMEOUT, get, hasTexts, openKeys, put, putAll, valueOf,
} from "./keys-page.js";

test("a search finds a part of a name below the folder, and follows changes", async (t) => {
  const cluster = await startCluster(t);
  const keys = ["app/db/Port", "app/host", "app/port", "app/東京/a+b", "other/port"];
  await putAll(cluster, keys.map((key) => [key, key]));
  const { page, rows, value, open, field, sees } = await openKeys(t, cluster, "prefix=app/");
  await field("Search").fill("port");
  await hasTexts(rows, ["db/Port", "port"]);
  await put(cluster, "app/export", "");
  await hasTexts(rows, ["db/Port", "export", "port"]);
  await open("db/Port");
  await page.reload();
  await hasTexts(value, ["app/db/Port"]);
  await hasTexts(rows, ["db/Port", "export", "port"]);
  assert.equal(await field("Search").inputValue(), "port");

  await field("Search").fill("京/a+");
  await hasTexts(rows, ["東京/a+b"]);
  await field("Search").fill("app");
  await sees("No keys with this prefix match.");
  await field("Search").fill("");
  await hasTexts(rows, ["db/", "export", "host", "port", "東京/"]);
});

test("Previous works after a reload, also in a search", async (t) => {
  const cluster = await startCluster(t);
  const names = Array.from({ length: 120 }, (_, index) => `k${100 + index}`);
  await putAll(cluster, names.map((name) => [name, ""]));
  const { page, rows, button } = await openKeys(t, cluster);
  for (const query of ["page=k200", "search=k&page=k200"]) {
    await page.goto(`${cluster.url}#/keys?${query}`);
    await page.reload();
    await hasTexts(rows, names.slice(100));
    await button("Previous").click();
    await hasTexts(rows, names.slice(50, 100));
    await button("Previous").click();
    await hasTexts(rows, names.slice(0, 50));
    assert.ok(await button("Previous").isDisabled());
  }
});

test("a key that is too long for a URL can be edited, restored and deleted", async (t) => {
  const cluster = await startCluster(t, LONG_REQUEST_TIMEOUT);
  const key = "é".repeat(50_000);
  await put(cluster, key, "1");
  const { rows, value, field, button, sees } = await openKeys(t, cluster);
  await hasTexts(rows, [`${"é".repeat(512)}…`]);
  await rows.click();
  await button("Edit").click();
  await field("Value").fill("2");
  await button("Save").click();
  await hasTexts(value, ["2"]);
  await button("Restore revision 2").click();
  await button("Restore value").click();
  await sees("Restored.");
  assert.equal(await valueOf(cluster, key), "1");
  await button("Delete").click();
  await button("Delete key").click();
  await sees("Deleted.");
  assert.equal(await get(cluster, key), null);
});

test("the list says that a frozen server does not respond, and recovers", async (t) => {
  const cluster = await startCluster(t);
  await put(cluster, "app/port", "80");
  const { page, rows, open } = await openKeys(t, cluster);
  const notice = page.getByRole("region", { name: "Keys" }).getByText("Check the cluster");
  await hasTexts(rows, ["app/"]);
  cluster.signal("s1", "SIGSTOP");
  await open("app/");
  await notice.waitFor();
  await hasTexts(rows, []);
  cluster.signal("s1", "SIGCONT");
  await hasTexts(rows, ["port"]);
  await notice.waitFor({ state: "hidden" });
});

test("without a leader, the list says so, and an edit stays within reach", async (t) => {
  const cluster = await startCluster(t, { servers: 2 });
  // An election can interrupt a write.
  await eventually(() => put(cluster, "a", "1").then(() => true), "the write");
  const { page, rows, pending, field, button, seesState } = await openKeys(t, cluster, "key=a");
  await button("Edit").click();
  await field("Value").fill("mine");
  await page.getByRole("link", { name: "Cluster", exact: true }).click();
  await cluster.kill("s2");
  await pending.getByRole("link").click();
  assert.equal(await field("Value").inputValue(), "mine");
  await page.getByRole("region", { name: "Keys" }).getByText("Check the cluster").waitFor();
  await seesState("No leader");

  await cluster.start("s2");
  await hasTexts(rows, ["a"]);
  assert.equal(await field("Value").inputValue(), "mine");
});
