// The charts of the last five minutes.

import { el, svg } from "../dom.js";
import { showSize } from "../keys/format.js";
import { showLatency, showRate } from "./tables.js";

const PERIOD_MS = 300_000;
const HEIGHT = 100;

/**
 * The sums of each step, the newest last.
 * @typedef {{step_ms: number, requests: number[], bytes: number[], max_us: number[]}} History
 */

/** @param {History} history */
export function charts({ step_ms: stepMs, requests, bytes, max_us: latencies }) {
  const perSecond = (/** @type {number[]} */ sums) => sums.map((sum) => (sum * 1000) / stepMs);
  const steps = PERIOD_MS / stepMs;
  return el("div", { class: "clients-charts" },
    chart("Requests per second", perSecond(requests), steps, showRate),
    chart("Bytes per second", perSecond(bytes), steps, (size) => showSize(Math.round(size))),
    chart("Highest latency", latencies, steps, showLatency),
  );
}

/**
 * @param {string} title
 * @param {number[]} values
 * @param {number} steps The number of values that fill the width.
 * @param {(value: number) => string} show
 */
function chart(title, values, steps, show) {
  const peak = Math.max(0, ...values);
  const scale = (0.95 * HEIGHT) / (peak || 1);
  const outline = values.map((value) => `V${(HEIGHT - scale * value).toFixed(1)}h1`).join("");
  const label = `${title}: ${show(values.at(-1) ?? 0)} now, and at most ${show(peak)}`;
  const box = { viewBox: `0 0 ${steps} ${HEIGHT}`, preserveAspectRatio: "none" };
  return el("figure", {},
    el("figcaption", {}, el("h3", {}, title), el("span", { class: "muted" }, `peak ${show(peak)}`)),
    svg("svg", { ...box, role: "img", "aria-label": label },
      svg("path", { d: `M${steps - values.length} ${HEIGHT}${outline}V${HEIGHT}` }),
    ),
    el("div", { class: "clients-axis muted", "aria-hidden": "true" },
      el("span", {}, "5 minutes ago"),
      el("span", {}, "now"),
    ),
  );
}
