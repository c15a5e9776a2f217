// Restoring a version from the history.

import assert from "node:assert/strict";
import test from "node:test";

import { startCluster } from "./harness.js";
import {
  LONG_REQUEST_TIMEOUT, get, hasTexts, holdNextWrite, openKeys, put, valueOf,
} from "./keys-page.js";

/** Opens the key `a` after writing `values` to it, at the revisions 2, 3 and so on. */
async function openVersions(t, values) {
  const cluster = await startCluster(t, LONG_REQUEST_TIMEOUT);
  for (const value of values) await put(cluster, "a", value);
  const keys = await openKeys(t, cluster, "key=a");
  const diff = keys.page.getByRole("group", { name: "Difference" });
  return { cluster, diff, ...keys };
}

test("a restore shows the difference, and writes the exact bytes", async (t) => {
  const versions = [
    ["host\r\nport\r\n", ["host", "port"], ["host\\r", "port\\r"]],
    ["host\nport", ["host\\r", "port\\r\\n"], ["host", "port"]],
    ["host\nport\n", ["port"], ["port\\n"]],
    [Buffer.from([0, 255]), ["68 6f 73 74 0a 70 6f 72", "74 0a"], ["00 ff"]],
    ["", ["00 ff"], []],
  ];
  const { cluster, diff, button, sees } =
    await openVersions(t, [...versions.map(([value]) => value), "host\nport\n"]);
  for (const [index, [value, removed, added]] of versions.entries()) {
    await button(`Restore revision ${index + 2}`).click();
    await hasTexts(diff.locator("del"), removed);
    await hasTexts(diff.locator("ins"), added);
    assert.equal((await get(cluster, "a")).mod_revision, String(index + 7));
    await button("Restore value").click();
    await sees("Restored.");
    assert.deepEqual((await get(cluster, "a")).value, Buffer.from(value));
  }
});

test("the difference of large values has only the changes and their context", async (t) => {
  const lines = Array.from({ length: 1000 }, (_, index) => `line ${index}`);
  const long = (word) => `${"a ".repeat(200_000)}${word}${" z".repeat(200_000)}`;
  const old = [...lines, long("old")].join("\n");
  const changed = [...lines.toSpliced(500, 1).toSpliced(10, 0, "new"), long("changed")].join("\n");
  const { cluster, diff, button, sees } = await openVersions(t, [old, changed]);
  await button("Restore revision 2").click();
  await hasTexts(diff.locator("mark"), ["changed", "old"]);
  assert.equal(await diff.locator("del").first().textContent(), "new");
  assert.equal(await diff.locator("ins").first().textContent(), "line 500");
  assert.ok((await diff.textContent()).length < 1000);
  await button("Restore value").click();
  await sees("Restored.");
  assert.ok((await valueOf(cluster, "a")) === old);
});

test("a slow restore spares a change that the user has not seen", async (t) => {
  const { cluster, page, diff, value, field, button, sees } = await openVersions(t, ["1", "2"]);
  await button("Edit").click();
  await field("Value").fill("unsaved");
  assert.ok(await button("Restore revision 2").isDisabled());
  assert.equal(await button("Restore revision 3").count(), 0);
  await button("Cancel").click();

  await button("Restore revision 2").click();
  await (await holdNextWrite(page, () => button("Restore value").click())).refuse();
  await sees("Not restored: there is no leader.");
  const write = await holdNextWrite(page, () => button("Restore value").click());
  await put(cluster, "a", "theirs");
  await write.release();
  await sees("Not restored: the key has changed since revision 3.");
  await hasTexts(diff.locator("del, ins"), ["theirs", "1"]);
  assert.equal(await valueOf(cluster, "a"), "theirs");
  await button("Overwrite revision 4").click();
  await hasTexts(value, ["1"]);
});

test("a restore brings back a deleted key, and keeps the lease of a live one", async (t) => {
  const { cluster, value, button, sees } = await openVersions(t, ["1\n"]);
  await cluster.kvctl("del", "a");
  await sees("This key does not exist.");
  await button("Restore revision 2").click();
  await sees("The key is created again");
  await button("Restore value").click();
  await sees("Restored.");
  assert.equal(await valueOf(cluster, "a"), "1\n");

  await cluster.kvctl("set", "a", "leased", "--ttl", "1h");
  const { lease } = await get(cluster, "a");
  await hasTexts(value, ["leased"]);
  await button("Restore revision 2").click();
  await sees("The key keeps its TTL.");
  await button("Restore value").click();
  await sees("Restored.");
  const restored = await get(cluster, "a");
  assert.deepEqual([String(restored.value), restored.lease], ["1\n", lease]);
});
