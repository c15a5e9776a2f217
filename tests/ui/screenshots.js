// Drives a demo through its page, and saves a screenshot of each scene. The pictures in
// docs/images come from here. Those named `*-390` and `*-1280` show each view for a review.
//
// Usage: KVCTL_BIN=/path/to/kvctl node tests/ui/screenshots.js DIRECTORY
// `tests/ui/run` or `tests/ui/lint` must have installed the packages.

import assert from "node:assert/strict";
import { join } from "node:path";

import { launchBrowser, openWatchedPage } from "./browser.js";
import { ClusterView } from "./cluster-view.js";
import { Demo } from "./servers.js";

const WIDE = { width: 1280, height: 800 };

const [directory] = process.argv.slice(2);
if (!directory) {
  console.error("usage: node tests/ui/screenshots.js DIRECTORY");
  process.exit(2);
}

const [demo, browser] = [new Demo(), await launchBrowser()];
await demo.start();
const { page, problems } = await openWatchedPage(browser, demo.url, { viewport: WIDE });
const view = new ClusterView(page);
try {
  for (const scene of [healthy, partition, election, catchingUp, keyBrowser, clients, views]) {
    await scene();
  }
  assert.deepEqual(problems, []);
} catch (error) {
  console.error(demo.output);
  await save("failure");
  throw error;
} finally {
  await browser.close();
  await demo.stop();
}

async function saveInBothWidths(name) {
  for (const width of [390, WIDE.width]) {
    await page.setViewportSize({ ...WIDE, width });
    // The servers of the diagram move to their new places.
    await page.waitForTimeout(500);
    assert.equal(await view.overflow(), 0, `${name} is wider than ${width} pixels`);
    await save(`${name}-${width}`);
  }
}

async function save(name) {
  await page.mouse.move(0, 0);
  const path = join(directory, `${name}.png`);
  await page.screenshot({ path, fullPage: true });
  console.log(path);
}

/**
 * Saves the moment in which the next message of a type is halfway to its receiver. A screenshot
 * takes longer than a message, so it is taken of a copy of the view.
 */
async function saveInFlight(name, type) {
  await page.locator("main").evaluate((main, selector) => {
    const freeze = (flight) => {
      flight.currentTime = flight.effect.getTiming().duration / 2;
      for (const moving of main.querySelectorAll(".message")) {
        moving.getAnimations()[0]?.commitStyles();
      }
      const still = Object.assign(main.cloneNode(true), { id: "still" });
      for (const lost of still.querySelectorAll(".message.dropped")) lost.style.opacity = 1;
      const menus = main.querySelectorAll("select");
      still.querySelectorAll("select").forEach((menu, at) => (menu.value = menus[at].value));
      for (const panel of still.querySelectorAll("details")) panel.removeAttribute("name");
      main.before(still);
      main.style.cssText = "height: 0; padding-block: 0; contain: strict";
    };
    const observer = new MutationObserver((records) => {
      const added = records.flatMap(({ addedNodes }) => [...addedNodes]);
      const [flight] = added.find((node) => node.matches?.(selector))?.getAnimations() ?? [];
      if (!flight) return;
      observer.disconnect();
      flight.pause();
      setTimeout(() => freeze(flight), flight.effect.getTiming().duration / 2);
    });
    observer.observe(main, { childList: true, subtree: true });
  }, `[data-type="${type}"]`);
  await page.locator("#still").waitFor();
  await save(name);
  await page.locator("#still").evaluate((still) => {
    still.nextElementSibling.style.cssText = "";
    still.remove();
    for (const flight of document.getAnimations()) flight.finish();
  });
}

async function put(path, body, headers = {}) {
  const response = await fetch(`${demo.url}v1/kv/${path}`, { method: "PUT", body, headers });
  assert.ok(response.ok, await response.text());
}

async function setSlowMotion(pressed) {
  await view.button("Slow motion").click();
  await page.getByRole("button", { name: "Slow motion", pressed }).waitFor();
}

async function healthy() {
  const { leader, followers } = await view.healthy();
  for (const [key, value] of ["a1", "b2", "c3", "x1"]) await put(key, value);
  await view.send("Write", leader, "y", "2");
  for (const id of followers) await view.entry(id, /set y 2\s*committed/).waitFor();
  await saveInFlight("healthy", "heartbeat");
}

