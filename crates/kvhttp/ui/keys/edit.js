// The state of each write that the user prepares, from the first keystroke to its outcome. This
// file has no DOM: the form (editor.js), its notice (outcome.js) and the list of edits that are out
// of sight (pending.js) are derived from it. An edit outlives its form, so a link loses nothing.
//
//   open ── submit ──> sending ──> applied ── the next action, or Dismiss ──> closed
//                        ├──> open       applied, but the user has typed more in the meantime
//                        ├──> failed     submit or cancel, as in `open`
//                        └──> conflict   overwrite or cancel
//
// Every write is conditional on `base`. So it never replaces a value that the user has not seen,
// and is safe to retry after an unknown outcome.

import { ApiError } from "../api.js";
import { InputError, fromLenientText } from "./bytes.js";
import { decode, encodeKey, encodeValue, tryDecode } from "./encoding.js";
import { parseTtl } from "./format.js";
import { createKey, deleteKey, isOutcomeUnknown, readKey, updateKey } from "./store.js";

/** @import { Bytes } from "./bytes.js" */
/** @import { Encoded } from "./encoding.js" */
/** @import { Entry, Written } from "./store.js" */

/**
 * In a conflict, `current` is null if the key is deleted, and undefined if it could not be read.
 * @typedef {{phase: "open", note?: string}
 *   | {phase: "sending", triedToCancel: boolean}
 *   | {phase: "failed", error: ApiError | InputError}
 *   | {phase: "conflict", current: Entry | null | undefined, isSameValue: boolean}
 *   | {phase: "applied", written: Written, triedToCancel: boolean}
 *   | {phase: "closed"}} State
 */

/**
 * @typedef {{kind: "new", prefix: Bytes}
 *   | {kind: "update" | "delete", key: Bytes}
 *   | {kind: "restore", key: Bytes, version: Entry}} Intent
 */

/** @typedef {{name: Encoded, value: Encoded, ttl: string}} Draft The contents of the form. */

/** @type {Set<Edit>} All edits that are not closed, oldest first. */
export const edits = new Set();

/** Dispatches `change` when any edit changes, and `response` when a write has ended. */
export const editEvents = new EventTarget();

export class Edit {
  /** @type {State} */
  state = { phase: "open" };
  /** Whether a panel shows this edit. */
  isShown = false;
  /** @type {Set<Bytes>} The keys of attempts with an unknown outcome. A new key can be renamed. */
  #uncertainKeys = new Set();
  /** @type {Draft} The draft that contains no work of the user. */
  #clean;

  /**
   * @param {Intent} intent
   * @param {Entry | null} base The version that the write replaces, or null to create the key.
   */
  constructor(intent, base) {
    this.intent = intent;
    this.base = base;
    const name = encodeKey(intent.kind === "new" ? intent.prefix : "", false);
    const value = encodeValue(intent.kind === "update" && base ? base.value : "", false);
    /** @type {Draft} */
    this.draft = this.#clean = { name, value, ttl: "" };
    edits.add(this);
  }

  /** A name with an invalid escape is taken literally here, but is never written. */
  get key() {
    const { intent, draft: { name } } = this;
    return intent.kind === "new" ? tryDecode(name) ?? fromLenientText(name.text) : intent.key;
  }

  /** Whether an earlier attempt may have written this key. A retry that fails does not undo it. */
  get mayBeApplied() {
    return this.#uncertainKeys.has(this.key);
  }

