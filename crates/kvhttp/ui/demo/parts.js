// The parts that `kvctl demo` adds to the Cluster view. A real server's page never loads them.

import { el } from "../dom.js";
import { createClient } from "./client.js";
import { createCommands } from "./commands.js";
import { createControls } from "./controls.js";
import { createNetwork } from "./network.js";
import { createTutorial } from "./tutorial.js";

const loaded = new Promise((resolve) => {
  const link = { rel: "stylesheet", href: "ui/demo/demo.css", onload: resolve, onerror: resolve };
  document.head.append(el("link", link));
});
// The diagram measures its room, so it needs its styles first.
await loaded;

/** @param {AbortSignal} signal */
export function createParts(signal) {
  const commands = createCommands(signal);
  return {
    network: createNetwork(commands, signal),
    tutorial: createTutorial(signal),
    client: createClient(signal),
    /** @param {string} id */
    controls: (id) => createControls(id, commands),
  };
}
