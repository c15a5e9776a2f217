// Sends the demo's commands, and shows each one as it would be typed in the demo's shell.

import { requestJson } from "../api.js";
import { el, setAttributes, setText } from "../dom.js";

/** In slow motion, `.heal` can take several election timeouts. */
const TIMEOUT_MS = 120_000;

/** @typedef {ReturnType<typeof createCommands>} Commands */

/** @param {AbortSignal} signal */
export function createCommands(signal) {
  const [typed, outcome] = [el("code"), el("span")];
  const status = el("p", { class: "command-status", role: "status" }, typed, " ", outcome);
  /** @type {Set<string>} */
  const inFlight = new Set();
  let latest = "";

  /**
   * @param {string} line
   * @param {string} text
   * @param {"pending" | "done" | "failed"} state
   */
  const show = (line, text, state) => {
    latest = line;
    setText(typed, line);
    setText(outcome, text);
    setAttributes(status, { "data-state": state, title: text });
  };

  /** @param {string} line */
  const run = async (line) => {
    if (inFlight.has(line)) return;
    inFlight.add(line);
    show(line, "…", "pending");
    try {
      const options = { method: "POST", body: line, signal, timeoutMs: TIMEOUT_MS };
      const { output } = await requestJson("demo/command", options);
      if (latest === line) show(line, output, "done");
    } catch (error) {
      show(line, /** @type {Error} */ (error).message, "failed");
    } finally {
      inFlight.delete(line);
    }
  };
  return { status, run };
}

/**
 * Creates a button whose label and command follow the state of the cluster. Without a command it
 * is marked as disabled, but stays focusable, so that a keyboard user does not lose their place.
 * @param {Commands} commands
 */
export function commandButton(commands) {
  /** @type {string | false} */
  let command = false;
  const onclick = () => void (command && commands.run(command));
  const element = el("button", { type: "button", class: "small", onclick });
  /**
   * @param {string} label
   * @param {string | false} line
   * @param {import("../dom.js").Attributes} [attributes]
   */
  const set = (label, line, attributes = {}) => {
    command = line;
    setText(element, label);
    setAttributes(element, { ...attributes, "aria-disabled": !line && "true" });
  };
  return { element, set };
}
