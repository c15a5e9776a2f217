// The recent events of all servers in one list, oldest first. Each response repeats most events of
// the previous one, and lacks those of a server that has restarted, so the page merges them.

import { el, keyedList } from "../dom.js";
import { describe } from "./sentences.js";

/** @import { Sentence } from "./sentences.js" */
/** @import { Cluster } from "./types.js" */

const ITEMS_MAX = 200;

const CLOCK = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const DATE = new Intl.DateTimeFormat("en-GB", { month: "short", day: "numeric" });

/** @typedef {Sentence & {key: string, time: number, event: string}} Item */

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

  /** @param {Cluster} cluster */
  const update = ({ events }) => {
    const merged = new Map(items.map((item) => [item.key, item]));
    for (const event of events) {
      const sentence = describe(event);
      if (!sentence) continue;
      const key = `${event.time_ms} ${sentence.text}`;
      merged.set(key, { ...sentence, key, time: event.time_ms, event: event.event });
    }
    items = [...merged.values()].sort((a, b) => a.time - b.time).slice(-ITEMS_MAX);
    showItems(items);
  };
  return { element, update };
}

/** @param {Item} item */
function createItem({ time, topic, text, event }) {
  const date = new Date(time);
  const isToday = date.toDateString() === new Date().toDateString();
  const clock = el(
    "time",
    { datetime: date.toISOString(), title: date.toISOString() },
    isToday ? CLOCK.format(date) : `${DATE.format(date)} ${CLOCK.format(date)}`,
  );
  const label = el("span", { class: "topic" }, topic);
  const attributes = { "data-topic": topic, "data-event": event };
  return { element: el("li", attributes, label, el("p", {}, text), clock) };
}