  /** The earlier names of a new key, under which it may have been created. */
  get earlierKeys() {
    return [...this.#uncertainKeys].filter((it) => it !== this.key);
  }

  /** Whether closing the edit would lose text, or an outcome that the user should see. */
  get hasWork() {
    const { phase } = this.state;
    if (phase === "open") return !isSameDraft(this.draft, this.#clean);
    return phase !== "applied" && phase !== "closed";
  }

  /** Whether the user can decide a conflict in favor of this edit. */
  get canOverwrite() {
    const { state, intent, base } = this;
    if (state.phase !== "conflict" || state.current === undefined) return false;
    if (intent.kind === "new") return base !== null || this.mayBeApplied;
    return intent.kind !== "delete" || state.current !== null;
  }

  /** Whether a write can succeed. After a conflict, one that is based on `base` cannot. */
  get canSubmit() {
    const { state, base } = this;
    if (state.phase !== "conflict") return state.phase === "open" || state.phase === "failed";
    // A retry reads the other version again, and a new key can get another name.
    return state.current === undefined || (base === null && !this.canOverwrite);
  }

  /**
   * Marks the edit as shown until `signal` is aborted. An untouched edit then closes.
   * @param {AbortSignal} signal
   */
  showUntil(signal) {
    signal.addEventListener("abort", () => {
      this.isShown = false;
      this.#enter(this.state.phase === "open" && !this.hasWork ? { phase: "closed" } : this.state);
    });
    this.isShown = true;
    this.#enter(this.state);
  }

  /** @param {Partial<Draft>} fields */
  type(fields) {
    const { key } = this;
    this.draft = { ...this.draft, ...fields };
    // A failure or a conflict says nothing about another key.
    this.#enter(this.key === key ? this.state : { phase: "open" });
  }

  /**
   * Changes the text of a field, and never the bytes that it stands for.
   * @param {"name" | "value"} field
   */
  toggleEscapes(field) {
    try {
      const [bytes, hasEscapes] = [decode(this.draft[field]), !this.draft[field].hasEscapes];
      const encode = field === "name" ? encodeKey : encodeValue;
      this.draft = { ...this.draft, [field]: encode(bytes, hasEscapes) };
      const note = hasEscapes && bytes.includes("\\")
        ? `Each backslash was doubled, so that the ${field} stays the same.`
        : undefined;
      this.#enter(this.state.phase === "conflict" ? this.state : { phase: "open", note });
    } catch (error) {
      this.#fail(error);
    }
  }

  submit() {
    if (this.canSubmit) void this.#send();
  }

  /** Submits again, based on the version that the conflict has shown. */
  overwrite() {
    if (this.state.phase !== "conflict" || this.state.current === undefined) return;
    this.base = this.state.current;
    void this.#send();
  }

  /** A write that was sent cannot be recalled, so its edit stays until the outcome is known. */
  cancel() {
    const isSent = this.state.phase === "sending";
    this.#enter(isSent ? { phase: "sending", triedToCancel: true } : { phase: "closed" });
  }

  async #send() {
    const [{ intent, key }, sent] = [this, this.draft];
    this.#enter({ phase: "sending", triedToCancel: false });
    try {
      const value = intent.kind === "restore" ? intent.version.value : decode(sent.value);
      const written = await this.#write(value);
      if (written) {
        this.#succeed(written, sent);
      } else {
        // If this read fails, the next attempt finds the same conflict and reads again.
        const current = await readKey(key, null).catch(() => undefined);
        const isSameValue = intent.kind !== "delete" && current?.value === value;
        this.#enter({ phase: "conflict", current, isSameValue });
      }
    } catch (error) {
      this.#fail(error);
    }
    editEvents.dispatchEvent(new Event("response"));
  }

  /** @param {Bytes} value */
  #write(value) {
    const { intent, base, draft } = this;
    const key = intent.kind === "new" ? decode(draft.name) : intent.key;
    if (!base) return createKey(key, value, parseTtl(draft.ttl));
    return intent.kind === "delete" ? deleteKey(base) : updateKey(base, value);
  }

  /**
   * @param {Written} written
   * @param {Draft} sent
   */
  #succeed(written, sent) {
    const triedToCancel = this.state.phase === "sending" && this.state.triedToCancel;
    if (isSameDraft(this.draft, sent)) {
      return this.#enter({ phase: "applied", written, triedToCancel });
    }
    [this.base, this.#clean] = [written.entry, sent];
    this.#uncertainKeys.delete(this.key);
    const note = `Revision ${written.revision} has the text that was sent. ` +
      "What you have typed since is not saved yet.";
    this.#enter({ phase: "open", note });
  }

  /** @param {unknown} error */
  #fail(error) {
    if (!(error instanceof ApiError || error instanceof InputError)) throw error;
    if (isOutcomeUnknown(error)) this.#uncertainKeys.add(this.key);
    this.#enter({ phase: "failed", error });
  }

  /** @param {State} state */
  #enter(state) {
    this.state = state;
    if (state.phase === "closed") edits.delete(this);
    editEvents.dispatchEvent(new Event("change"));
  }
}

/**
 * The edit that belongs in the panel of a key. A new key belongs there once it is created. It can
 * meet a later edit of the same key there, whose work must stay reachable.
 * @param {Bytes} key
 */
export function editOfKey(key) {
  const candidates = [...edits].filter((it) => it.key === key && newKeyPrefix(it) === null);
  return candidates.find((it) => it.hasWork) ?? candidates.at(-1);
}

/**
 * The new key that was begun under a prefix.
 * @param {Bytes} prefix
 */
export function editOfNewKey(prefix) {
  return [...edits].find((it) => newKeyPrefix(it) === prefix);
}

/**
 * The prefix whose form for a new key shows an edit, or null if the panel of its key shows it.
 * @param {Edit} edit
 */
export function newKeyPrefix({ intent, state }) {
  return intent.kind === "new" && state.phase !== "applied" ? intent.prefix : null;
}

export function hasUnsavedWork() {
  return [...edits].some((it) => it.hasWork);
}

/**
 * @param {Draft} a
 * @param {Draft} b
 */
function isSameDraft(a, b) {
  return a.ttl === b.ttl && /** @type {const} */ (["name", "value"]).every((field) =>
    a[field].text === b[field].text && a[field].hasEscapes === b[field].hasEscapes);
}
