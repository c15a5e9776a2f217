// The measurement behind benches/page-cost. Each round runs the same put benchmark without a page
// and with each view, in a rotating order, so that a drift of the machine affects all alike.

import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { availableParallelism } from "node:os";
import { parseArgs } from "node:util";

import { launchBrowser, openWatchedPage } from "./browser.js";
import { Cluster } from "./servers.js";

const USAGE = `Usage: benches/page-cost KVCTL [OPTION...]

Compares the put throughput of three servers with and without an open page, which the leader
serves. Then it keeps each view open under load, and samples its memory. Use a release build.

  --rounds N    Rounds of the comparison [default: 9]
  --seconds N   Length of each run [default: 5]
  --soak N      Seconds that the views stay open for the memory samples, or 0 [default: 120]
  --clients N   Clients of \`kvctl bench\` [default: 64]
  --pipeline N  Requests that each client keeps in flight [default: 1]
  --fsync MODE  \`[raft] fsync\` of the servers [default: always]`;

const DEFAULTS = { rounds: 9, seconds: 5, soak: 120, clients: 64, pipeline: 1 };
const SETTLE_SECONDS = 2;
const SOAK_SAMPLES = 6;
const TICKS_PER_SECOND = Number(execFileSync("getconf", ["CLK_TCK"]));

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
  await cluster.kvctl("leader", "transfer", "s1");
  // The first run creates the keys, and is slower than the others.
  await bench(options.seconds);
  if (options.rounds > 0) await compare();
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

async function compare() {
  const names = ["none", ...Object.keys(VIEWS)];
  const runs = Object.fromEntries(names.map((name) => [name, []]));
  for (let round = 0; round < options.rounds; round += 1) {
    for (const turn of names.keys()) {
      const name = names[(round + turn) % names.length];
      runs[name].push(await measure(name));
    }
    const rates = names.map((name) => `${name} ${runs[name][round].rate.toFixed(0)}`);
    console.error(`round ${round + 1}, puts/s: ${rates.join(", ")}`);
  }
  console.log("\nMean ± standard error (minimum to maximum) of the rounds");
  for (const name of names) {
    const row = (label, digits, valueOf) =>
      console.log(`  ${label.padEnd(32)}${summarize(runs[name].map(valueOf), digits)}`);
    console.log(name === "none" ? "No page" : `The ${name} view`);
    row("puts/s", 0, (run) => run.rate);
    if (name !== "none") row("ratio to no page", 3, (run, at) => run.rate / runs.none[at].rate);
    row("servers' CPU time per put, µs", 2, (run) => run.serverMicros);
    row(`browser, % of ${availableParallelism()} cores`, 2, (run) => run.browserPercent);
  }
}

async function measure(name) {
  const view = name === "none" ? null : await openView(name);
  // Opening or closing a page keeps the browser busy for a moment.
  await bench(SETTLE_SECONDS);
  const [serversBefore, browserBefore] = [serverSeconds(), await browserSeconds()];
  const startMs = performance.now();
  const result = await bench(options.seconds);
  const coreSeconds = (availableParallelism() * (performance.now() - startMs)) / 1000;
  const serverMicros = (1e6 * (serverSeconds() - serversBefore)) / result.ops;
  // A process that has ended in between counts for nothing, and must not be subtracted.
  const used = [...await browserSeconds()].map(([id, now]) => now - (browserBefore.get(id) ?? 0));
  const browserPercent = (100 * sum(used)) / coreSeconds;
  await view?.close();
  return { rate: result.ops_per_sec, serverMicros, browserPercent };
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

/** The user and system time of all servers, from fields 14 and 15 of proc_pid_stat(5). */
function serverSeconds() {
  const ticks = [...cluster.processes.values()].flatMap(({ pid }) =>
    readFileSync(`/proc/${pid}/stat`, "utf8").split(") ").at(-1).split(" ").slice(11, 13));
  return sum(ticks.map(Number)) / TICKS_PER_SECOND;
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
