// The experiments on the page of `kvctl demo`. They share one demo, and each leaves it healthy.

import assert from "node:assert/strict";
import { test } from "node:test";

import { ClusterView } from "./cluster-view.js";
import { eventually, openPage, startDemo } from "./harness.js";

const MARKUP = "<img src=x onerror=alert(1)>";
const ATTEMPTS_MAX = 4;

test("the demo's page", async (t) => {
  const demo = await startDemo(t);
  const page = await openPage(t, demo.url);
  const view = new ClusterView(page);
  await recordMessages(page);

  for (const [name, experiment] of [
    ["narrates a write, whose markup stays text", narratesWrite],
    ["kills the leader, and shows the new one", killsLeader],
    ["shows both sides of a partition, and heals it", cutsAndHeals],
    ["freezes time, and steps through a write", stepsThroughWrite],
    ["shows the election timers, and lets one expire", showsTimers],
    ["runs a chapter of the tutorial by its buttons", runsTutorial],
    ["partitions by keyboard on a screen of 360 pixels", usesKeyboard],
    ["survives the death of every server", survives],
  ]) {
    let hasPassed = false;
    await t.test(name, async () => {
      await experiment(view);
      hasPassed = true;
    });
    // After a failure the demo is in an unknown state, and the others would only time out.
    if (!hasPassed) break;
  }
});

test("a chapter of the tutorial works in whatever state it finds the demo", async (t) => {
  const demo = await startDemo(t);
  const view = new ClusterView(await openPage(t, demo.url));
  await view.healthy();
  const menu = view.tutorial.getByLabel("Chapter");
  await menu.getByRole("option").nth(10).waitFor({ state: "attached" });
  for (const title of await menu.getByRole("option").allTextContents()) {
    await menu.selectOption(title);
    assert.equal(await view.tutorial.locator(".step code").first().textContent(), ".reset", title);
  }
  const { height } = await view.tutorial.getByRole("group", { name: "Text" }).boundingBox();
  assert.ok(height > 500, `the text is ${height} pixels high`);

  await retryAfterElection(t, async () => {
    const faults = [".lead s2", ".slow", ".freeze", ".cut s2", ".pause s3", ".kill s1"];
    for (const line of [".reset", ...faults]) demo.type(line);
    await view.server("s1").getByText("killed").waitFor();
    const reads = await view.runChapter("check before it reads", ".on s1 get door --stale");
    assert.deepEqual(reads.slice(-2), ["door set to locked", "open"]);
    await view.server("s1").getByText("deposed leader").waitFor();

    const [reset] = await view.runChapter("The leader crashes", ".reset");
    assert.match(reset, /all servers have caught up with the leader s1$/);
  });
});

test("four servers fit on a laptop's screen", async (t) => {
  const demo = await startDemo(t, "--nodes", "4");
  const view = new ClusterView(await openPage(t, demo.url));
  await view.healthy();
  await view.runChapter("four servers", ".kill s3");
  await view.sentence("s1 stepped down as leader").waitFor();
  const newest = view.timeline.getByRole("listitem").last();
  for (const part of [view.network, view.logs, newest]) {
    const { y, height } = await part.boundingBox();
    assert.ok(y >= 0 && y + height <= 800, `${part} ends at ${y + height}`);
  }
  assert.equal(await view.page.evaluate(() => globalThis.scrollY), 0);
  await view.tutorial.getByLabel("Chapter").selectOption({ index: 0 });
  await view.tutorial.getByText("kvctl demo --nodes 3").waitFor();
  assert.ok(await view.button("Run set ana 4").isDisabled());
});

/**
 * A chapter expects s1 to lead after `.reset`, but a busy machine can cause an election before the
 * next step. So `scenario` gets several attempts, each from the same state. A defect fails all.
 */
