// The main path through the page in Firefox. All other tests use Chromium.

import assert from "node:assert/strict";
import test from "node:test";

import { Firefox } from "./firefox.js";
import { Cluster } from "./servers.js";

test("Firefox shows every view, and searches, edits and restores a key", async (t) => {
  const [cluster, firefox] = [new Cluster(), new Firefox()];
  t.after(() => Promise.all([firefox.stop(), cluster.stop()]));
  await Promise.all([cluster.start(), firefox.start()]);
  const url = `${cluster.url}v1/kv/app/greeting`;
  const stored = async () => (await fetch(url)).text();
  await firefox.goto(cluster.url);
  await firefox.sees("h1", "s1 leads term");

  await firefox.click("nav a", "Keys");
  await firefox.sees(".badge", "Live");
  await fetch(url, { method: "PUT", body: "שלום\r\n" });
  await firefox.sees(".changes .preview", "שלום");
  await firefox.click("input[placeholder]");
  await firefox.type("greet");
  await firefox.click(".key-list a", "app/greeting");
  await firefox.click("button", "Edit");
  await firefox.type("hi ");
  await firefox.click("button", "Save");
  await firefox.sees(".notice", "Saved.");
  assert.equal(await stored(), "hi שלום\r\n");
  await firefox.click("[aria-label='Restore revision 2']");
  await firefox.sees(".diff del mark", "hi ");
  await firefox.click("button", "Restore value");
  await firefox.sees(".notice", "Restored.");
  assert.equal(await stored(), "שלום\r\n");

  await firefox.click("nav a", "Usage");
  await firefox.sees(".usage th", "app/greeting");
  await firefox.click("nav a", "Clients");
  await firefox.sees(".clients-status", "per second");
  assert.deepEqual(firefox.problems, []);
});

test("Firefox saves what was pasted, also after a cut and an undo", async (t) => {
  const [cluster, firefox] = [new Cluster(), new Firefox()];
  t.after(() => Promise.all([firefox.stop(), cluster.stop()]));
  await Promise.all([cluster.start(), firefox.start()]);
  const [key, value] = ["C:\\x64\t\n", "a\r\nb\nc\r\n"];
  await firefox.goto(`${cluster.url}#/keys?action=new`);
  await firefox.click(".editor input.mono");
  await firefox.paste(key);
  await firefox.click("textarea");
  await firefox.paste(value);
  await firefox.paste("\r\x1b");
  for (const letter of "axzaxvv") await firefox.shortcut(letter);
  await firefox.click("button", "Create");
  await firefox.sees(".notice", "Saved.");
  const { entries } = await (await fetch(`${cluster.url}v1/kv`)).json();
  assert.deepEqual(entries.map((it) => it.key ?? String(Buffer.from(it.key_hex, "hex"))), [key]);
  const stored = await fetch(`${cluster.url}v1/kv/${encodeURIComponent(key)}`);
  assert.equal(await stored.text(), `${value}\r\x1b`.repeat(2));
  assert.deepEqual(firefox.problems, []);
});
