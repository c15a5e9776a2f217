// Browsing a million keys takes as few elements and bytes as browsing a hundred. Loading them
// takes longer than any other test, so the name of this file makes it start first.

import assert from "node:assert/strict";
import { connect } from "node:http2";
import test from "node:test";

import { eventually, startCluster } from "./harness.js";
import { hasTexts, openKeys, put } from "./keys-page.js";

const KEYS = 1_000_000;
const TRANSACTION_PUTS = 125;
const TRANSACTIONS_IN_FLIGHT = 16;
const PAGE_ROWS = 50;

const number = (value, digits) => String(value).padStart(digits, "0");

/** Half of the keys are in one folder, and the others in 500 folders of 1,000. */
function keyOf(index) {
  const folder = number(Math.floor(index / 1000), 3);
  return index < KEYS / 2 ? `f/${number(index, 6)}` : `n/${folder}/${number(index % 1000, 3)}`;
}

/** Uses gRPC, which costs a debug build half the CPU time of the gateway or `kvctl import`. */
async function load(cluster) {
  // Every field here is shorter than 128 bytes, so its length has one byte.
  const field = (tag, bytes) => String.fromCharCode((tag << 3) | 2, bytes.length) + bytes;
  const successPut = (index) => field(2, field(2, field(1, keyOf(index))));
  const session = connect(cluster.url);
  const headers = {
    ":method": "POST", ":path": "/etcdserverpb.KV/Txn", "content-type": "application/grpc",
  };
  let next = 0;
  const send = async () => {
    while (next < KEYS) {
      const puts = Array.from({ length: TRANSACTION_PUTS }, () => successPut(next++));
      const frame = Buffer.from(`\0\0\0\0\0${puts.join("")}`, "latin1");
      frame.writeUInt32BE(frame.length - 5, 1);
      await session.request(headers).end(frame).toArray();
    }
  };
  await Promise.all(Array.from({ length: TRANSACTIONS_IN_FLIGHT }, send));
  session.close();
}

function pageOf(nameOf) {
  return Array.from({ length: PAGE_ROWS }, (_, row) => nameOf(row));
}

/** A search takes many requests. The time limit applies to each of them, and not to their sum. */
async function searchAll(page, start) {
  const end = page.getByText("A search of this many keys does not follow changes.");
  const urls = new Set();
  page.on("response", (it) => it.url().includes("search=") && urls.add(it.url()));
  await start();
  while (!(await end.isVisible())) {
    const count = urls.size;
    await eventually(() => urls.size > count || end.isVisible(), "the search to advance");
  }
}

test("a million keys can be browsed", async (t) => {
  const cluster = await startCluster(t);
  await load(cluster);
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

  await field("Prefix").fill("");
  await searchAll(page, () => field("Search").fill("999/99"));
  await shows(pageOf((row) => `n/999/${990 + row}`).slice(0, 10));
  await field("Search").fill("");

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
