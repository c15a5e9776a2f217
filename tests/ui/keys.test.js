// Browsing and editing in the Keys view.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import test from "node:test";

import { eventually, startCluster } from "./harness.js";
import {
  WRITES, callGateway, get, hasTexts, loseNextResponse, openKeys, put, putAll,
} from "./keys-page.js";

const MARKUP = "<img src=x onerror=alert(1)>";

test("markup in keys and values stays text", async (t) => {
  const cluster = await startCluster(t);
  const { page, rows, value, history, changes, open, field, button, sees, seesState } =
    await openKeys(t, cluster);
  const assertIsText = async () => assert.equal(await page.locator("main img").count(), 0);
  await seesState("Live");
  await putAll(cluster, [[MARKUP, MARKUP], [`${MARKUP}/${MARKUP}`, MARKUP]]);
  await hasTexts(rows, [MARKUP, `${MARKUP}/`]);
  await hasTexts(changes.locator(".preview"), [MARKUP, MARKUP]);

  await open(`${MARKUP}/`);
  await hasTexts(rows, [MARKUP]);
  await hasTexts(page.locator(".crumbs a"), ["All keys", `${MARKUP}/`]);
  await open(MARKUP);
  await hasTexts(page.locator(".key-title"), [`${MARKUP}/${MARKUP}`]);
  await hasTexts(value, [MARKUP]);
  await history.click();
  await hasTexts(history.locator(".preview, pre"), [MARKUP, MARKUP]);
  await assertIsText();

  await button("Edit").click();
  assert.equal(await field("Value").inputValue(), MARKUP);
  await put(cluster, `${MARKUP}/${MARKUP}`, `</textarea>${MARKUP}`);
  await button("Save").click();
  await sees("Not saved");
  await hasTexts(page.locator(".editor pre"), [`</textarea>${MARKUP}`]);
  await assertIsText();
});

test("every key is reachable, and those that look alike can be told apart", async (t) => {
  const cluster = await startCluster(t);
  const keys = [
    ["\0\n", "\\x00\\n"], [" a ", " a "], ["#?&+=%41", "#?&+=%41"], [".", "."],
    ["..", ".."], ["\\xff", "\\xff"], ["a\u202eb", "a<U+202E>b"],
    ["e\u0301", "e\u0301"], ["\u00e9", "\u00e9"], ["\ufeffa", "<U+FEFF>a"],
    [Buffer.from([0xff]), "\\xff"],
  ];
  await putAll(cluster, [...keys.map(([key], index) => [key, `v${index}`]), ["/a/../b", "deep"]]);
  const { page, rows, value, open, field, button, sees } = await openKeys(t, cluster);
  const names = keys.map(([, name]) => name);
  const keyRows = page.locator('.key-list [data-kind="key"]');
  await hasTexts(rows, names.toSpliced(5, 0, "/"));
  await hasTexts(rows.locator(".control"), ["\\x00\\n", "<U+202E>", "<U+FEFF>", "\\xff"]);
  const exactNames = { 1: "\\x20a\\x20", 7: "e\\xcc\\x81" };
  for (const index of names.keys()) {
    await keyRows.nth(index).click();
    await hasTexts(value, [`v${index}`]);
    if (exactNames[index]) await hasTexts(page.locator(".facts .mono"), [exactNames[index]]);
  }

  for (const index of [4, 10]) {
    const [key, name] = keys[index];
    await keyRows.nth(index).click();
    await hasTexts(page.locator(".key-title"), [name]);
    await button("Edit").click();
    await field("Value").fill("edited");
    await button("Save").click();
    await sees("Saved.");
    assert.equal(String((await get(cluster, key)).value), "edited");
  }

  for (const name of ["/", "a/", "../", "b"]) await open(name);
  await page.reload();
  await hasTexts(value, ["deep"]);
});