async function retryAfterElection(t, scenario) {
  for (let attempt = 1; attempt < ATTEMPTS_MAX; attempt += 1) {
    try {
      return await scenario();
    } catch (error) {
      t.diagnostic(`attempt ${attempt} failed: ${error.message}`);
    }
  }
  await scenario();
}

/** Messages are on the screen only briefly, so the page records the classes and types of all. */
async function recordMessages(page) {
  await page.locator(".diagram").evaluate((diagram) => {
    globalThis.messages = new Set();
    new MutationObserver(() => {
      for (const { dataset, classList } of diagram.querySelectorAll(".message")) {
        globalThis.messages.add(classList.contains("dropped") ? "lost" : dataset.type);
      }
    }).observe(diagram, { childList: true, subtree: true });
  });
}

async function sawMessages({ page }, ...types) {
  for (const type of types) {
    await eventually(() => page.evaluate((it) => globalThis.messages.has(it), type), type);
  }
}

async function narratesWrite(view) {
  const { leader, followers } = await view.healthy();
  await view.send("Write", followers[0], MARKUP, "<b>1</b>");
  await view.result("I am not the leader").waitFor();
  await view.send("Write", "leader", MARKUP, "<b>1</b>");
  await view.result("Committed").waitFor();
  for (const id of [leader, ...followers]) await view.entry(id, "<img src=x").waitFor();
  const appended = await view.sentence(/appended .*<img src=x/).textContent();
  const [entry] = appended.match(/entry \d+/);
  await view.sentence(new RegExp(`${entry} is stored on [23] of 3`, "i")).waitFor();
  await view.sentence(`${leader} committed ${entry} with`).waitFor();
  await sawMessages(view, "append", "append-accepted", "heartbeat");
  await view.send("Read", leader, MARKUP);
  await view.result("The value is “<b>1</b>”").waitFor();
  assert.equal(await view.page.getByRole("main").locator("img, li b, td b").count(), 0);
}

async function killsLeader(view) {
  const old = await view.healthy();
  await view.button(`Kill ${old.leader}`).click();
  const pattern = `^(${old.followers.join("|")}) leads term (\\d+), but .* another failure`;
  const [, leader, term] = await view.says(new RegExp(pattern));
  assert.ok(Number(term) > old.term);
  const voter = old.followers.find((id) => id !== leader);
  const votes = old.followers.join(" and ");
  await view.sentence(`${leader} won term ${term} with votes from ${votes}`).waitFor();
  await view.sentence(`${voter} would vote for ${leader} in term ${term}`).waitFor();
  await view.sentence(`${voter} voted for ${leader} in term ${term}`).waitFor();
  await sawMessages(view, "pre-vote-request", "vote-request", "vote-granted");
  await view.server(old.leader).getByText("was leader").waitFor();
  await view.server(old.leader).getByText("killed").waitFor();
  await view.button(`Start ${old.leader}`).click();
  await view.healthy();
}

async function cutsAndHeals(view) {
  const { leader: old, term, followers } = await view.healthy();
  await view.depose(old, followers);
  await view.network.getByText(`${old}: No majority, 1 of 3 voters`).waitFor();
  await view.network.getByText(`${followers.join(" and ")}: Majority, 2 of 3 voters`).waitFor();
  await view.send("Write", old, "y", "1");
  const doomed = view.entry(old, new RegExp(`^term ${term}\\s*set y 1\\s*uncommitted, conflicts`));
  await doomed.waitFor();
  await view.send("Write", "leader", "x", "kept");
  await view.result(/set x kept Committed/).waitFor();
  await view.send("Stale read", old, "x");
  await view.result("The key does not exist").waitFor();
  await sawMessages(view, "lost");

  await view.button("Heal").click();
  await view.entry(old, /set x kept\s*committed/).waitFor();
  assert.equal(await doomed.count(), 0);
  await view.sentence(`${old} discarded uncommitted entr`).waitFor();
  await view.network.getByText("No majority").waitFor({ state: "detached" });
  await view.healthy();
}

