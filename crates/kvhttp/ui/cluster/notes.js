// The slow disks and links, and the servers' warnings and snapshot transfers. They are below the
// table, so that no row moves under the pointer when one appears.

import { el, keyedList, setAttributes, setText } from "../dom.js";
import { isReporting } from "./model.js";
import { list } from "./words.js";

/** @import { Cluster, Member } from "./types.js" */

/** @typedef {{key: string, text: string, progress?: number}} Note */

export function createNotes() {
  const element = el("div", { class: "server-notes" });
  const show = keyedList(element, (/** @type {Note} */ note) => note.key, createNote);
  return {
    element,
    /** @param {Cluster} cluster */
    update({ members, slow = [] }) {
      const findings = slow.map(({ server, kind, message }) => {
        return { key: `${server} ${kind}`, text: message };
      });
      show([...findings, ...members.flatMap(notesOf), ...warnings(members)]);
    },
  };
}

/**
 * @param {Member} member
 * @returns {Note[]}
 */
function notesOf(member) {
  const { id } = member;
  if (!isReporting(member) || !member.report.receiving) return [];
  const { from, bytes, done_bytes } = member.report.receiving;
  const amount = `${(done_bytes / 1e6).toFixed(1)} of ${(bytes / 1e6).toFixed(1)} MB`;
  const text = `${id} is receiving a snapshot from ${from}: ${amount}`;
  return [{ key: `${id} snapshot`, text, progress: done_bytes / (bytes || 1) }];
}

/**
 * A warning that several servers have appears once.
 * @param {Member[]} members
 * @returns {Note[]}
 */
function warnings(members) {
  const reporting = members.filter(isReporting);
  return [...new Set(reporting.flatMap(({ report }) => report.warnings))].map((warning) => {
    const affected = reporting.filter(({ report }) => report.warnings.includes(warning));
    return { key: warning, text: `${list(affected.map(({ id }) => id))}: ${warning}` };
  });
}

/** @param {Note} first */
function createNote({ progress }) {
  const [caption, bar] = [el("span"), el("progress")];
  const element = progress === undefined
    ? el("p", { class: "notice warn" }, caption)
    : el("label", { class: "notice row" }, caption, bar);
  /** @param {Note} note */
  const update = (note) => {
    setText(caption, note.text);
    setAttributes(bar, { value: note.progress });
  };
  return { element, update };
}