test("a conflict shows the other value, and keeps the draft", async (t) => {
  const cluster = await startCluster(t);
  await putAll(cluster, [["a", "first"], ["b", ""]]);
  const { page, value, history, open, field, button, sees } = await openKeys(t, cluster, "key=a");
  await button("Edit").click();
  await field("Value").fill("mine");
  await put(cluster, "a", "theirs");
  // Neither a live update nor a visit to another key may move the revision that the edit began at.
  await hasTexts(history.locator(".preview"), ["theirs", "first"]);
  await open("b");
  await hasTexts(value, [""]);
  await open("a");
  await button("Save").click();
  await sees("the key has changed since revision 2");
  await hasTexts(page.locator(".editor pre"), ["theirs"]);
  assert.equal(await field("Value").inputValue(), "mine");
  assert.equal(String((await get(cluster, "a")).value), "theirs");

  await button("Overwrite revision 3").click();
  await hasTexts(value, ["mine"]);

  await button("New key").click();
  await field("Key").fill("a");
  await button("Create").click();
  await sees("the key already exists");
  assert.equal(String((await get(cluster, "a")).value), "mine");
});

test("turning escapes on or off keeps the bytes", async (t) => {
  const cluster = await startCluster(t);
  await put(cluster, "a", "");
  const { page, field, button, sees } = await openKeys(t, cluster, "key=a");
  const escapes = page.getByLabel("Use escapes");
  const savesAs = async (bytes) => {
    await button("Save").click();
    await sees("Saved.");
    assert.deepEqual((await get(cluster, "a")).value, Buffer.from(bytes, "latin1"));
  };
  await button("Edit").click();
  await field("Value").fill("C:\\temp\\new");
  await escapes.check();
  await sees("Each backslash was doubled");
  await escapes.uncheck();
  assert.equal(await field("Value").inputValue(), "C:\\temp\\new");
  await savesAs("C:\\temp\\new");

  await button("Edit").click();
  await escapes.check();
  await field("Value").fill(`${await field("Value").inputValue()}\\xff`);
  await savesAs("C:\\temp\\new\xff");
});

test("an edit keeps the TTL, line endings and binary bytes", async (t) => {
  const cluster = await startCluster(t);
  const originals = { crlf: "a\r\nb\r\n", mixed: "\\\r\n\n\r", binary: Buffer.from([0, 255, 92]) };
  await putAll(cluster, Object.entries(originals));
  const { page, open, field, button, sees } = await openKeys(t, cluster);
  await button("New key").click();
  await field("Key").fill("leased");
  await field("TTL").fill("soon");
  await button("Create").click();
  await sees("Invalid TTL");
  await field("TTL").fill("1h");
  await button("Create").click();
  await sees(/\d+m.* of 1h/);

  for (const key of ["leased", ...Object.keys(originals)]) {
    const before = await get(cluster, key);
    await open(key);
    await hasTexts(page.locator(".key-title"), [key]);
    await button("Edit").click();
    await page.keyboard.type("x");
    await page.keyboard.press("Control+Enter");
    await sees("Saved.");
    const after = await get(cluster, key);
    assert.deepEqual(after.value, Buffer.concat([Buffer.from("x"), before.value]));
    assert.equal(after.lease, before.lease);
    assert.equal(after.lease !== undefined, key === "leased");
  }
});

test("a write without a response is reported as unknown, and is applied once", async (t) => {
  const cluster = await startCluster(t);
  await put(cluster, "a", "1");
  const { page, value, field, button, sees } = await openKeys(t, cluster, "key=a");
  await loseNextResponse(page);
  await button("Edit").click();
  await field("Value").fill("2");
  await button("Save").click();
  await sees("The outcome is unknown");

  // A retry that is refused says nothing about the first attempt.
  const respondOnce = (status, json) =>
    page.route(WRITES, (route) => route.fulfill({ status, json }), { times: 1 });
  const noLeader = { error: { kind: "no_leader", message: "no leader" } };
  await respondOnce(503, noLeader);
  await button("Save").click();
  await sees("The retry failed: no leader. The outcome is unknown");
  await button("Save").click();
  await sees("The key already has your value");
  assert.equal((await get(cluster, "a")).version, "2");

  await button("Cancel").click();
  await hasTexts(value, ["2"]);
  await button("Delete").click();
  for (const [status, json, text] of [
    [503, noLeader, "Not deleted: no leader."],
    [502, { error: "bad gateway" }, /^The outcome is unknown/],
    [503, noLeader, "The retry failed: no leader. The outcome is unknown"],
  ]) {
    await respondOnce(status, json);
    await button("Delete key").click();
    await sees(text);
  }
});

