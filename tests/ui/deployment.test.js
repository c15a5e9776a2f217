// The page behind a reverse proxy with a path prefix, and with client certificates.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { posix } from "node:path";
import test from "node:test";

import { ClusterView } from "./cluster-view.js";
import { startCluster } from "./harness.js";
import { callGateway, get, hasTexts, openKeys, put, putAll, valueOf } from "./keys-page.js";

const PREFIX = "/tools/kv/";

/**
 * Rewrites a URL as nginx does if `proxy_pass` has a path: it decodes the path, merges slashes,
 * resolves `.` and `..`, and encodes only what a path cannot contain. The query stays as it is.
 */
function normalize(url) {
  const [, path, query] = url.match(/^([^?]*)(.*)$/);
  const decode = (_, hex) => String.fromCharCode(parseInt(hex, 16));
  const encode = (byte) => `%${Buffer.from(byte, "latin1").toString("hex")}`;
  const resolved = posix.normalize(path.replace(/%([\da-f]{2})/gi, decode));
  return resolved.replace(/[^!-~]|[#%?]/g, encode) + query;
}

/**
 * Serves the cluster under `PREFIX`. Like nginx, it normalizes paths, and refuses a URL above
 * 8 KiB. `strays` collects the paths outside the prefix, and while `isDown` is set, writes get an
 * error page.
 */
async function startProxy(t, cluster) {
  const proxy = { strays: [], isDown: false };
  const server = createServer({ maxHeaderSize: 8192 }, (incoming, response) => {
    const [url, { method, headers }] = [normalize(incoming.url), incoming];
    if (!url.startsWith(PREFIX)) {
      proxy.strays.push(url);
      return response.writeHead(404).end();
    }
    if (proxy.isDown && method !== "GET") return response.writeHead(502).end("<h1>Bad Gateway");
    const upstream = request(cluster.url, { path: url.slice(PREFIX.length - 1), method, headers });
    upstream.on("response", (it) => it.pipe(response.writeHead(it.statusCode, it.headers)));
    upstream.on("error", () => response.destroy());
    response.on("close", () => upstream.destroy());
    incoming.pipe(upstream);
  });
  await once(server.listen(0, cluster.host), "listening");
  t.after(() => server.close().closeAllConnections());
  return Object.assign(proxy, { url: `http://${cluster.host}:${server.address().port}${PREFIX}` });
}

test("every view works behind a reverse proxy with a path prefix", async (t) => {
  const cluster = await startCluster(t);
  const proxy = await startProxy(t, cluster);
  const { page, rows, value, field, button, sees, seesState } = await openKeys(t, proxy);
  const key = "k".repeat(10_000);
  await seesState("Live");
  await put(cluster, key, "1");
  await rows.click();
  await button("Edit").click();
  await field("Value").fill("2");
  proxy.isDown = true;
  await button("Save").click();
  await sees("The outcome is unknown");
  proxy.isDown = false;
  await button("Save").click();
  await hasTexts(value, ["2"]);
  assert.equal(await valueOf(cluster, key), "2");

  await button("New key").click();
  await field("Key").fill("leased");
  await field("TTL").fill("1h");
  await button("Create").click();
  await sees(/ of 1h/);
  const visit = (name) => page.getByRole("link", { name, exact: true }).click();
  await visit("Usage");
  await page.getByRole("rowheader", { name: "All keys" }).waitFor();
  await visit("Clients");
  await sees(/requests and .* per second/);
  await visit("Cluster");
  await new ClusterView(page).says(/^s1 leads term/);
  assert.deepEqual(proxy.strays, []);
});

test("a proxy that normalizes paths does not change which key is written", async (t) => {
  const cluster = await startCluster(t);
  const proxy = await startProxy(t, cluster);
  const bystanders = ["a/b", "d", "prod"];
  await putAll(cluster, bystanders.map((key) => [key, "untouched"]));
  const { value, field, button, sees } = await openKeys(t, proxy);
  for (const key of ["/d", "a//b", "tmp/../prod", "./d/", ".", "..", "%2F%64?x;y#z+ \\é"]) {
    await button("New key").click();
    await field("Key").fill(key);
    await field("Value").fill("1");
    await button("Create").click();
    await hasTexts(value, ["1"]);
    await button("Edit").click();
    await field("Value").fill("2");
    await button("Save").click();
    await hasTexts(value, ["2"]);
    assert.equal(await valueOf(cluster, key), "2");
    await button("Delete").click();
    await button("Delete key").click();
    await sees("Deleted.");
    assert.equal(await get(cluster, key), null);
  }
  const { kvs } = await callGateway(cluster, "kv/range", { key: "AA==", range_end: "AA==" });
  const remaining = kvs.map((it) => [atob(it.key), atob(it.value)]);
  assert.deepEqual(remaining, bystanders.map((key) => [key, "untouched"]));
  assert.deepEqual(proxy.strays, []);
});

test("a client certificate is the login, with the permissions of its user", async (t) => {
  const cluster = await startCluster(t, { tls: true });
  for (const command of [
    "set app/port 80", "set secret/port 1", "cert issue --client ana",
    "user add root --no-password", "user grant-role root root", "user add ana --no-password",
    "role add team", "role grant-permission team readwrite --prefix app/",
    "user grant-role ana team", "auth enable",
  ]) await cluster.kvctl(...command.split(" "));
  const [certPath, keyPath] = ["crt", "key"].map((it) => `${cluster.directory}/certs/ana.${it}`);
  const clientCertificates = [{ origin: new URL(cluster.url).origin, certPath, keyPath }];
  const { page, rows, value, open, field, button, sees } =
    await openKeys(t, cluster, "search=port", { clientCertificates, ignoreHTTPSErrors: true });
  await hasTexts(page.locator(".account-name"), ["ana"]);
  await hasTexts(rows, ["app/port"]);
  await open("app/port");
  await button("Edit").click();
  await field("Value").fill("81");
  await button("Save").click();
  await hasTexts(value, ["81"]);
  await button("Restore revision 2").click();
  await button("Restore value").click();
  await sees("Restored.");
  assert.equal((await cluster.kvctl("get", "app/port")).trim(), "80");

  await button("Edit").click();
  await field("Value").fill("refused");
  await cluster.kvctl("role", "grant-permission", "team", "read", "--prefix", "app/");
  await button("Save").click();
  await sees("Not saved: you need read and write permission on this key.");
  assert.equal(await field("Value").inputValue(), "refused");
});
