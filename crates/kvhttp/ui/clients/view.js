// The Clients view: what `kvctl top` shows, with charts. It polls `v1/activity`.

import { ApiError, requestJson, sleep } from "../api.js";
import { el, setAttributes, setText } from "../dom.js";
import { showSize } from "../keys/format.js";
import { charts } from "./chart.js";
import { createTables, showRate } from "./tables.js";

const POLL_MS = 2000;
const TIMEOUT_MS = 5000;

const DENIED = "This view needs the role root. Log in as a user who has it.";

/** @typedef {{id: string, responds: boolean, queued_writes: number | null}} Member */

/** @param {import("../user.js").User} user */
export function isFor(user) {
  return user.root;
}

/**
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 */
export async function mount(root, signal) {
  const [status, history] = [el("p", { class: "clients-status" }, "Loading…"), el("div")];
  const period = el("select", { "aria-label": "Period of the tables" },
    el("option", { value: "" }, "Last 10 seconds"),
    el("option", { value: "?long" }, "Last 5 minutes"),
  );
  const head = el("div", { class: "card-head" }, el("h1", {}, "Clients"), period);
  const tables = createTables();
  const body = el("div", { class: "clients-body", hidden: true }, ...tables.cards);
  const summary = el("section", { class: "card" }, head, status, history);
  root.append(el("div", { class: "clients" }, summary, body));
  let pause = new AbortController();
  period.addEventListener("change", () => pause.abort());
  while (!signal.aborted) {
    pause = new AbortController();
    try {
      const options = { signal, timeoutMs: TIMEOUT_MS };
      const activity = await requestJson(`v1/activity${period.value}`, options);
      setText(status, describe(activity.total, activity.members));
      // A redraw would end the selection of an address or a key that the user wants to copy.
      if (!body.contains(getSelection()?.anchorNode ?? null) || getSelection()?.isCollapsed) {
        tables.update(activity);
      }
      history.replaceChildren(charts(activity.history));
      setAttributes(body, { hidden: false, "data-outdated": false });
    } catch (error) {
      if (signal.aborted) return;
      if (!(error instanceof ApiError)) reportError(error);
      setAttributes(body, { "data-outdated": true });
      // Each denial is a line in the audit log, so it is not retried.
      if (error instanceof ApiError && error.kind === "permission_denied") {
        period.hidden = true;
        return setText(status, DENIED);
      }
      const cause = error instanceof Error ? error.message : error;
      setText(status, `Could not load: ${cause}. Retrying.`);
    }
    await sleep(POLL_MS, AbortSignal.any([signal, pause.signal]));
  }
}

/**
 * @param {{requests_per_second: number, bytes_per_second: number}} total
 * @param {Member[]} members
 */
function describe(total, members) {
  const waiting = members.reduce((sum, member) => sum + (member.queued_writes ?? 0), 0);
  const silent = members.filter(({ responds }) => !responds).map(({ id }) => id);
  const [requests, bytes] = [showRate(total.requests_per_second), showSize(total.bytes_per_second)];
  return [
    `${requests} requests and ${bytes} per second.`,
    waiting > 0 ? `Writes that wait for their turn: ${waiting.toLocaleString("en")}.` : "",
    silent.length > 0 ? `Not included, because they do not respond: ${silent.join(", ")}.` : "",
  ].filter(Boolean).join(" ");
}