async function setFrozen(view, pressed) {
  await view.button("Freeze").click();
  await view.page.getByRole("button", { name: "Freeze", pressed }).waitFor();
}

async function stepsThroughWrite(view) {
  await setFrozen(view, true);
  const { leader } = await view.healthy();
  await view.send("Write", leader, "frozen", "1");
  await view.entry(leader, /set frozen 1\s*uncommitted/).waitFor();
  const held = (type) => view.network.locator(`.held[data-type="${type}"]`);
  await held("append").nth(1).waitFor();
  await view.button("Step").click();
  await held("append-accepted").nth(1).waitFor();
  await view.network.getByText("in flight:").waitFor();
  assert.equal(await view.entry(leader, /set frozen 1\s*committed/).count(), 0);
  await view.button("Step").click();
  await view.result(/set frozen 1 Committed/).waitFor();
  const steps = ["appended", "stored", "stored", "committed", "applied", "acknowledged"];
  await eventually(async () => {
    const items = view.timeline.getByRole("listitem");
    const events = await items.evaluateAll((all) => all.map((item) => item.dataset.event));
    const told = events.slice(events.lastIndexOf("appended")).filter((it) => steps.includes(it));
    assert.deepEqual(told, steps);
    return true;
  }, "the narration");
}

async function showsTimers(view) {
  const { leader, term, followers: [follower] } = await view.healthy();
  const timer = (id) => view.network.locator(`[data-server="${id}"] .node-timer`);
  assert.ok(await timer(leader).isHidden());
  assert.match(await timer(follower).textContent(), /^[012]\.\d s$/);
  assert.ok(await view.button(`Time out ${leader}`).isDisabled());
  await view.button(`Time out ${follower}`).click();
  await view.server(follower).getByText("pre-candidate").waitFor();
  await view.button("Step").click();
  await view.sentence(`${leader} would not vote for ${follower} in term ${term + 1}`).waitFor();
  await setFrozen(view, false);
  await view.server(follower).getByText("follower").waitFor();
}

async function runsTutorial(view) {
  const outputs = await view.runChapter("A split vote");
  assert.ok(outputs.join().includes("in flight: s2->s3 vote request, s3->s2 vote"), outputs);
  await view.sentence(/s3 refused to vote for s2 in term \d+: already voted for s3/).waitFor();
  await view.sentence(/s2 refused to vote for s3 in term \d+: already voted for s2/).waitFor();
  await view.healthy();
  await view.button("Next chapter").click();
  await view.button("Run .elect s1").first().waitFor();
}

async function usesKeyboard(view) {
  const { keyboard } = view.page;
  await view.page.setViewportSize({ width: 360, height: 740 });
  await view.tabTo(view.button("Partition…"));
  await keyboard.press("Enter");
  await view.tabTo(view.page.getByRole("checkbox", { name: "s2" }));
  await keyboard.press("Space");
  await view.tabTo(view.button("Partition the network"));
  await keyboard.press("Enter");
  await view.network.getByText("s1 and s2: Majority").waitFor();
  await view.network.getByText("s3: No majority").waitFor();
  assert.equal(await view.overflow(), 0);
  // The dialog has returned the focus to its button, and no update has moved it since.
  await keyboard.press("Tab");
  await keyboard.press("Enter");
  await view.network.getByText("No majority").waitFor({ state: "detached" });
  await view.healthy();
}

async function survives(view) {
  const ids = ["s1", "s2", "s3"];
  for (const id of ids) await view.button(`Kill ${id}`).click();
  await view.says(/^No server is running/);
  await view.page.reload();
  await view.says(/^No server is running/);
  await view.entry("s1", "committed").waitFor();
  await view.button("Start s1").click();
  await view.says(/cannot commit with only 1 of 3 voters running/);
  await view.button("Start s2").click();
  await view.says(/leads term/);
  await view.send("Read", "leader", "x");
  await view.result("The value is “kept”").waitFor();
}
