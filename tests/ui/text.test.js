// Valid UTF-8 is shown as it is, and only control characters are marked.

import assert from "node:assert/strict";
import test from "node:test";

import { startCluster } from "./harness.js";
import { hasTexts, openKeys, put, putAll, valueOf } from "./keys-page.js";

const HEBREW = "\u200fשלום, עולם!";

const TEXTS = [
  "C:\\temp\\new", "cafe\u0301", "می\u200cخواهم", HEBREW, "設定\u3000ファイル", "👩\u200d💻 ❤\ufe0f",
];

test("text in any script is the same in the list, the previews and the editor", async (t) => {
  const cluster = await startCluster(t);
  const { page, rows, value, history, changes, field, button, seesState } =
    await openKeys(t, cluster);
  await seesState("Live");
  await putAll(cluster, TEXTS.map((text) => [text, text]));
  await hasTexts(rows, TEXTS);
  await hasTexts(changes.locator(".preview"), TEXTS.toReversed());
  for (const [index, text] of TEXTS.entries()) {
    await rows.nth(index).click();
    await hasTexts(value, [text]);
    await hasTexts(history.locator(".preview"), [text]);
    await button("Edit").click();
    assert.equal(await field("Value").inputValue(), text);
    assert.equal(await page.locator(".control").count(), 0);
  }
  const direction = (locator) => locator.evaluate((it) => getComputedStyle(it).direction);
  const hebrew = changes.filter({ hasText: "שלום" });
  assert.equal(await direction(hebrew.locator(".preview bdi")), "rtl");
  assert.equal(await direction(hebrew.locator(".name bdi")), "rtl");
  assert.equal(await direction(hebrew), "ltr");

  await button("New key").click();
  await field("Key").fill("D:\\temp\\new\\x21");
  await field("Value").fill("\\n");
  await button("Create").click();
  await hasTexts(value, ["\\n"]);
  assert.equal(await valueOf(cluster, "D:\\temp\\new\\x21"), "\\n");
});

test("control characters are marked, and a preview ends between characters", async (t) => {
  const cluster = await startCluster(t);
  await put(cluster, "a", `x${"語".repeat(200)}`);
  await put(cluster, "a", "\x1b[1mbold\tand\r\n\u202eback");
  const { value, history } = await openKeys(t, cluster, "key=a");
  await hasTexts(value, ["\\x1b[1mbold\tand\r\n<U+202E>back"]);
  await hasTexts(value.locator(".control"), ["\\x1b", "<U+202E>"]);
  await hasTexts(history.locator(".control"), ["\\x1b", "\\t", "\\r\\n<U+202E>"]);
  assert.match(await history.last().locator(".preview").textContent(), /^x語+…$/);
});
