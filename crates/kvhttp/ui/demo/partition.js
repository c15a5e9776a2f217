// The dialog in which the user assigns each server to one side of a partition.

import { el, setText } from "../dom.js";
import { majority, voters } from "../cluster/model.js";
import { list } from "../cluster/words.js";

/** @import { Cluster, Member } from "../cluster/types.js" */
/** @import { Commands } from "./commands.js" */

/**
 * @param {HTMLElement} parent
 * @param {Cluster} cluster
 * @param {Commands} commands
 */
export function openPartitionDialog(parent, cluster, commands) {
  const { members } = cluster;
  const initial = cluster.demo?.partition?.[0] ?? members.slice(0, 1).map(({ id }) => id);
  const choices = members.map((member) => {
    return { member, box: el("input", { type: "checkbox", checked: initial.includes(member.id) }) };
  });
  const sides = () => [true, false].map((checked) =>
    choices.filter(({ box }) => box.checked === checked).map(({ member }) => member));
  const preview = el("p", { class: "notice", role: "status" });
  const submit = el("button", { class: "primary" }, "Partition the network");
  const refresh = () => {
    submit.disabled = sides().some((side) => side.length === 0);
    const outcome = () => sides().map((side) => prospect(cluster, side)).join(" ");
    setText(preview, submit.disabled ? "Each side needs at least one server." : outcome());
  };
  /** @param {SubmitEvent} event */
  const onsubmit = (event) => {
    event.preventDefault();
    const names = sides().map((side) => side.map(({ id }) => id).join(" "));
    void commands.run(`.cut ${names.join(" | ")}`);
    dialog.close();
  };
  const title = el("h2", { id: "partition-title" }, "Choose the sides");
  const cancel = el("button", { type: "button", onclick: () => dialog.close() }, "Cancel");
  const fieldset = el(
    "fieldset",
    { class: "row" },
    el("legend", { class: "muted" }, "Separate these servers from the others:"),
    ...choices.map(({ member, box }) => el("label", { class: "choice" }, box, member.id)),
  );
  const actions = el("div", { class: "actions" }, cancel, submit);
  const dialog = el(
    "dialog",
    { class: "partition", "aria-labelledby": title.id, onclose: () => dialog.remove() },
    el("form", { class: "stack", onsubmit, onchange: refresh }, title, fieldset, preview, actions),
  );
  refresh();
  parent.append(dialog);
  dialog.showModal();
}

/**
 * @param {Cluster} cluster
 * @param {Member[]} side
 */
function prospect(cluster, side) {
  const verdict = voters(side).length >= majority(cluster) ? "a majority" : "no majority";
  return `${list(side.map(({ id }) => id))} will have ${verdict}.`;
}
