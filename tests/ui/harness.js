// What a browser test imports. Everything that a test starts here ends with the test, and a page
// that has misbehaved (see browser.js) fails it.

import assert from "node:assert/strict";
import { after } from "node:test";

import { launchBrowser, openWatchedPage } from "./browser.js";
import { Cluster, Demo } from "./servers.js";

export { eventually } from "./servers.js";

/** One browser serves all tests of a file. Each page has its own context. */
const browser = await launchBrowser();
after(() => browser.close());

const resourcesByTest = new WeakMap();

/** Starts a `Cluster` with `options`. */
export async function startCluster(t, options) {
  const cluster = new Cluster(options);
  resourcesOf(t).sandboxes.push(cluster);
  await cluster.start();
  return cluster;
}

/** Starts a `Demo` with further arguments. */
export async function startDemo(t, ...args) {
  const demo = new Demo();
  resourcesOf(t).sandboxes.push(demo);
  await demo.start(...args);
  return demo;
}

/** Returns a Playwright page. `options` are those of its context, such as `viewport`. */
export async function openPage(t, url, options) {
  const watched = await openWatchedPage(browser, url, options);
  resourcesOf(t).pages.push(watched);
  return watched.page;
}

/** Returns the dialog that `action` opens. The caller must accept or dismiss it. */
export async function nextDialog(page, action) {
  const dialog = page.waitForEvent("dialog");
  await action();
  return dialog;
}

function resourcesOf(t) {
  if (!resourcesByTest.has(t)) {
    const [pages, sandboxes] = [[], []];
    resourcesByTest.set(t, { pages, sandboxes });
    t.after(async () => {
      await Promise.allSettled(pages.map(({ page }) => page.context().close()));
      await Promise.all(sandboxes.map((sandbox) => sandbox.stop()));
      assert.deepEqual(pages.flatMap(({ problems }) => problems), []);
    });
  }
  return resourcesByTest.get(t);
}
