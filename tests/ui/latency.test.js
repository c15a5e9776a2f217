// The Cluster view names the member that has a slow link.

import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { test } from "node:test";

import { ClusterView } from "./cluster-view.js";
import { eventually, openPage, startCluster } from "./harness.js";

/** Relays connections to `target`, and delays what arrives by `link.delayMs`. */
async function startProxy(t, host, port, target) {
  const link = { delayMs: 0 };
  const proxy = createServer({ noDelay: true }, (client) => {
    const server = connect({ host, port: target, noDelay: true });
    client.on("data", (data) => setTimeout(() => server.write(data), link.delayMs));
    server.pipe(client);
    for (const [one, other] of [[client, server], [server, client]]) {
      one.on("error", () => {}).on("close", () => other.destroy());
    }
  });
  await once(proxy.listen(port, host), "listening");
  t.after(() => proxy.close());
  return link;
}

test("the page shows sync times and round trips, and names a slow link", async (t) => {
  const cluster = await startCluster(t, { servers: 3, config: 'election = "1500ms..2s"' });
  await cluster.kill("s3");
  const link = await startProxy(t, cluster.host, 10003, 10013);
  cluster.spawn("s3", ["serve", "--id", "s3", "--listen", `${cluster.host}:10013`]);
  const page = await openPage(t, cluster.url);
  const view = new ClusterView(page);
  const cell = (id, title) => view.server(id).locator(`[data-title="${title}"]`);
  await eventually(async () => {
    const { leader } = await (await fetch(`${cluster.url}v1/status`)).json();
    if (leader !== "s1") await cluster.kvctl("leader", "transfer", "s1");
    return leader === "s1";
  }, "s1 to lead");
  await view.says(/^s1 leads/);
  // A restarted server has no sync time until it writes an entry.
  await cluster.kvctl("set", "key", "value");
  for (const id of cluster.ids) await cell(id, "Sync").getByText(/\d ms$/).waitFor();
  await cell("s2", "RTT").getByText(/\d ms$/).waitFor();

  link.delayMs = 200;
  await view.servers.getByText("s3 has a slow link to the leader s1 (round trips take").waitFor();
  await page.getByRole("status").getByText("s3 has a slow link.").waitFor();
  await view.sentence("The link from s1 to s3 became slow").waitFor();
  assert.equal(await cell("s3", "RTT").getAttribute("data-slow"), "");
  assert.equal(await cell("s3", "Sync").getAttribute("data-slow"), null);

  link.delayMs = 0;
  await view.sentence("The link from s1 to s3 is fast again").waitFor();
  await view.servers.getByText("has a slow link").waitFor({ state: "detached" });
});
