// Every field stores or looks up exactly what was typed or pasted.

import assert from "node:assert/strict";
import test from "node:test";

import { ClusterView } from "./cluster-view.js";
import { openPage, startCluster, startDemo } from "./harness.js";
import { get, hasTexts, openKeys, put, putAll } from "./keys-page.js";

const CLIPBOARD = { permissions: ["clipboard-read", "clipboard-write"] };

const WINDOWS_PATH = "paths/C:\\tools\\x64\\bin";

const TEXTS = [
  WINDOWS_PATH, "\\\\host\\n\\", "%41+#?&=", " a  b\u00a0 ", "a\r\nb\r\n", "\ra\nb\r\n\r\r\n\n",
  "\n", "\ta\0b\x1b\x7f\x85", "␍␊␀\ufffd", "\ufeff🐊\r\n\u{1000a}",
];

/** Pastes through the browser's own clipboard, in place of the field's text. */
async function paste(field, text) {
  await field.press("Control+a");
  await field.page().evaluate((it) => navigator.clipboard.writeText(it), text);
  await field.press("Control+v");
}

function select(field, start, end = start) {
  return field.evaluate((it, range) => {
    it.focus();
    it.setSelectionRange(...range);
  }, [start, end]);
}

function latin1(text) {
  return Buffer.from(text, "latin1");
}

/** Opens the editor of a key with the value `before`, and checks what `change` makes of it. */
async function assertEdit(cluster, { page, field, button, sees }, before, change, after) {
  const key = crypto.randomUUID();
  await put(cluster, key, latin1(before));
  await page.goto(`${cluster.url}#/keys?key=${key}`);
  await hasTexts(page.locator(".key-title"), [key]);
  await button("Edit").click();
  await change(field("Value"));
  await button("Save").click();
  await sees("Saved.");
  assert.equal((await get(cluster, key)).value.toString("latin1"), after);
}

for (const [how, enter] of [["pasted", paste], ["typed", (field, text) => field.fill(text)]]) {
  test(`a ${how} key and value are saved as they are`, async (t) => {
    const cluster = await startCluster(t);
    const { field, button, sees } = await openKeys(t, cluster, "", CLIPBOARD);
    for (const text of TEXTS) {
      await button("New key").click();
      await enter(field("Key"), text);
      await enter(field("Value"), text);
      await button("Create").click();
      await sees("Saved.");
      assert.equal((await get(cluster, text))?.value.toString(), text);
    }
  });
}

test("a prefix and a search are looked up as they are, also after a reload", async (t) => {
  const cluster = await startCluster(t);
  await putAll(cluster, TEXTS.map((text, index) => [`<${text}>${index}`, ""]));
  const { page, rows, field } = await openKeys(t, cluster, "", CLIPBOARD);
  const parameter = (name) => new URLSearchParams(page.url().split("?")[1]).get(name);
  for (const name of ["Prefix", "Search"]) {
    for (const [index, text] of TEXTS.entries()) {
      await paste(field(name), `<${text}`);
      await field(name).press("Enter");
      assert.equal(parameter(name.toLowerCase()), `<${text}`);
      await page.reload();
      await field(name).press("End");
      await field(name).press(">");
      await field(name).press("Enter");
      assert.equal(parameter(name.toLowerCase()), `<${text}>`);
      await rows.filter({ hasText: new RegExp(`>${index}$`) }).waitFor();
    }
    await field(name).fill("");
  }
});

test("an edit leaves all other bytes alone, and what is typed is literal", async (t) => {
  const cluster = await startCluster(t);
  const keys = await openKeys(t, cluster, "", CLIPBOARD);
  const press = (caret, ...names) => async (field) => {
    await select(field, caret);
    for (const name of names) await field.press(name);
  };
  for (const [before, change, after] of [
    ["a\r\nb\r\n", press(2, "Delete", "c"), "a\r\nc\r\n"],
    ["a\r\nb", press(3, "Enter", "c"), "a\r\nb\r\nc"],
    ["a\r\nb\nc", press(3, "Enter", "x"), "a\r\nb\nx\nc"],
    ["\n\r\n\n\r\n", press(2, "Backspace"), "\n\n\r\n"],
    ["\n\r\n\n\r\n", press(2, "Delete"), "\n\r\n\r\n"],
    ["a\rb\n", press(0, "\\", "t"), "\\ta\rb\n"],
    ["\xfd\xfe\xff\0", press(1, "Delete", "\\", "n"), "\xfd\\n\xff\0"],
    ["a\r\nb\r\n", (field) => paste(field, "c\nd\n"), "c\nd\n"],
    ["a\nb\n", (field) => paste(field, "a\r\nb\r\n"), "a\r\nb\r\n"],
    ["", (field) => paste(field, "\x1b\r\n".repeat(100)), "\x1b\r\n".repeat(100)],
    ["\xff", (field) => paste(field, WINDOWS_PATH), WINDOWS_PATH],
  ]) {
    await assertEdit(cluster, keys, before, change, after);
  }
});

