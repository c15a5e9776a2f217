// The recent events of all servers in one list, oldest first. Each response repeats most events of
// the previous one, and lacks those of a server that has restarted, so the page merges them.

import { el, keyedList } from "../dom.js";
import { describe } from "./sentences.js";

/** @import { Sentence } from "./sentences.js" */
/** @import { Cluster, RaftEvent } from "./types.js" */

const ITEMS_MAX = 200;

const CLOCK = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const DATE = new Intl.DateTimeFormat("en-GB", { month: "short", day: "numeric" });

const STEPS = ["asks", "pre-vote", "candidate", "vote", "leader", "follower"];

/** A step that is logged up to this long before an earlier step is still shown after it. */
const SKEW_MS_MAX = 250;

/** @typedef {Sentence & {key: string, event: RaftEvent}} Item */

export function createTimeline() {
  const list = el("ol", { class: "timeline" });
  const showItems = keyedList(list, (/** @type {Item} */ item) => item.key, createItem);
  const title = el("h2", { id: "timeline-title" }, "Timeline");
  const element = el(
    "section",
    { class: "card timeline-card", "aria-labelledby": title.id },
    el("div", { class: "card-head" }, title, el("span", { class: "hint" }, "newest last")),
    el("div", { class: "timeline-scroller", role: "group", "aria-label": "Events", tabindex: 0 },
      list),
  );
  /** @type {Item[]} */
  let items = [];
  // The time of the last event that was dropped. A response may still have it, and older ones.
  let dropped = 0;

  /** @param {Cluster} cluster */
  const update = ({ events, demo }) => {
    const merged = new Map(items.map((item) => [item.key, item]));
    for (const event of events) {
      const sentence = event.time_ms > dropped ? describe(event) : undefined;
      if (!sentence) continue;
      const key = `${event.time_ms} ${sentence.text}`;
      if (!merged.has(key)) merged.set(key, { ...sentence, key, event });
    }
    if (merged.size === items.length) return;
    // The demo's events arrive in causal order.
    items = demo ? [...merged.values()] : inCausalOrder([...merged.values()]);
    dropped = items.splice(0, items.length - ITEMS_MAX).at(-1)?.event.time_ms ?? dropped;
    showItems(items);
  };
  return { element, update };
}

/**
 * Sorts by time, but keeps the steps of an election in their order. The servers' clocks differ, and
 * a server may log an event only after its messages have had their effect.
 * @param {Item[]} items
 */
function inCausalOrder(items) {
  const timed = items.map((item) => ({ item, time: item.event.time_ms, ...stepOf(item.event) }));
  const steps = timed.filter(({ step }) => step >= 0).sort((a, b) => a.step - b.step);
  for (const effect of steps) {
    for (const cause of steps) {
      const delay = cause.time - effect.time;
      const precedes = cause.step < effect.step && cause.election === effect.election;
      if (precedes && delay >= 0 && delay <= SKEW_MS_MAX) effect.time = cause.time + 0.1;
    }
  }
  return timed.sort((a, b) => a.time - b.time).map(({ item }) => item);
}

/**
 * Returns the candidate and term that an event is about, and its position in `STEPS` or -1.
 * @param {RaftEvent} event
 */
function stepOf({ event, server, binding, candidate, leader, term }) {
  const name = event === "vote" && !binding ? "pre-vote" : event;
  return { election: `${candidate ?? leader ?? server} ${term}`, step: STEPS.indexOf(name) };
}

/** @param {Item} item */
function createItem({ topic, text, event }) {
  const date = new Date(event.time_ms);
  const isToday = date.toDateString() === new Date().toDateString();
  const clock = el(
    "time",
    { datetime: date.toISOString(), title: date.toISOString() },
    isToday ? CLOCK.format(date) : `${DATE.format(date)} ${CLOCK.format(date)}`,
  );
  const label = el("span", { class: "topic" }, topic);
  const attributes = { "data-topic": topic, "data-event": event.event };
  return { element: el("li", attributes, label, el("p", {}, text), clock) };
}
