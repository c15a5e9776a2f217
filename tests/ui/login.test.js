// The login, and what a restricted user can see and do.

import assert from "node:assert/strict";
import test from "node:test";

import { nextDialog, startCluster } from "./harness.js";
import { hasTexts, openKeys, putAll } from "./keys-page.js";

const PASSWORD = "correct-horse";
const AS_ROOT = ["--user", `root:${PASSWORD}`];

/** Starts a cluster with auth enabled, in which `ana` has these permissions. */
async function startWithAuth(t, permissions) {
  const cluster = await startCluster(t);
  await putAll(cluster, [
    ["app/port", "8080"], ["motd", "hello"], ["r1", "1"], ["r2/a", "2"],
    ["r3-secret", "secret"], ["apple-secret", "secret"], ["secret/key", "secret"],
  ]);
  const input = `${PASSWORD}\n`;
  await Promise.all(["root", "ana"].map((name) => cluster.kvctl("user", "add", name, { input })));
  const commands = [
    "role add root", "user grant-role root root", "role add team", "user grant-role ana team",
    ...permissions.map((permission) => `role grant-permission team ${permission}`), "auth enable",
  ];
  for (const command of commands) await cluster.kvctl(...command.split(" "));
  return cluster;
}

async function logIn({ field, button }, name, password = PASSWORD) {
  await field("User name").fill(name);
  await field("Password").fill(password);
  await button("Log in").click();
}