test("undo, redo, cut, copy and drop keep line endings and invalid bytes", async (t) => {
  const cluster = await startCluster(t);
  const keys = await openKeys(t, cluster, "", CLIPBOARD);
  const { page } = keys;
  const press = async (...names) => {
    for (const name of names) await page.keyboard.press(name);
  };
  const original = "a\r\n\xff\n\0\r";
  const check = (change, after) => assertEdit(cluster, keys, original, change, after);
  await check(() => press("End", ...Array(3).fill("Delete"), ...Array(3).fill("Control+z")),
    original);
  await check(() => press("Control+a", "Control+x", "Control+v", "Control+v"), original.repeat(2));
  await check(async (field) => {
    await paste(field, "b\n\r\n");
    await press("Control+z");
  }, original);
  await check(async (field) => {
    await paste(field, "b\r\r\n");
    await press("Control+z", "Control+Shift+z");
  }, "b\r\r\n");
  await check(async (field) => {
    await select(field, 0, 2);
    await press("Control+c");
    assert.equal(await page.evaluate(() => navigator.clipboard.readText()), "a\r\n");
  }, original);
  await check(async (field) => {
    const { x, y, width, height } = await field.boundingBox();
    const data = { items: [{ mimeType: "text/plain", data: "b\r\nc\n" }], dragOperationsMask: 1 };
    const session = await page.context().newCDPSession(page);
    for (const type of ["dragEnter", "dragOver", "drop"]) {
      const point = { x: x + width / 2, y: y + height - 20 };
      await session.send("Input.dispatchDragEvent", { type, data, ...point });
    }
    await page.waitForFunction(() => document.querySelector("textarea").value.includes("c"));
  }, `${original}b\r\nc\n`);
  await check(async (field) => {
    const { x, y, width, height } = await field.boundingBox();
    await select(field, 0, 2);
    await page.mouse.move(x + 13, y + 14);
    await page.mouse.down();
    await page.mouse.move(x + width / 2, y + height - 20, { steps: 5 });
    await page.mouse.up();
    await page.waitForFunction(() => document.querySelector("textarea").value.endsWith("a\n"));
  }, "\xff\n\0\ra\r\n");
});

test("a key that is not UTF-8 can be found and created, with or without escapes", async (t) => {
  const cluster = await startCluster(t);
  await put(cluster, latin1("\xff\\x41/a"), "");
  const { page, rows, open, field, button, sees } = await openKeys(t, cluster);
  await open("\\xff\\x41/");
  await button("New key").click();
  await field("Key").pressSequentially("\\x42");
  await button("Create").click();
  await sees("Saved.");
  assert.ok(await get(cluster, latin1("\xff\\x41/\\x42")));

  await button("New key").click();
  await field("Write the key with escapes").check();
  assert.equal(await field("Key").inputValue(), "\\xff\\\\x41/");
  await field("Key").fill("\\xfe\\x0");
  await button("Create").click();
  await sees("Invalid escape");
  await field("Key").fill("\\xfe\\x00");
  await button("Create").click();
  await sees("Saved.");
  assert.ok(await get(cluster, latin1("\xfe\0")));

  await field("Escapes").check();
  await field("Prefix").fill("\\xfe");
  await field("Prefix").press("Enter");
  await hasTexts(rows, ["\\xfe\\x00"]);
  await field("Escapes").uncheck();
  assert.equal(await field("Prefix").inputValue(), "\ufffd");
  assert.match(page.url(), /prefix=%FE$/);
});

test("the demo's form sends what was pasted", async (t) => {
  const demo = await startDemo(t);
  const page = await openPage(t, demo.url, CLIPBOARD);
  const view = new ClusterView(page);
  await view.healthy();
  await view.open(view.client);
  await paste(page.getByLabel("Key", { exact: true }), "a\tb\n");
  await paste(page.getByLabel("Value", { exact: true }), "c\r\nd\n");
  const [request] = await Promise.all([
    page.waitForRequest("**/demo/request"),
    view.button("Write").click(),
  ]);
  const { key, value } = request.postDataJSON();
  assert.deepEqual([key, value], ["a\tb\n", "c\r\nd\n"]);
});
