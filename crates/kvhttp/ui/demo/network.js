// The card with the diagram of the demo's network, and the experiments on the network as a whole.

import { el, setAttributes } from "../dom.js";
import { commandButton } from "./commands.js";
import { createDiagram } from "./diagram.js";
import { createHeldMessages, createLegend, showMessages } from "./messages.js";
import { openPartitionDialog } from "./partition.js";

/** @import { Cluster } from "../cluster/types.js" */
/** @import { Commands } from "./commands.js" */

/**
 * @param {Commands} commands
 * @param {AbortSignal} signal
 */
export function createNetwork(commands, signal) {
  /** @type {Cluster | undefined} */
  let latest;
  const diagram = createDiagram();
  const showHeld = createHeldMessages(diagram);
  const [freeze, step] = [commandButton(commands), commandButton(commands)];
  const [slow, heal] = [commandButton(commands), commandButton(commands)];
  const onclick = () => latest && openPartitionDialog(element, latest, commands);
  const cut = el("button", { type: "button", class: "small", onclick }, "Partition…");
  const title = el("h2", { id: "network-title" }, "Network");
  const buttons = el("div", { class: "row" }, freeze.element, step.element, slow.element, cut,
    heal.element);
  const element = el(
    "section",
    { class: "card network", "aria-labelledby": title.id },
    el("div", { class: "card-head" }, title, commands.status, buttons),
    diagram.element,
    createLegend(),
  );
  void showMessages(diagram, signal);

  /** @param {Cluster} cluster */
  const update = (cluster) => {
    latest = cluster;
    const isFrozen = cluster.demo?.frozen ?? false;
    freeze.set("Freeze", `.freeze ${isFrozen ? "off" : "on"}`, {
      "aria-pressed": String(isFrozen),
      title: "Stop all clocks, and hold all messages",
    });
    step.set("Step", ".step", { title: "Deliver the messages in flight, or let time pass" });
    const isSlow = cluster.demo?.slow ?? false;
    slow.set("Slow motion", `.slow ${isSlow ? "off" : "on"}`, { "aria-pressed": String(isSlow) });
    const isBroken = Boolean(cluster.demo?.partition || cluster.demo?.stopped_clocks.length);
    heal.set("Heal", isBroken && ".heal", { title: "End the partition, and start all clocks" });
    setAttributes(cut, { disabled: cluster.members.length < 2 });
    diagram.update(cluster);
    showHeld(cluster.demo?.in_flight ?? []);
  };
  return { element, update };
}