test("a delete needs confirmation, and spares a key that has changed", async (t) => {
  const cluster = await startCluster(t);
  await put(cluster, "a", "1");
  const { page, rows, value, button, sees } = await openKeys(t, cluster, "key=a");
  await button("Delete").click();
  await page.keyboard.press("Enter");
  await page.getByRole("alertdialog").waitFor({ state: "detached" });
  assert.ok(await get(cluster, "a"));

  await button("Delete").click();
  await put(cluster, "a", "2");
  await hasTexts(value, ["2"]);
  await button("Delete key").click();
  await sees("Not deleted");
  assert.ok(await get(cluster, "a"));

  await button("Delete revision 3").click();
  await sees("This key does not exist.");
  await hasTexts(rows, []);
  assert.equal(await get(cluster, "a"), null);
});

test("values are shown as JSON or hex, and large ones only in part", async (t) => {
  const cluster = await startCluster(t);
  await putAll(cluster, [
    ["json", '{"id":12345678901234567890,"a":[],"s":"{,\\"}"}'],
    ["binary", Buffer.from([0x41, 0xff])],
    ["large", "x".repeat(1 << 20)],
  ]);
  const { page, value, open, button, sees } = await openKeys(t, cluster, "key=json");
  await button("JSON").click();
  await hasTexts(value, ['{\n  "id": 12345678901234567890,\n  "a": [],\n  "s": "{,\\"}"\n}']);
  await open("binary");
  await sees(/0000 +41 ff +A\./);
  await open("large");
  await sees("Only the beginning is shown");
  assert.ok((await value.textContent()).length < 50_000);
  const [download] = await Promise.all([page.waitForEvent("download"), button("Download").click()]);
  assert.equal(await readFile(await download.path(), "utf8"), "x".repeat(1 << 20));
});

test("the history is paged from the newest change, and says what is compacted", async (t) => {
  const cluster = await startCluster(t);
  const writeVersions = async (first, last) => {
    for (let version = first; version <= last; version += 1) await put(cluster, "a", `v${version}`);
  };
  const page = (newest, length = 10) => Array.from({ length }, (_, age) => `v${newest - age}`);
  await writeVersions(1, 130);
  const { history, button, sees } = await openKeys(t, cluster, "key=a");
  const values = history.locator(".preview");
  await hasTexts(values, page(130));
  await button("Older").click();
  await hasTexts(values, page(120));
  await button("Newest").click();
  await hasTexts(values, page(130));

  await cluster.kvctl("del", "a");
  await writeVersions(131, 131);
  await hasTexts(values, ["v131", "", ...page(130, 8)]);
  const kinds = await history.locator(".badge").allTextContents();
  assert.deepEqual(kinds.slice(0, 3), ["created", "deleted", "updated"]);

  // Version N was written at revision N + 1.
  await callGateway(cluster, "kv/compaction", { revision: 120 });
  await button("Older").click();
  await sees("Changes before revision 120 are compacted.");
  await hasTexts(values, page(122, 4));
});

test("the keyboard reaches a key on a narrow screen", async (t) => {
  const cluster = await startCluster(t);
  await putAll(cluster, [["app/a", "1"], [`app/${"b".repeat(200)}`, "2"], ["other", "3"]]);
  const viewport = { width: 360, height: 640 };
  const { page, rows, value } = await openKeys(t, cluster, "", { viewport });
  const overflows = () => page.evaluate(() => document.documentElement.scrollWidth > innerWidth);
  await hasTexts(rows, ["app/", "other"]);
  await page.keyboard.type("/app/");
  await hasTexts(rows, ["a", "b".repeat(200)]);
  assert.equal(await overflows(), false);
  for (const key of ["ArrowDown", "ArrowDown", "Enter"]) await page.keyboard.press(key);
  await hasTexts(value, ["2"]);
  assert.equal(await overflows(), false);
  await page.keyboard.press("Escape");
  await eventually(async () => (await page.locator(":focus .name").count()) === 1);
});
