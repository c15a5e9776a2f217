// An edit is saved, or the user is told: with a slow server, a refusing one, and a user who leaves.

import assert from "node:assert/strict";
import test from "node:test";

import { eventually, nextDialog, startCluster } from "./harness.js";
import {
  WRITES, callGateway, get, hasTexts, holdNextWrite, loseNextResponse, openKeys, put, putAll,
  valueOf,
} from "./keys-page.js";

/** Opens the key `a` for editing, and types `text`. */
async function beginEdit(t, text) {
  const cluster = await startCluster(t);
  await putAll(cluster, [["a", "old"], ["b", "other"], ["dir/c", ""]]);
  const keys = await openKeys(t, cluster, "key=a");
  await keys.button("Edit").click();
  await keys.field("Value").fill(text);
  return { cluster, ...keys };
}

/** Creates the key `a`, and loses the response. */
async function createWithoutResponse(t) {
  const cluster = await startCluster(t);
  const keys = await openKeys(t, cluster, "action=new");
  await keys.field("Key").fill("a");
  await keys.field("Value").fill("one");
  await loseNextResponse(keys.page);
  await keys.button("Create").click();
  await keys.sees("The outcome is unknown");
  return { cluster, ...keys };
}

test("the outcome of a slow save reaches a user who has left, with a way back", async (t) => {
  const { cluster, page, value, pending, open, field, button, sees } = await beginEdit(t, "mine");
  const back = pending.getByRole("link", { name: "Back to the edit" });
  const refused = await holdNextWrite(page, () => button("Save").click());
  await open("b");
  await hasTexts(value, ["other"]);
  await pending.getByText("Saving…").waitFor();
  await refused.refuse();
  await pending.getByText("Not saved: there is no leader.").waitFor();
  await back.click();
  await hasTexts(pending, []);
  await sees("Not saved: there is no leader.");
  assert.equal(await field("Value").inputValue(), "mine");

  const overtaken = await holdNextWrite(page, () => button("Save").click());
  await page.getByRole("link", { name: "Cluster", exact: true }).click();
  await put(cluster, "a", "theirs");
  await overtaken.release();
  await pending.getByText("Not saved: the key has changed").waitFor();
  await back.click();

  const accepted = await holdNextWrite(page, () => button("Overwrite revision 3").click());
  await open("b");
  await hasTexts(value, ["other"]);
  await accepted.release();
  await pending.getByText("Saved.", { exact: true }).waitFor();
  assert.equal(await valueOf(cluster, "a"), "mine");
  await open("a");
  await hasTexts(pending, []);
});

test("what is typed during a slow save stays, and can be saved", async (t) => {
  const { cluster, page, value, field, button, sees } = await beginEdit(t, "one");
  const typeWhileSaving = async (text, outcome) => {
    const write = await holdNextWrite(page, () => page.keyboard.press("Control+Enter"));
    await page.keyboard.type(text);
    await write[outcome]();
    await sees(outcome === "refuse" ? "Not saved" : "What you have typed since is not saved yet.");
  };
  await typeWhileSaving(" two", "refuse");
  await typeWhileSaving(" three", "release");
  assert.equal(await valueOf(cluster, "a"), "one two");
  await page.keyboard.type(" four");
  await button("Save").click();
  await hasTexts(value, ["one two three four"]);

  await button("New key").click();
  await field("Key").fill("new");
  await field("TTL").fill("1h");
  await field("Value").fill("1");
  await typeWhileSaving("2", "release");
  const { lease } = await get(cluster, "new");
  await button("Save").click();
  await hasTexts(value, ["12"]);
  assert.ok(lease);
  assert.equal((await get(cluster, "new")).lease, lease);
});

test("cancelling a slow write says that it was already sent", async (t) => {
  const { cluster, page, value, field, button, sees } = await beginEdit(t, "mine");
  const cancelWhileSending = async (label, outcome) => {
    const write = await holdNextWrite(page, () => button(label).click());
    await button("Cancel").click();
    await sees("The write was already sent, so it cannot be cancelled.");
    await write[outcome]();
  };
  await cancelWhileSending("Save", "refuse");
  await sees("Not saved: there is no leader.");
  assert.equal(await field("Value").inputValue(), "mine");
  await cancelWhileSending("Save", "release");
  await sees("Saved. The write was already sent");
  await hasTexts(value, ["mine"]);

  await button("Delete").click();
  await cancelWhileSending("Delete key", "release");
  await sees("Deleted. The write was already sent");
  assert.equal(await get(cluster, "a"), null);
});

test("a new key in another folder begins with an empty form, and the first is kept", async (t) => {
  const { page, pending, open, field, button } = await beginEdit(t, "old");
  const form = () => Promise.all(["Key", "Value", "TTL"].map((name) => field(name).inputValue()));
  await button("New key").click();
  await field("Key").fill("first");
  await field("Value").fill("text");
  await field("TTL").fill("1h");
  await open("dir/");
  await hasTexts(pending.locator(".name"), ["first"]);
  await button("New key").click();
  assert.deepEqual(await form(), ["dir/", "", ""]);

  await pending.getByRole("link").click();
  await hasTexts(pending, []);
  assert.deepEqual(await form(), ["first", "text", "1h"]);
  await button("Cancel").click();
  await page.getByRole("region", { name: "New key" }).waitFor({ state: "detached" });
  await button("New key").click();
  assert.deepEqual(await form(), ["", "", ""]);
});