test("a read-only user can neither edit nor see other keys", async (t) => {
  const permissions = ["read --prefix app/", "read motd", "read --range r1 r3"];
  const cluster = await startWithAuth(t, permissions);
  const keys = await openKeys(t, cluster);
  const { page, rows, value, changes, open, sees, seesState } = keys;
  const bodies = [];
  page.on("requestfinished", (request) => {
    if (!/\/v[13]\//.test(request.url())) return;
    bodies.push(request.response().then((it) => it.text()).catch(() => ""));
  });
  const assertSeesNoMore = async () => {
    assert.equal(await page.getByRole("button", { name: /Edit|Delete|New key/ }).count(), 0);
    assert.doesNotMatch(await page.content(), /secret/);
  };
  await logIn(keys, "ana", "wrong");
  await sees("The user name or the password is wrong.");
  await logIn(keys, "ana");
  await hasTexts(rows, ["app/", "motd", "r1 … r3"]);
  await open("motd");
  await hasTexts(value, ["hello"]);
  await assertSeesNoMore();
  await open("r1 … r3");
  await hasTexts(rows, ["r1", "r2/"]);
  await page.getByRole("link", { name: "All keys" }).click();
  await keys.field("Search").fill("r");
  await hasTexts(rows, ["app/port", "r1", "r2/a"]);
  await keys.field("Search").fill("secret");
  await sees("No keys that you can read match.");
  await keys.field("Search").fill("");
  await open("app/");
  await open("port");
  await seesState("Live");
  await cluster.kvctl(...AS_ROOT, "set", "secret/new", "secret");
  await cluster.kvctl(...AS_ROOT, "set", "app/port", "8081");
  await hasTexts(value, ["8081"]);
  await hasTexts(changes.getByRole("link"), ["app/port"]);
  await assertSeesNoMore();

  const clusterRead = page.waitForResponse(/v1\/cluster$/);
  await page.getByRole("link", { name: "Cluster" }).click();
  await (await clusterRead).finished();
  await assertSeesNoMore();
  const received = (await Promise.all(bodies)).join("\n");
  assert.match(received, /8081/);
  assert.doesNotMatch(received, /secret/);

  await page.goto(`${cluster.url}#/keys?prefix=secret/&key=secret/key`);
  await sees("You do not have permission to read any keys with this prefix.");
  await sees("You do not have permission to read this key.");

  const stored = await page.evaluate(() => [sessionStorage, localStorage].flatMap(Object.values));
  assert.equal(stored.length, 1);
  assert.ok(!stored[0].includes(PASSWORD));
  const headers = { Authorization: `Bearer ${stored[0]}` };
  const statusOf = async (method, key) =>
    (await fetch(`${cluster.url}v1/kv/${key}`, { method, headers })).status;
  assert.equal(await statusOf("GET", "app/port"), 200);
  assert.equal(await statusOf("PUT", "app/port"), 403);
  assert.equal(await statusOf("GET", "secret/key"), 403);

  await page.goto(`${cluster.url}#/keys?key=motd`);
  await seesState("Live");
  await cluster.kvctl(...AS_ROOT, "role", "revoke-permission", "team", "motd");
  await hasTexts(rows, ["app/", "r1 … r3"]);
  assert.doesNotMatch(await page.content(), /hello/);
});

test("the search of a reader of one prefix is live, whichever key is selected", async (t) => {
  const cluster = await startWithAuth(t, ["read --prefix app/"]);
  const keys = await openKeys(t, cluster, "search=port&key=app/port");
  const { page, rows, changes, button, seesState } = keys;
  await logIn(keys, "ana");
  await seesState("Live");
  await hasTexts(rows, ["app/port"]);
  await cluster.kvctl(...AS_ROOT, "set", "app/export", "1");
  await hasTexts(changes.getByRole("link"), ["app/export"]);
  await hasTexts(rows, ["app/export", "app/port"]);

  await button("Close").click();
  await page.locator(".key-title").waitFor({ state: "detached" });
  await cluster.kvctl(...AS_ROOT, "del", "app/port");
  await hasTexts(rows, ["app/export"]);
  await seesState("Live");
});

test("a search that no single watch covers is polled, and does not say Live", async (t) => {
  const cluster = await startWithAuth(t, ["read --prefix app/", "read --range r1 r3"]);
  const keys = await openKeys(t, cluster, "search=r&key=app/port");
  const { rows, seesState } = keys;
  await logIn(keys, "ana");
  await hasTexts(rows, ["app/port", "r1", "r2/a"]);
  await seesState("Refreshing periodically");
  await cluster.kvctl(...AS_ROOT, "del", "r1");
  await hasTexts(rows, ["app/port", "r2/a"]);
});

test("a live view follows permissions for keys that it does not watch", async (t) => {
  const cluster = await startWithAuth(t, ["read --prefix app/"]);
  const keys = await openKeys(t, cluster, "key=app/port");
  const { rows, seesState } = keys;
  await logIn(keys, "ana");
  await seesState("Live");
  await cluster.kvctl(...AS_ROOT, "role", "grant-permission", "team", "read", "motd");
  await hasTexts(rows, ["app/", "motd"]);
  await cluster.kvctl(...AS_ROOT, "role", "revoke-permission", "team", "motd");
  await hasTexts(rows, ["app/"]);
});

test("a restricted user is offered only the views that work", async (t) => {
  const cluster = await startWithAuth(t, ["read --prefix app/", "read motd"]);
  const keys = await openKeys(t, cluster);
  const { page, sees } = keys;
  const views = page.getByRole("navigation", { name: "Views" }).getByRole("link");
  await logIn(keys, "ana");
  await hasTexts(views, ["Cluster", "Keys", "Usage"]);
  await views.last().click();
  await sees("Choose one of yours");
  await page.getByRole("link", { name: "app/" }).click();
  await page.getByRole("rowheader", { name: "app/port" }).waitFor();
  await page.goto(`${cluster.url}#/clients`);
  await sees("This view needs the role root.");

  await cluster.kvctl(...AS_ROOT, "role", "revoke-permission", "team", "--prefix", "app/");
  await page.reload();
  await hasTexts(views, ["Cluster", "Keys"]);
});

test("an ended login keeps an unsaved edit, but only for the same user", async (t) => {
  const cluster = await startWithAuth(t, ["readwrite --prefix app/"]);
  const keys = await openKeys(t, cluster, "prefix=app/&key=app/port");
  const { page, value, field, button, sees } = keys;
  const endLogin = async () => {
    await cluster.kvctl(...AS_ROOT, "user", "passwd", "ana", { input: `${PASSWORD}\n` });
    await sees("Your login has ended");
  };
  await logIn(keys, "ana");
  await button("Edit").click();
  await field("Value").fill("unsaved");
  await endLogin();
  assert.equal(await field("Value").isVisible(), false);
  await logIn(keys, "ana");
  await button("Save").click();
  await hasTexts(value, ["unsaved"]);

  await button("Edit").click();
  await field("Value").fill("private");
  await endLogin();
  await sees("A login as another user discards your unsaved edits.");
  await Promise.all([page.waitForEvent("load"), logIn(keys, "root")]);
  await keys.open("app/");
  await keys.open("port");
  await button("Edit").click();
  assert.equal(await field("Value").inputValue(), "unsaved");

  const [own] = await page.evaluate(() => Object.values(sessionStorage));
  const body = JSON.stringify({ name: "root", password: PASSWORD });
  const other = await fetch(`${cluster.url}v3/auth/authenticate`, { method: "POST", body });
  await field("Value").fill("discarded");
  const leave = () => button("Log out").evaluate((it) => void setTimeout(() => it.click()));
  await (await nextDialog(page, leave)).dismiss();
  assert.equal(await field("Value").inputValue(), "discarded");
  await (await nextDialog(page, leave)).accept();
  await sees("This cluster requires a login.");
  const statusWith = async (Authorization) =>
    (await fetch(`${cluster.url}v1/kv`, { headers: { Authorization } })).status;
  assert.equal(await statusWith(own), 401);
  assert.equal(await statusWith((await other.json()).token), 200);
  assert.doesNotMatch(page.url() + (await page.content()), /app\/|unsaved/);
  assert.equal(await page.evaluate(() => sessionStorage.length), 0);
});

test("a logout that the server refuses discards the token, and says so", async (t) => {
  const cluster = await startWithAuth(t, ["read motd"]);
  const keys = await openKeys(t, cluster);
  const { page, button, sees } = keys;
  await logIn(keys, "ana");
  await button("Log out").waitFor();
  const json = { error: { kind: "no_leader", message: "there is no leader" } };
  await page.route("**/v1/token", (route) => route.fulfill({ status: 503, json }));
  await button("Log out").click();
  await sees("it may stay valid until it expires: there is no leader");
  await sees("This cluster requires a login.");
  assert.equal(await page.evaluate(() => sessionStorage.length), 0);
});
