// The experiments on one server: the buttons in its row of the table.

import { el } from "../dom.js";
import { commandButton } from "./commands.js";

/** @import { Row } from "../cluster/servers.js" */
/** @import { Commands } from "./commands.js" */

const HELP = {
  Kill: "End the process at once, as in a crash",
  Start: "Start the server with the data on its disk",
  Pause: "Suspend the process, as in a long garbage collection",
  Resume: "Let the suspended process continue",
  Restart: "Kill the server, and start it again",
  Isolate: "Partition the server from all others",
  "Time out": "Let the election timer expire now",
  "Stop clock": "The server handles messages, but has no timeouts and no periodic heartbeats",
  "Start clock": "Let the server time out and send heartbeats again",
};

/**
 * @param {string} id
 * @param {Commands} commands
 */
export function createControls(id, commands) {
  const element = el("div", { class: "server-controls" });
  const add = () => {
    const button = commandButton(commands);
    element.append(button.element);
    return (/** @type {keyof typeof HELP} */ label, /** @type {string | false} */ line) => {
      const name = `${label}${label.endsWith("clock") ? " of" : ""} ${id}`;
      button.set(label, line, { "aria-label": name, title: HELP[label] });
    };
  };
  const [power, pause, restart, isolate, timeOut, clock] =
    [add(), add(), add(), add(), add(), add()];

  /** @param {Row} row */
  const update = ({ cluster: { demo, members }, member: { state } }) => {
    const isRunning = state !== "stopped";
    if (isRunning) power("Kill", `.kill ${id}`);
    else power("Start", `.start ${id}`);
    if (state === "paused") pause("Resume", `.resume ${id}`);
    else pause("Pause", isRunning && `.pause ${id}`);
    restart("Restart", isRunning && `.restart ${id}`);
    const isAlone = demo?.partition?.some((side) => side.length === 1 && side[0] === id);
    isolate("Isolate", members.length > 1 && !isAlone && `.cut ${id}`);
    timeOut("Time out", state === "up" && demo?.timers[id] !== undefined && `.timeout ${id}`);
    if (demo?.stopped_clocks.includes(id)) clock("Start clock", `.clock start ${id}`);
    else clock("Stop clock", isRunning && `.clock stop ${id}`);
  };
  return { element, update };
}