async function partition() {
  const { leader: old, followers } = await view.healthy();
  await view.depose(old, followers);
  await put("x", "2", { "Kvctl-Server": followers[0] });
  await view.send("Write", old, "x", "3");
  await view.entry(old, "set x 3").waitFor();
  await saveInFlight("partition", "heartbeat");
  await page.emulateMedia({ colorScheme: "dark" });
  await saveInFlight("dark", "heartbeat");
  await page.emulateMedia({ colorScheme: "light" });
  await page.setViewportSize({ width: 360, height: 740 });
  await page.waitForFunction(() => document.querySelector(".side:last-child").offsetTop > 0);
  await saveInFlight("narrow", "heartbeat");
  await page.setViewportSize(WIDE);
  await view.button("Heal").click();
  await view.network.getByText("have caught up").waitFor();
  await page.reload();
}

async function election() {
  const { leader } = await view.healthy();
  await setSlowMotion(true);
  await view.button(`Kill ${leader}`).click();
  await saveInFlight("election", "vote-granted");
  await setSlowMotion(false);
  await view.says(/leads term/);
  await view.button(`Start ${leader}`).click();
}

async function catchingUp() {
  const { followers: [behind] } = await view.healthy();
  await view.button(`Kill ${behind}`).click();
  await view.server(behind).getByText("killed").waitFor();
  for (const value of [5, 6, 7, 8]) await put("x", String(value));
  await setSlowMotion(true);
  await view.button(`Start ${behind}`).click();
  await view.server(behind).getByText("follower", { exact: true }).waitFor();
  await saveInFlight("catching-up", "append");
  await setSlowMotion(false);
}

async function keyBrowser() {
  const settings = (size) => `{"host": "db1.internal", "pool_size": ${size}}`;
  for (const size of [10, 20, 40]) await put("app/database", settings(size));
  await put("app/features/checkout", "on");
  await put("app/features/search", "off");
  await put("app/leader?ttl=10m", "worker-7");
  await put("app/log-level", "info");
  await put("app/port", "8080");
  await put("app/workers/worker-7", "10.0.4.17");
  await page.getByRole("link", { name: "Keys", exact: true }).click();
  await page.getByRole("link", { name: "app/" }).click();
  await page.getByRole("link", { name: "database" }).click();
  await page.getByText('"pool_size": 10').waitFor();
  await page.getByText("Live", { exact: true }).waitFor();
  await put("app/features/search", "on");
  await page.getByText("features/search").waitFor();
  await page.setViewportSize({ ...WIDE, height: 600 });
  await save("keys");
}

async function clients() {
  await page.getByRole("link", { name: "Clients", exact: true }).click();
  const end = Date.now() + 25_000;
  for (let number = 0; Date.now() < end; number++) {
    await put(`jobs/queue/${number % 100}`, "x".repeat(20_000));
    if (number % 10 === 0) await put("app/workers/worker-7", "10.0.4.17");
  }
  await page.getByText("jobs/queue/").first().waitFor();
  await saveInBothWidths("clients");
}

async function views() {
  const visit = async (name, hash, text) => {
    await page.goto(`${demo.url}#/${hash}`);
    await page.getByText(text).filter({ visible: true }).first().waitFor();
    await saveInBothWidths(name);
  };
  const texts =
    ["C:\\temp\\new", "\x1b[1mbold", "👩\u200d💻 設定", "می\u200cخواهم", "\u200fשלום, עולם!"];
  for (const text of texts) await put(`text/${encodeURIComponent(text)}`, text);
  for (const text of texts) await put("text/all", text);
  await put("app/hosts", "[db]\r\nhost = db1.internal\r\nport = 5432\r\n");
  await put("app/hosts", "[db]\r\nhost = db2.internal\r\nport = 5432");
  await visit("usage", "usage", "All keys");
  await visit("list", "keys?prefix=text/", "設定");
  await visit("search", "keys?search=work", "worker-7");
  await visit("key", "keys?prefix=text/&key=text/all", "Restore");
  await page.goto(`${demo.url}#/keys?prefix=app/&key=app/hosts`);
  await page.getByRole("listitem").filter({ hasText: "db1" }).getByText("Restore").click();
  await saveInBothWidths("restore");
  await view.button("Cancel").click();
  await view.button("Delete").click();
  await saveInBothWidths("delete");
  await view.button("Cancel").click();
  await view.button("Edit").click();
  await page.keyboard.type("# mine\n");
  await put("app/hosts", "theirs");
  await view.button("Save").click();
  await page.getByText("Not saved").waitFor();
  await saveInBothWidths("conflict");
  await visit("new-key", "keys?prefix=app/&action=new", "Back to the edit");
  await page.getByText("Back to the edit").click();
  await page.getByText("Overwrite revision").click();
  await page.getByText("Saved.").waitFor();
  await page.getByRole("link", { name: "Cluster", exact: true }).click();
  await view.healthy();
  await view.runChapter("A write is replicated", "set ana 4");
  await saveInBothWidths("tutorial");
  await view.open(view.client);
  await saveInBothWidths("cluster");
}
