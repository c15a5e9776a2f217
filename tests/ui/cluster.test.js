// The frame of the page, and the Cluster view of real servers.

import assert from "node:assert/strict";
import { test } from "node:test";

import { ClusterView } from "./cluster-view.js";
import { eventually, openPage, startCluster } from "./harness.js";

const MARKUP = "<img src=x onerror=alert(1)>";

test("a follower's page", async (t) => {
  const cluster = await startCluster(t, { servers: 3 });
  const { leader } = await eventually(async () => {
    const status = await (await fetch(`${cluster.url}v1/status`)).json();
    return status.leader && status;
  });
  const [own, other] = cluster.ids.filter((id) => id !== leader);
  const page = await openPage(t, cluster.urls[own]);
  const view = new ClusterView(page);

  await t.test("shows all members, and the election", async () => {
    const now = await view.healthy();
    assert.deepEqual([now.leader, ...now.followers].sort(), cluster.ids);
    await view.server(now.leader).getByText("leader", { exact: true }).waitFor();
    for (const id of now.followers) await view.server(id).getByText("none").waitFor();
    await view.sentence(`${now.leader} won term ${now.term} with votes from s`).waitFor();
  });

  await t.test("has no experiments, and does not load their code", async () => {
    assert.equal(await page.getByRole("main").getByRole("button").count(), 0);
    const loaded = await page.evaluate(() =>
      performance.getEntriesByType("resource").map(({ name }) => name));
    assert.ok(loaded.some((url) => url.endsWith("ui/cluster/view.js")));
    assert.deepEqual(loaded.filter((url) => url.includes("demo")), []);
  });

  await t.test("keeps the selection while a write appears, as text, in every log", async () => {
    await view.server(other).getByText(other, { exact: true }).selectText();
    await cluster.kvctl("set", MARKUP, "1");
    for (const id of cluster.ids) await view.entry(id, /<img src=x.*\dcommitted$/).waitFor();
    assert.equal(await page.getByRole("main").locator("img").count(), 0);
    assert.equal(await page.evaluate(() => String(getSelection())), other);
  });

  await t.test("reconnects after its server restarts, and repeats no event", async () => {
    await cluster.kill(own);
    await page.getByText("Reconnecting").waitFor();
    await view.says(/unknown/);
    await cluster.start(own);
    await page.getByText("Reconnecting").waitFor({ state: "detached" });
    await view.healthy();
    const wins = await view.timeline.getByText(/ won term /).allTextContents();
    assert.deepEqual(wins, [...new Set(wins)]);
  });

  await t.test("keeps the logs of unreachable members, and says why it cannot commit", async () => {
    await cluster.kill(other);
    await view.says(/cannot tolerate another failure/);
    await view.server(other).getByText("unreachable").waitFor();
    await view.entry(other, "<img src=x").waitFor();
    await cluster.kill(leader);
    await view.says(new RegExp(`^${own} cannot commit: it reaches only 1 of 3 voters`));
  });

  await t.test("fits a screen of 360 pixels", async () => {
    await page.setViewportSize({ width: 360, height: 740 });
    assert.equal(await view.overflow(), 0);
  });
});

test("a single server's page", async (t) => {
  const cluster = await startCluster(t);
  const page = await openPage(t, cluster.url, { colorScheme: "dark" });
  const view = new ClusterView(page);
  await view.says(/^s1 leads term \d+, but the cluster cannot tolerate a failure/);

  await t.test("follows the system's theme until the user chooses the other", async () => {
    const isDark = () => page.locator("body").evaluate((body) =>
      parseInt(getComputedStyle(body).backgroundColor.slice("rgb(".length)) < 128);
    assert.equal(await isDark(), true);
    await view.tabTo(view.button("Dark mode"));
    await page.keyboard.press("Space");
    await page.reload();
    assert.equal(await isDark(), false);
    await view.button("Dark mode").press("Space");
    assert.equal(await isDark(), true);
    await page.emulateMedia({ colorScheme: "light" });
    assert.equal(await isDark(), false);
  });

  await t.test("changes views by keyboard", async () => {
    for (const name of ["Keys", "Cluster"]) {
      await view.tabTo(page.getByRole("link", { name, exact: true }));
      await page.keyboard.press("Enter");
      await eventually(async () => (await page.title()) === `${name} · test · kvctl`);
      await view.logs.waitFor({ state: name === "Cluster" ? "visible" : "detached" });
    }
  });

  await t.test("shows the end of each log if the logs are far apart", async () => {
    const columns = await page.evaluate(async () => {
      const { chooseColumns } = await import("./ui/cluster/columns.js");
      const report = (last) => {
        const log = Array.from({ length: 32 }, (_, back) => ({ index: last - back, term: 1 }));
        return { last, commit: last, log };
      };
      const chosen = chooseColumns([report(900_000_000), report(5000)], 5);
      return chosen.map(({ first, isGap }) => (isGap ? "gap" : first));
    });
    assert.deepEqual(columns, ["gap", 4999, 5000, "gap", 899_999_999, 900_000_000]);
  });

  await t.test("orders the steps of an election, although the clocks differ", async () => {
    const texts = await page.evaluate(async () => {
      const timeline = (await import("./ui/cluster/timeline.js")).createTimeline();
      const follows = { time_ms: 1, event: "follower", server: "s1", term: 3, leader: "s2" };
      const wins = { time_ms: 9, event: "leader", server: "s2", term: 3, votes: ["s2", "s1"] };
      timeline.update({ events: [follows, wins] });
      return [...timeline.element.querySelectorAll("li p")].map((text) => text.textContent);
    });
    assert.deepEqual(texts, ["s2 won term 3 with votes from s1 and s2", "s1 follows s2 in term 3"]);
  });

  await t.test("keeps only the newest 200 events", async () => {
    const texts = await page.evaluate(async () => {
      const timeline = (await import("./ui/cluster/timeline.js")).createTimeline();
      const event = (term) => ({ time_ms: term, event: "leader", server: "s1", term, votes: [] });
      for (let term = 1; term < 300; term += 1) {
        timeline.update({ events: [event(1), event(term), event(term + 1)] });
      }
      return [...timeline.element.querySelectorAll("li p")].map((text) => text.textContent);
    });
    const sentence = (_, index) => `s1 won term ${101 + index} with its own vote`;
    assert.deepEqual(texts, Array.from({ length: 200 }, sentence));
  });
});
