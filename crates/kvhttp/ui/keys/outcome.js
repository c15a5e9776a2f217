// Puts the state of an edit into words, for its form and for the list of pending edits.

import { ApiError } from "../api.js";
import { cut, toLenientText } from "./bytes.js";
import { withSymbols } from "./encoding.js";
import { isOutcomeUnknown } from "./store.js";

/** @import { Bytes } from "./bytes.js" */
/** @import { Edit, State } from "./edit.js" */

/** @typedef {{tone: "" | "ok" | "warn" | "danger", text: string}} Outcome */

const SAVE = { doing: "Saving…", done: "Saved", past: "saved" };

const WORDS = {
  new: SAVE,
  update: SAVE,
  restore: { doing: "Restoring…", done: "Restored", past: "restored" },
  delete: { doing: "Deleting…", done: "Deleted", past: "deleted" },
};

const TOO_LATE = "The write was already sent, so it";

const NAME_BYTES_MAX = 200;

/**
 * The text is empty if there is nothing to tell.
 * @param {Edit} edit
 * @returns {Outcome}
 */
export function outcomeOf(edit) {
  const [{ tone, text }, { earlierKeys }] = [latestOutcome(edit), edit];
  if (earlierKeys.length === 0) return { tone, text };
  const names = earlierKeys.map(quoted).join(" and ");
  const warning = `An earlier attempt may have created ${names}. Check, and delete it if needed.`;
  return { tone: tone === "danger" ? tone : "warn", text: `${text} ${warning}`.trim() };
}

/** @param {Bytes} key */
function quoted(key) {
  const shown = cut(key, NAME_BYTES_MAX);
  return `“${withSymbols(toLenientText(shown))}${shown === key ? "" : "…"}”`;
}

/**
 * @param {Edit} edit
 * @returns {Outcome}
 */
function latestOutcome(edit) {
  const [{ state }, { doing, done }] = [edit, WORDS[edit.intent.kind]];
  switch (state.phase) {
    case "open":
      return { tone: "", text: state.note ?? "" };
    case "sending":
      return state.triedToCancel
        ? { tone: "warn", text: `${TOO_LATE} cannot be cancelled. Waiting for its outcome…` }
        : { tone: "", text: doing };
    case "failed":
      return failure(edit, state.error);
    case "conflict":
      return { tone: "warn", text: conflict(edit, state) };
    case "applied":
      return state.triedToCancel
        ? { tone: "warn", text: `${done}. ${TOO_LATE} could not be cancelled.` }
        : { tone: "ok", text: `${done}.` };
    case "closed":
      return { tone: "", text: "" };
  }
}

/**
 * @param {Edit} edit
 * @param {Error} error
 * @returns {Outcome}
 */
function failure({ intent, mayBeApplied }, error) {
  if (!(error instanceof ApiError)) return { tone: "danger", text: error.message };
  const { past } = WORDS[intent.kind];
  let cause = error.status === 401 ? "your login had ended" : error.message;
  // The server's message names the read permission that a conditional write needs.
  if (error.kind === "permission_denied") cause = "you need read and write permission on this key";
  const next = [401, 429, 503].includes(error.status) ? " Try again." : "";
  if (!mayBeApplied) return { tone: "danger", text: `Not ${past}: ${cause}.${next}` };
  const text = (isOutcomeUnknown(error) ? "" : `The retry failed: ${cause}. `) +
    `The outcome is unknown: the key may have been ${past}, or may be ${past} later. ` +
    "It is safe to try again, because the write applies only if the key is unchanged.";
  return { tone: "warn", text };
}

/**
 * @param {Edit} edit
 * @param {State & {phase: "conflict"}} state
 */
function conflict({ intent, base, mayBeApplied }, { current, isSameValue }) {
  const { past } = WORDS[intent.kind];
  const cause = base
    ? `the key has changed since revision ${base.modRevision}`
    : "the key already exists";
  return [
    mayBeApplied
      ? `This attempt failed: ${cause}. Your earlier attempt may have ${past} it.`
      : `Not ${past}: ${cause}.`,
    isSameValue && "The key already has your value.",
    current === null && "It is deleted now.",
    current === undefined && "Try again to see its value.",
  ].filter(Boolean).join(" ");
}