test("a reload warns about an unsaved edit and a write in flight, and only then", async (t) => {
  const { page, value, open, field, button, sees } = await beginEdit(t, "mine");
  const declineReload = async () => {
    const reload = () => page.evaluate(() => void setTimeout(() => location.reload()));
    const dialog = await nextDialog(page, reload);
    assert.equal(dialog.type(), "beforeunload");
    await dialog.dismiss();
  };
  await open("b");
  await hasTexts(value, ["other"]);
  await declineReload();
  await open("a");
  assert.equal(await field("Value").inputValue(), "mine");
  const write = await holdNextWrite(page, () => button("Save").click());
  await declineReload();
  await write.release();
  await sees("Saved.");

  // A dialog that no test expects fails the test.
  await button("Edit").click();
  await page.reload();
  await hasTexts(value, ["mine"]);
});

test("the notice of a write goes away with the next action or change", async (t) => {
  const { cluster, page, value, history, button, sees } = await beginEdit(t, "mine");
  const isGone = (text) => eventually(async () => (await page.getByText(text).count()) === 0, text);
  await button("Save").click();
  await sees("Saved.");
  await history.first().locator("summary").click();
  await isGone("Saved.");

  await button("Delete").click();
  await button("Delete key").click();
  await sees("Deleted.");
  await put(cluster, "a", "again");
  await hasTexts(value, ["again"]);
  await isGone("Deleted.");
});

test("a conflict offers only the write that can succeed", async (t) => {
  const { cluster, page, value, button, sees } = await beginEdit(t, "mine");
  const overwrites = async (label, revision, expected) => {
    await put(cluster, "a", "theirs");
    await button(label).click();
    await sees("the key has changed");
    assert.equal(await button(label).count(), 0);
    await page.keyboard.press("Tab");
    assert.equal(await page.locator(".editor :focus").count(), 1);
    await button(`Overwrite revision ${revision}`).click();
    await hasTexts(value, [expected]);
  };
  await overwrites("Save", 3, "mine");
  await button("Restore revision 2").click();
  await overwrites("Restore value", 5, "old");

  await button("Delete").click();
  await cluster.kvctl("del", "a");
  await button("Delete key").click();
  await sees("It is deleted now.");
  await hasTexts(page.locator(".editor button:visible"), ["Cancel"]);
});

test("a key whose lease has ended during an edit can get a TTL again", async (t) => {
  const cluster = await startCluster(t);
  await cluster.kvctl("set", "a", "old", "--ttl", "1h");
  const { page, field, button, sees } = await openKeys(t, cluster, "key=a");
  const saveAfterExpiry = async () => {
    await button("Edit").click();
    await field("Value").fill("mine");
    assert.ok(await field("TTL").isHidden());
    await callGateway(cluster, "lease/revoke", { ID: (await get(cluster, "a")).lease });
    await button("Save").click();
    await sees("It never expires unless you enter a TTL.");
    await page.locator(".facts").waitFor({ state: "hidden" });
  };
  await saveAfterExpiry();
  await field("TTL").fill("2h");
  await button("Create again").click();
  await sees(/ of 2h/);

  await saveAfterExpiry();
  await button("Create again").click();
  await hasTexts(page.locator(".facts dd:visible").last(), ["none"]);
  assert.equal((await get(cluster, "a")).lease, undefined);
});

test("a new key can overwrite what its earlier attempt may have saved", async (t) => {
  const { cluster, page, value, field, button } = await createWithoutResponse(t);
  await field("Value").fill("one two");
  await button("Create").click();
  await hasTexts(page.locator(".editor pre"), ["one"]);
  await button("Overwrite revision 2").click();
  await hasTexts(value, ["one two"]);
  assert.equal(await valueOf(cluster, "a"), "one two");
});

test("renaming a new key with an unknown outcome names the earlier key", async (t) => {
  const { cluster, page, field, button, sees } = await createWithoutResponse(t);
  const warning = "An earlier attempt may have created “a”.";
  await put(cluster, "taken", "theirs");
  await field("Key").fill("b");
  await sees(warning);
  assert.equal(await page.getByText("It is safe to try again").count(), 0);

  // The offer to overwrite belongs to the earlier key alone.
  await field("Key").fill("a");
  await button("Create").click();
  await button("Overwrite revision 2").waitFor();
  await field("Key").fill("taken");
  await button("Create").click();
  await sees(`Not saved: the key already exists. ${warning}`);
  assert.equal(await page.getByRole("button", { name: "Overwrite" }).count(), 0);

  await field("Key").fill("b");
  await button("Create").click();
  await sees(`Saved. ${warning}`);
});

test("the warning that a cancelled write was applied stays until it is dismissed", async (t) => {
  const { page, value, pending, open, field, button } = await beginEdit(t, "mine");
  const warning = pending.getByText("could not be cancelled");
  const write = await holdNextWrite(page, () => button("Save").click());
  await button("Cancel").click();
  await open("b");
  await hasTexts(value, ["other"]);
  await button("Edit").click();
  await write.release();
  await warning.waitFor();
  await page.keyboard.type("more ");
  await field("Value").click();
  assert.ok(await warning.isVisible());
  await button("Dismiss").click();
  await hasTexts(pending, []);
  assert.equal(await field("Value").inputValue(), "more other");
});

test("a late response to Create does not hide a later edit of the same key", async (t) => {
  const cluster = await startCluster(t);
  const { page, pending, open, field, button } = await openKeys(t, cluster, "action=new");
  const { promise: isDue, resolve: respond } = Promise.withResolvers();
  await page.route(WRITES, async (route) => {
    const response = await route.fetch({ timeout: 0 });
    await isDue;
    await route.fulfill({ response });
  }, { times: 1 });
  await field("Key").fill("a");
  await button("Create").click();
  await open("a");
  await button("Edit").click();
  await field("Value").fill("second");
  await page.getByRole("link", { name: "Cluster", exact: true }).click();
  respond();
  await pending.getByText("Saved.", { exact: true }).waitFor();
  await page.goBack();
  assert.equal(await field("Value").inputValue(), "second");
});
