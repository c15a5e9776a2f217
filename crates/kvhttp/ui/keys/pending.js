// Keeps the user from losing an edit. The bar at the bottom of every view lists the edits whose
// form is out of sight, with their outcome and a link back, and the browser warns before a reload.

import { el, keyedList, setAttributes, setText } from "../dom.js";
import { editEvents, edits, hasUnsavedWork, newKeyPrefix } from "./edit.js";
import { outcomeOf } from "./outcome.js";
import { folderOf, href } from "./route.js";
import { keyName } from "./text.js";

/** @import { Edit } from "./edit.js" */

/** Returns the bar. Call this once. */
export function pendingEdits() {
  const list = el("ul", { "aria-live": "polite" });
  const show = keyedList(list, (/** @type {Edit} */ edit) => edit, row);
  editEvents.addEventListener("change", () => show([...edits].filter((it) => !it.isShown)));
  addEventListener("beforeunload", (event) => {
    if (hasUnsavedWork()) event.preventDefault();
  });
  // The notice of a successful write has served its purpose once the user goes on working.
  for (const type of ["click", "keydown"]) addEventListener(type, closeApplied, { capture: true });
  return el("section", { class: "pending", "aria-label": "Pending edits" }, list);
}

/** @param {Event} event */
function closeApplied(event) {
  if (event instanceof KeyboardEvent && event.repeat) return;
  for (const edit of edits) {
    if (edit.state.phase !== "applied") continue;
    // A user who is typing or working elsewhere may not have seen a warning yet.
    const isSeen = edit.isShown && event.type === "click";
    if (isSeen || !isWarning(edit)) edit.cancel();
  }
}

/** @param {Edit} edit */
function isWarning(edit) {
  return outcomeOf(edit).tone === "warn";
}

/** @param {Edit} edit */
function row(edit) {
  const [{ key }, prefix] = [edit, newKeyPrefix(edit)];
  const target = prefix === null ? { prefix: folderOf(key), key } : { prefix, action: "new" };
  const link = el("a", { href: href(target) }, "Back to the edit");
  const outcome = el("span");
  const dismiss = el("button", { class: "small", onclick: () => edit.cancel() }, "Dismiss");
  const name = key === "" ? el("i", {}, "New key") : keyName(key);
  const element = el("li", {}, name, outcome, link, dismiss);
  const update = () => {
    const { tone, text } = outcomeOf(edit);
    setText(outcome, text || "Not saved yet.");
    setAttributes(element, { class: `notice ${tone || "accent"}` });
    setAttributes(link, { hidden: !edit.hasWork });
    setAttributes(dismiss, { hidden: edit.hasWork || !isWarning(edit) });
  };
  return { element, update };
}
