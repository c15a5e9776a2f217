// The measurement behind benches/page-cost. The throughput of a shared machine drifts by far more
// than a page costs. So one benchmark runs throughout, and the browser is suspended and resumed in
// short slices, whose order alternates.

import { availableParallelism } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";

import { launchBrowser, openWatchedPage } from "./browser.js";
import { Cluster } from "./servers.js";

const USAGE = `Usage: benches/page-cost KVCTL [OPTION...]

Compares the put throughput of three servers with and without an open page, which the leader
serves. Then it keeps each view open under load, and samples its memory. Use a release build.

  --pairs N     Pairs of one-second slices for each view, or 0 [default: 60]
  --soak N      Seconds that the views stay open for the memory samples, or 0 [default: 120]
  --clients N   Clients of \`kvctl bench\` [default: 64]
  --pipeline N  Requests that each client keeps in flight [default: 1]
  --fsync MODE  \`[raft] fsync\` of the servers [default: always]`;

const DEFAULTS = { pairs: 60, soak: 120, clients: 64, pipeline: 1 };
const SETTLE_SECONDS = 3;

/** Timers that expire during a suspension fire after it, so the result overstates the cost. */
const SLICE_MS = 1000;

const SOAK_SAMPLES = 6;

/** The hash of each view, and an element that shows that it has loaded. */
const VIEWS = {
  cluster: { hash: "#/cluster", loaded: ".servers >> text=leader" },
  keys: { hash: "#/keys?prefix=bench/", loaded: ".key-list a" },
};

const options = parseOptions();
const cluster = new Cluster({ servers: 3, fsync: options.fsync });
const browser = await launchBrowser();
try {
  await cluster.start();
  await cluster.kvctl("leader", "transfer", "s1").catch((error) => {
    if (!error.stderr?.includes("s1 is already the leader")) throw error;
  });
  // The first run creates the keys, and is slower than the others.
  await bench(SETTLE_SECONDS);
  if (options.pairs > 0) for (const name of Object.keys(VIEWS)) await compare(name);
  if (options.soak > 0) await soak();
} finally {
  await browser.close();
  await cluster.stop();
}

function parseOptions() {
  const fail = (problem) => {
    console.error(`error: ${problem}\nhint: run benches/page-cost --help`);
    process.exit(2);
  };
  const types = { help: { type: "boolean" }, fsync: { type: "string", default: "always" } };
  for (const name of Object.keys(DEFAULTS)) types[name] = { type: "string" };
  let values;
  try {
    ({ values } = parseArgs({ options: types }));
  } catch (error) {
    fail(error.message);
  }
  if (values.help) {
    console.log(USAGE);
    process.exit();
  }
  for (const [name, fallback] of Object.entries(DEFAULTS)) {
    if (!/^\d+$/.test(values[name] ?? fallback)) fail(`--${name} needs a whole number`);
    values[name] = Number(values[name] ?? fallback);
  }
  return values;
}

async function compare(name) {
  const view = await openView(name);
  const load = bench(2 * SETTLE_SECONDS + (2.1 * options.pairs * SLICE_MS) / 1000);
  await sleep(1000 * SETTLE_SECONDS);
  const before = await browserSeconds();
  const signalBrowser = (signal) => before.forEach((_, pid) => process.kill(pid, signal));
  const rates = { SIGSTOP: [], SIGCONT: [] };
  try {
    for (let pair = 0; pair < options.pairs; pair += 1) {
      for (const signal of pair % 2 ? ["SIGSTOP", "SIGCONT"] : ["SIGCONT", "SIGSTOP"]) {
        signalBrowser(signal);
        rates[signal].push(await putsPerSecond());
      }
    }
  } finally {
    signalBrowser("SIGCONT");
  }
  const used = [...await browserSeconds()].map(([pid, now]) => now - (before.get(pid) ?? 0));
  const coreSeconds = (availableParallelism() * options.pairs * SLICE_MS) / 1000;
  await load;
  await view.close();
  const baseline = sum(rates.SIGSTOP) / options.pairs;
  const losses = rates.SIGSTOP.map((rate, at) => (100 * (rate - rates.SIGCONT[at])) / baseline);
  console.log(`The ${name} view: mean ± standard error (minimum to maximum)`);
  console.log(`  puts/s, browser suspended  ${summarize(rates.SIGSTOP, 0)}`);
  console.log(`  puts/s, browser running    ${summarize(rates.SIGCONT, 0)}`);
  console.log(`  throughput lost, %         ${summarize(losses, 1)}`);
  console.log(`  browser, % of all cores    ${((100 * sum(used)) / coreSeconds).toFixed(1)}`);
}

/** Measures one slice. Each put raises the revision by one. */
async function putsPerSecond() {
  const revision = async () => (await (await fetch(`${cluster.url}v1/status`)).json()).revision;
  const [first, startMs] = [await revision(), performance.now()];
  await sleep(SLICE_MS);
  return (1000 * ((await revision()) - first)) / (performance.now() - startMs);
}

async function soak() {
  const views = await Promise.all(Object.keys(VIEWS).map(openView));
  console.log("\nMemory after garbage collection, under load");
  for (let sample = 1; sample <= SOAK_SAMPLES; sample += 1) {
    await bench(options.soak / SOAK_SAMPLES);
    const cells = await Promise.all(views.map(memoryOf));
    const seconds = Math.round((sample * options.soak) / SOAK_SAMPLES);
    console.log(`${String(seconds).padStart(6)} s   ${cells.join("   ")}`);
  }
  for (const view of views) await view.close();
}

async function memoryOf({ name, page }) {
  const session = await page.context().newCDPSession(page);
  await session.send("HeapProfiler.collectGarbage");
  const { usedSize } = await session.send("Runtime.getHeapUsage");
  const { nodes } = await session.send("Memory.getDOMCounters");
  await session.detach();
  return `${name}: JS heap ${(usedSize / (1 << 20)).toFixed(2)} MiB, ${nodes} DOM nodes`;
}

async function openView(name) {
  const { page, problems } = await openWatchedPage(browser, cluster.url + VIEWS[name].hash);
  await page.locator(VIEWS[name].loaded).first().waitFor();
  const close = async () => {
    await page.context().close();
    if (problems.length > 0) throw new Error(`the ${name} view failed: ${problems.join("\n")}`);
  };
  return { name, page, close };
}

async function bench(seconds) {
  const result = JSON.parse(await cluster.kvctl("bench", "put", "--to", "leader", "-o", "json",
    `--duration=${Math.ceil(1000 * seconds)}ms`, `--clients=${options.clients}`,
    `--pipeline=${options.pipeline}`));
  if (result.errors + result.unknown > 0) throw new Error(`puts failed: ${JSON.stringify(result)}`);
  return result;
}

/** The CPU time of each process of the browser. */
async function browserSeconds() {
  const session = await browser.newBrowserCDPSession();
  const { processInfo } = await session.send("SystemInfo.getProcessInfo");
  await session.detach();
  return new Map(processInfo.map(({ id, cpuTime }) => [id, cpuTime]));
}

function summarize(values, digits) {
  const mean = sum(values) / values.length;
  if (values.length === 1) return mean.toFixed(digits);
  const variance = sum(values.map((value) => (value - mean) ** 2)) / (values.length - 1);
  const figures = [mean, Math.sqrt(variance / values.length), Math.min(...values),
    Math.max(...values)].map((figure) => figure.toFixed(digits));
  return `${figures[0]} ± ${figures[1]} (${figures[2]} to ${figures[3]})`;
}

function sum(values) {
  return values.reduce((total, value) => total + value, 0);
}
