// A form that writes or reads a key through a chosen server, so that the user can see what each
// side of a partition does with a request.

import { ApiError, requestJson } from "../api.js";
import { el, keyedList, setText } from "../dom.js";
import { ExactField, withSymbols } from "../keys/encoding.js";
import { createPanel } from "./panel.js";

/** @import { Cluster } from "../cluster/types.js" */

const RESULTS_MAX = 2;

/** A browser opens six connections at most, and the view needs the others. */
const IN_FLIGHT_MAX = 2;

/** In slow motion, finding the leader can take several election timeouts. */
const TIMEOUT_MS = 120_000;

const VALUE_CHARACTERS_MAX = 200;

/** @typedef {{server: string, key: string, value?: string, isStale: boolean}} Operation */

/** @param {AbortSignal} signal */
export function createClient(signal) {
  const server = el("select");
  const showServers = keyedList(server, (/** @type {string} */ id) => id, (id) => {
    return { element: el("option", {}, id) };
  });
  const [key, value] = [new ExactField("input", { required: true }), new ExactField("input", {})];
  [key.text, value.text] = ["x", "1"];
  const write = el("button", { class: "primary" }, "Write");
  const read = el("button", {}, "Read");
  const help = "Read from the server's memory, without confirming with a majority";
  const staleRead = el("button", { title: help }, "Stale read");
  const results = el("ol", { class: "results", "aria-label": "Results", "aria-live": "polite" });
  const send = createSender(results, signal);
  /** @param {SubmitEvent} event */
  const onsubmit = (event) => {
    event.preventDefault();
    const isRead = event.submitter === read || event.submitter === staleRead;
    const target = { server: server.value, key: key.text, isStale: event.submitter === staleRead };
    void send(isRead ? target : { ...target, value: value.text });
  };
  const fields = Object.entries({ Server: server, Key: key.element, Value: value.element })
    .map(([name, input]) => el("label", { class: "field" }, el("span", {}, name), input));
  const form = el(
    "form",
    { class: "card-body stack", onsubmit },
    el("div", { class: "client-fields" }, ...fields),
    el("div", { class: "row" }, write, read, staleRead),
    results,
  );
  return {
    element: createPanel("client", "Send a request", form),
    /** @param {Cluster} cluster */
    update: ({ members }) => showServers(["leader", ...members.map(({ id }) => id)]),
  };
}

/**
 * Returns a function that sends a request, and adds its result to the top of the list.
 * @param {HTMLElement} results
 * @param {AbortSignal} signal
 */
function createSender(results, signal) {
  let inFlight = 0;
  return async (/** @type {Operation} */ operation) => {
    const { server, key, value, isStale } = operation;
    const command = value === undefined ? `get ${key}` : `set ${key} ${value}`;
    const outcome = el("span", {}, "waiting…");
    const asked = el("code", {}, `${server}: ${withSymbols(command)}${isStale ? " --stale" : ""}`);
    const item = el("li", { class: "notice", "aria-busy": "true" }, asked, " ", outcome);
    results.prepend(item);
    inFlight += 1;
    const [tone, text] = inFlight > IN_FLIGHT_MAX
      ? ["warn", "Not sent: wait for an earlier request to finish."]
      : await perform(operation, signal);
    inFlight -= 1;
    item.classList.add(tone);
    item.removeAttribute("aria-busy");
    setText(outcome, text);
    // A late result is the newest one. A request stays in the list while it is in flight.
    results.prepend(item);
    const finished = results.querySelectorAll("li:not([aria-busy])");
    for (const old of [...finished].slice(RESULTS_MAX)) old.remove();
  };
}

/**
 * Returns the tone and the text of the result.
 * @param {Operation} operation
 * @param {AbortSignal} signal
 * @returns {Promise<[string, string]>}
 */
async function perform({ server, key, value, isStale }, signal) {
  const body = JSON.stringify({ server, key, value, stale: isStale });
  try {
    const options = { method: "POST", body, signal, timeoutMs: TIMEOUT_MS };
    const { value: text } = await requestJson("demo/request", options);
    if (value !== undefined) return ["ok", "Committed."];
    if (text === null) return ["ok", "The key does not exist."];
    const rest = text.length > VALUE_CHARACTERS_MAX ? "…" : "";
    return ["ok", `The value is “${withSymbols(text.slice(0, VALUE_CHARACTERS_MAX))}${rest}”.`];
  } catch (error) {
    const status = error instanceof ApiError ? error.status : 0;
    if (value !== undefined && (status === 0 || status === 504)) {
      return ["warn", "Outcome unknown: the write may still be committed, or be discarded."];
    }
    // The further lines are hints for the shell.
    return ["danger", `Failed: ${/** @type {Error} */ (error).message.split("\n")[0]}`];
  }
}
