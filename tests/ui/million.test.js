// Browsing a million keys takes as few elements and bytes as browsing a hundred.

import assert from "node:assert/strict";
import test from "node:test";

import { startCluster } from "./harness.js";
import { hasTexts, openKeys, put } from "./keys-page.js";

const KEYS = 1_000_000;
const PAGE_ROWS = 50;

const number = (value, digits) => String(value).padStart(digits, "0");

/** Half of the keys are in one folder, and the others in 500 folders of 1,000. */
function keyOf(index) {
  const folder = number(Math.floor(index / 1000), 3);
  return index < KEYS / 2 ? `f/${number(index, 6)}` : `n/${folder}/${number(index % 1000, 3)}`;
}

function pageOf(nameOf) {
  return Array.from({ length: PAGE_ROWS }, (_, row) => nameOf(row));
}

test("a million keys can be browsed", async (t) => {
  const cluster = await startCluster(t);
  const lines = Array.from({ length: KEYS }, (_, index) => `{"key":"${keyOf(index)}","value":""}`);
  await cluster.kvctl("import", "-", { input: lines.join("\n") });
  assert.equal((await (await fetch(`${cluster.url}v1/status`)).json()).keys, KEYS);

  const { page, rows, value, history, open, field, button } = await openKeys(t, cluster);
  const sizes = [];
  page.on("response", (response) => sizes.push(Number(response.headers()["content-length"] ?? 0)));
  const shows = async (names) => {
    await hasTexts(rows, names);
    assert.ok((await page.locator("*").count()) < 1000);
  };
  await shows(["f/", "n/"]);
  await open("f/");
  await shows(pageOf((row) => number(row, 6)));
  await button("Next").click();
  await shows(pageOf((row) => number(PAGE_ROWS + row, 6)));
  await put(cluster, "f/000050+", "");
  await shows(pageOf((row) => number(PAGE_ROWS + row, 6)).toSpliced(1, 0, "000050+").slice(0, -1));
  await button("Previous").click();
  await shows(pageOf((row) => number(row, 6)));
  await field("Prefix").fill("f/4999");
  await shows(pageOf((row) => number(499_900 + row, 6)));

  await field("Prefix").fill("n/");
  await shows(pageOf((row) => `${500 + row}/`));
  await button("Next").click();
  await shows(pageOf((row) => `${500 + PAGE_ROWS + row}/`));
  await field("Prefix").fill("n/999/999");
  await shows(["999"]);
  await open("999");
  await put(cluster, "n/999/999", "last");
  await hasTexts(value, ["last"]);
  await hasTexts(history.locator(".badge"), ["updated", "created"]);
  const largest = Math.max(...sizes);
  assert.ok(largest > 0 && largest < 20_000, `a response had ${largest} bytes`);
});
