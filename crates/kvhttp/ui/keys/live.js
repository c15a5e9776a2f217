// Keeps the view current. While keys change slowly, a watch reports each change. A watch of busy
// keys would cost the server and the browser CPU time for every write, so above a budget it is
// closed, and the view refreshes periodically instead, at a cost that does not depend on the load.

import { ApiError, sleep, streamEvents } from "../api.js";
import { createPace, POLL_MS } from "../pace.js";
import { covers, keyRange, prefixRange } from "./access.js";
import { percentEncode } from "./bytes.js";

/** @import { Access, Range } from "./access.js" */

/** The sustained rates that a watch may have, and the bursts that it may add to them. */
const EVENTS_PER_SECOND_MAX = 20;
const EVENTS_BURST_MAX = 200;
const BYTES_PER_SECOND_MAX = 128 << 10;
const BYTES_BURST_MAX = 3 << 20;

/** Polling ends after this many polls in a row that find few writes in the whole store. */
const CALM_POLLS = 3;

/** The writes may be to other keys by now, so a watch is also tried after this many polls. */
const POLLS_MAX = 30;

/** A watch that follows polling is reported as live once it has lasted this long. */
const PROBATION_MS = 1000;

/** @typedef {"live" | "busy" | "polling" | "reconnecting" | "leaderless"} State */

/**
 * @typedef {object} Listener
 * @property {() => void} refresh Reads again what the view shows.
 * @property {() => number} revision The store's revision at the latest read.
 * @property {(events: string[]) => void} onChanges Gets the JSON of changes, oldest first.
 * @property {() => void} onGap Some changes will not be reported.
 * @property {() => void} onDenied The user's permissions have changed.
 * @property {(state: State) => void} onState
 */

/**
 * The query of a watch that reports every change to `ranges`, or null if the user may open none.
 * A view has only one stream, and a watch selects one key or one prefix.
 * @param {Range[]} ranges
 * @param {import("./bytes.js").Bytes} prefix The prefix to watch if several are possible.
 * @param {Access} access
 */
export function watchQuery(ranges, prefix, access) {
  const candidates = [
    { kind: "prefix", range: prefixRange(prefix) },
    ...ranges.map(({ start }) => ({ kind: "key", range: keyRange(start) })),
    ...ranges.map(({ start }) => ({ kind: "prefix", range: prefixRange(start) })),
  ];
  const watch = candidates.find(({ range }) =>
    ranges.every((it) => covers([range], it)) && access.canRead(range));
  return watch ? `${watch.kind}=${percentEncode(watch.range.start)}` : null;
}

export class ChangeFeed {
  /** @type {string | null} The event ID from which the watch resumes. */
  #after = null;
  #wasBusy = false;

  /**
   * @param {Listener} listener
   * @param {AbortSignal} signal
   */
  constructor(listener, signal) {
    this.listener = listener;
    this.signal = signal;
  }

  /**
   * Runs until the signal is aborted.
   * @param {string | null} query Selects the keys of the watch. Null if no watch can cover them.
   */
  async follow(query) {
    while (!this.signal.aborted) {
      try {
        if (query === null) await this.#poll("polling");
        else if ((await this.#watch(query)) === "busy") await this.#poll("busy");
        else await sleep(POLL_MS, this.signal);
      } catch (error) {
        if (this.signal.aborted) return;
        if (!(error instanceof ApiError)) throw error;
        await this.#recover(error);
      }
    }
  }

  /** @param {string} query */
  async #watch(query) {
    const { listener } = this;
    const events = new Budget(EVENTS_PER_SECOND_MAX, EVENTS_BURST_MAX);
    const bytes = new Budget(BYTES_PER_SECOND_MAX, BYTES_BURST_MAX);
    const path = `v1/watch?${query}${this.#after === null ? "" : `&after=${this.#after}`}`;
    let probation;
    try {
      for await (const batch of streamEvents(path, this.signal)) {
        probation ??= setTimeout(() => this.#reportLive(), this.#wasBusy ? PROBATION_MS : 0);
        this.#after = batch.at(-1)?.id ?? this.#after;
        const changes = batch.filter((it) => it.type === "message" && it.data).map((it) => it.data);
        const size = changes.reduce((sum, data) => sum + data.length, 0);
        if (!events.spend(changes.length) || !bytes.spend(size)) {
          this.#wasBusy = true;
          this.#skipToPresent();
          return "busy";
        }
        if (changes.length > 0) listener.onChanges(changes);
        // The opening `progress` event counts too: keys may have changed before the watch began.
        if (batch.some((it) => it.data)) listener.refresh();
      }
      return "ended";
    } finally {
      clearTimeout(probation);
    }
  }

  /** @param {State} state */
  async #poll(state) {
    const { listener, signal } = this;
    const pace = createPace();
    listener.onState(state);
    for (let polls = 0, calm = 0; polls < POLLS_MAX && calm < CALM_POLLS; polls += 1) {
      const before = listener.revision();
      listener.refresh();
      await sleep(pace(before), signal);
      if (signal.aborted) return;
      calm = listener.revision() - before < EVENTS_PER_SECOND_MAX ? calm + 1 : 0;
    }
  }

  /** @param {ApiError} error */
  async #recover(error) {
    // A revision in the future means that the cluster was restored from a backup.
    const cannotResume = error.kind === "compacted" || error.status === 400;
    if (cannotResume && this.#after !== null) return this.#skipToPresent();
    if (error.kind === "permission_denied") this.listener.onDenied();
    this.listener.onState(error.kind === "no_leader" ? "leaderless" : "reconnecting");
    this.listener.refresh();
    await sleep(POLL_MS, this.signal);
  }

  #reportLive() {
    this.#wasBusy = false;
    if (!this.signal.aborted) this.listener.onState("live");
  }

  #skipToPresent() {
    this.#after = null;
    this.listener.onGap();
  }
}

/** A token bucket. */
class Budget {
  #timeMs = performance.now();

  /**
   * @param {number} perSecond
   * @param {number} burst
   */
  constructor(perSecond, burst) {
    this.perSecond = perSecond;
    this.burst = burst;
    this.left = burst;
  }

  /**
   * Returns false if `amount` exceeds the budget.
   * @param {number} amount
   */
  spend(amount) {
    const elapsedMs = performance.now() - this.#timeMs;
    this.#timeMs += elapsedMs;
    this.left = Math.min(this.burst, this.left + (this.perSecond * elapsedMs) / 1000) - amount;
    return this.left >= 0;
  }
}
