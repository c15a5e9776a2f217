// Starts real kvctl processes for the browser. Each cluster has a loopback address and a directory
// of its own, so that any number of them can run at once.

import { execFile, execFileSync, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { appendFileSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

/** The limit of every wait. It is generous, because no test may depend on speed. */
export const TIMEOUT_MS = 60_000;

const LOG_CHARACTERS_MAX = 8000;

const program = process.env.KVCTL_BIN;
if (!program) throw new Error("KVCTL_BIN is not set; use tests/ui/run");

const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith("KVCTL_"));
const environment = { ...Object.fromEntries(inherited), KVCTL_TIMEOUT: `${TIMEOUT_MS}ms` };

/** The sandboxes that an interrupted run must still remove. */
const sandboxes = new Set();
process.on("exit", () => sandboxes.forEach((sandbox) => sandbox.destroy()));
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

/** Calls `check` until it returns a truthy value without throwing, and returns that value. */
export async function eventually(check, what = String(check)) {
  const deadline = Date.now() + TIMEOUT_MS;
  for (let cause; ; await sleep(25)) {
    try {
      const result = await check();
      if (result) return result;
    } catch (error) {
      cause = error;
    }
    if (Date.now() > deadline) throw new Error(`timed out waiting for ${what}`, { cause });
  }
}

/** An address, a directory and the processes that use them. */
export class Sandbox {
  host = `127.${randomInt(100, 200)}.${randomInt(256)}.${randomInt(1, 255)}`;
  directory = mkdtempSync(join(tmpdir(), "kvctl-ui-"));
  /** The running processes by name. */
  processes = new Map();
  /** The end of what the processes have printed. */
  output = "";

  constructor() {
    sandboxes.add(this);
  }

  spawn(name, args, executable = program, variables = {}) {
    const env = { ...environment, TMPDIR: this.directory, ...variables };
    // A process group of its own lets `kill` reach the servers of a demo too.
    const child = spawn(executable, args, { cwd: this.directory, env, detached: true });
    for (const stream of [child.stdout, child.stderr]) {
      stream.setEncoding("utf8").on("data", (text) => {
        this.output = (this.output + text).slice(-LOG_CHARACTERS_MAX);
      });
    }
    this.processes.set(name, child);
    child.on("exit", () => this.processes.delete(name));
    return child;
  }

  /** Resolves when `isReady` holds, and fails at once if a process exits before that. */
  async waitUntilReady(isReady) {
    const count = this.processes.size;
    const hasFailed = () => this.processes.size < count;
    await eventually(() => hasFailed() || isReady(), "the processes to start");
    if (hasFailed()) throw new Error(`a process has exited:\n${this.output}`);
  }

  signal(name, signal) {
    this.processes.get(name).kill(signal);
  }

  async kill(name) {
    const child = this.processes.get(name);
    if (!child) return;
    process.kill(-child.pid, "SIGKILL");
    await once(child, "exit");
  }

  async stop() {
    await Promise.all([...this.processes.keys()].map((name) => this.kill(name)));
    this.destroy();
  }

  destroy() {
    for (const child of this.processes.values()) process.kill(-child.pid, "SIGKILL");
    rmSync(this.directory, { recursive: true, force: true, maxRetries: 5 });
    sandboxes.delete(this);
  }
}

/** Servers named s1, s2 and so on. `url` is the page of s1, and `urls` has all pages by ID. */
export class Cluster extends Sandbox {
  /**
   * `config` continues the table `[raft]` of the configuration, and may begin other tables. With
   * `tls`, clients need a certificate, and `certs/` has the CA.
   */
  constructor({ servers = 1, fsync = "unsafe-never", config = "", tls = false } = {}) {
    super();
    this.tls = tls;
    this.ids = Array.from({ length: servers }, (_, index) => `s${index + 1}`);
    const http = (index) => `${this.host}:${12379 + index}`;
    const url = (index) => `${tls ? "https" : "http"}://${http(index)}/`;
    this.urls = Object.fromEntries(this.ids.map((id, index) => [id, url(index)]));
    this.url = this.urls.s1;
    const tables = this.ids.map((id, index) =>
      `[[server]]\nid = "${id}"\naddr = "${this.host}:${10001 + index}"\nhttp = "${http(index)}"`);
    const lines = ['cluster = "test"', ...tables, "[raft]", `fsync = "${fsync}"`, config];
    const path = join(this.directory, "kv.toml");
    writeFileSync(path, `${lines.join("\n")}\n`);
    if (!tls) return;
    const options = { cwd: this.directory, env: environment, stdio: "pipe" };
    appendFileSync(path, execFileSync(program, ["cert", "init"], options));
  }

  /** Starts the given servers, or all, and waits until they serve reads. */
  async start(...ids) {
    const starting = ids.length > 0 ? ids : this.ids;
    for (const id of starting) this.spawn(id, ["serve", "--id", id]);
    // The history needs a feature level that a new cluster reaches just after its first election.
    const serves = async (id) => {
      if (this.tls) return this.kvctl("history", "key").then(() => true);
      const response = await fetch(`${this.urls[id]}v1/history?key=-&limit=1`);
      await response.arrayBuffer();
      return response.ok || response.status === 401;
    };
    const areReady = async () => (await Promise.all(starting.map(serves))).every(Boolean);
    await this.waitUntilReady(areReady);
  }

  /** Runs a command, and returns its output. A last argument `{input}` is its standard input. */
  async kvctl(...args) {
    const { input = "" } = typeof args.at(-1) === "object" ? args.pop() : {};
    const running = promisify(execFile)(program, args, { cwd: this.directory, env: environment });
    // A command that fails before it reads its input reports the cause itself.
    running.child.stdin.on("error", () => {}).end(input);
    return (await running).stdout;
  }
}

/** `kvctl demo`. `url` is its page. */
export class Demo extends Sandbox {
  url = `http://${this.host}:12379/`;

  async start(...args) {
    this.spawn("demo", ["demo", "--http", new URL(this.url).host, ...args]);
    await this.waitUntilReady(async () => (await fetch(`${this.url}v1/kv?limit=1`)).ok);
  }

  /** Types a line into the demo's shell. Its response appears in `output`. */
  type(line) {
    this.processes.get("demo").stdin.write(`${line}\n`);
  }
}
