// The form that creates or edits a key. Every save is conditional, so it never overwrites a value
// that the user has not seen, and is safe to repeat after an unknown outcome.

import { ApiError } from "../api.js";
import { el } from "../dom.js";
import { InputError, fromText, parse, showEscaped, showKey } from "./bytes.js";
import { parseTtl, plainText } from "./format.js";
import { createKey, isOutcomeUnknown, readKey, updateKey } from "./store.js";
import { ValueView } from "./value.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */
/** @typedef {import("./store.js").Entry} Entry */

/**
 * A text area turns every line ending into LF. `crlf` restores the value's own line endings, and
 * `escaped` can represent any bytes.
 * @typedef {"text" | "crlf" | "escaped"} Encoding
 */

/**
 * @typedef {object} Draft
 * @property {Entry | null} base The version that a save replaces, or null to create the key.
 * @property {string} name
 * @property {string} ttl
 * @property {string} text
 * @property {Encoding} encoding
 * @property {boolean} hadBackslash Whether the text had one before the user began to type.
 * @property {boolean} [mayBeSaved] The outcome of an earlier save is unknown.
 */

/** @typedef {Pick<Draft, "text" | "encoding" | "hadBackslash">} Encoded */

/** A larger text area responds too slowly to typing. An escape has four characters per byte. */
const TEXT_BYTES_MAX = 256 << 10;
const BINARY_BYTES_MAX = TEXT_BYTES_MAX / 4;

/**
 * The unsaved edits by key, and under the empty key the unsaved new key. They outlive their form,
 * so following a link loses nothing.
 * @type {Map<Bytes, Draft>}
 */
export const drafts = new Map();

/** Keeps a browser from correcting keys and values, and from sending them to a spell checker. */
export const VERBATIM = {
  spellcheck: "false", autocapitalize: "none", autocomplete: "off", autocorrect: "off",
};

const HINTS = {
  text: "",
  crlf: "Line breaks are saved as CRLF, as in the original value.",
  escaped: "Write \\xNN for any byte, \\r for a carriage return and \\\\ for a backslash.",
};

export class Editor {
  #isSaving = false;
  #name = el("input", { class: "mono", required: true, ...VERBATIM });
  #ttl = el("input", { placeholder: "Optional, such as 30s or 1h", ...VERBATIM });
  #text = el("textarea", { rows: 10, ...VERBATIM });
  #escapes = el("input", { type: "checkbox", onchange: () => this.#toggleEscapes() });
  #hint = el("p", { class: "muted" });
  #outcome = el("div", { class: "stack outcome", role: "alert" });
  #submit = el("button", { class: "primary", title: "Ctrl+Enter" });

  /**
   * @param {object} options
   * @param {Bytes} options.key Empty for a new key.
   * @param {Entry | null} options.base
   * @param {Bytes} [options.prefix] The beginning of a new key.
   * @param {(saved: Bytes | null) => void} options.onClose Gets the key if it was saved.
   * @param {AbortSignal} signal
   */
  constructor({ key, base, prefix = "", onClose }, signal) {
    this.key = key;
    this.onClose = onClose;
    this.signal = signal;
    const original = { base, name: showKey(key || prefix), ttl: "", ...encode(base?.value ?? "") };
    /** @type {Draft} */
    this.draft = drafts.get(key) ?? original;
    this.#name.value = this.draft.name;
    this.#ttl.value = this.draft.ttl;
    this.#submit.textContent = this.draft.base ? "Save" : "Create";
    this.#showText();
    const onsubmit = (/** @type {SubmitEvent} */ event) => {
      event.preventDefault();
      this.#save();
    };
    const listeners = { onsubmit, oninput: () => this.#remember(), onkeydown: this.#onKeyDown };
    this.element = el("form", { class: "stack editor", ...listeners },
      key === "" && el("label", { class: "field" }, "Key", this.#name),
      el("label", { class: "field" }, "Value", this.#text),
      el("label", { class: "row" }, this.#escapes, "Use escapes, for binary data"),
      this.#hint,
      key === "" && el("label", { class: "field" }, "TTL", this.#ttl),
      this.#outcome,
      el("div", { class: "actions" },
        el("button", { type: "button", onclick: () => this.#close(null) }, "Cancel"),
        this.#submit));
  }

  focus() {
    const field = this.key === "" ? this.#name : this.#text;
    const caret = this.key === "" ? field.value.length : 0;
    field.setSelectionRange(caret, caret);
    field.focus();
  }

  /** @param {KeyboardEvent} event */
  #onKeyDown = (event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) this.element.requestSubmit();
    if (event.key !== "Escape") return;
    event.stopPropagation();
    // Only the Cancel button discards what the user has typed.
    if (!drafts.has(this.key)) this.#close(null);
  };

  #remember() {
    const typed = { name: this.#name.value, ttl: this.#ttl.value, text: this.#text.value };
    drafts.set(this.key, Object.assign(this.draft, typed));
  }

  #showText() {
    this.#text.value = this.draft.text;
    this.#escapes.checked = this.draft.encoding === "escaped";
    this.#showHint(this.draft.base);
  }

  /** @param {Entry | null} base */
  #showHint(base) {
    const lease = base?.lease ? "The key keeps its TTL." : "";
    this.#hint.textContent = `${HINTS[this.draft.encoding]} ${lease}`.trim();
  }

  #toggleEscapes() {
    try {
      const value = decode(this.draft);
      const encoded = this.#escapes.checked ? escaped(value) : encode(value);
      if (!this.#escapes.checked && encoded.encoding === "escaped") {
        throw new InputError("This value needs escapes: it is binary, or mixes line endings.");
      }
      this.#outcome.replaceChildren();
      // Backslashes that the user has just typed are meant as escapes. Earlier ones are data.
      if (this.#escapes.checked && !this.draft.hadBackslash) {
        encoded.text = encoded.text.replaceAll("\\\\", "\\");
      } else if (this.#escapes.checked && value.includes("\\")) {
        const text = "Each backslash was doubled, so that the value stays the same.";
        this.#outcome.append(el("p", { class: "notice" }, text));
      }
      Object.assign(this.draft, encoded);
    } catch (error) {
      this.#outcome.replaceChildren(failureNotice(error, "saved", "not-applied"));
    }
    this.#showText();
  }

  async #save() {
    if (this.#isSaving) return;
    this.#isSaving = true;
    this.#submit.ariaDisabled = "true";
    this.#outcome.replaceChildren();
    try {
      const { base, name, ttl } = this.draft;
      const [key, value] = [this.key || parse(name), decode(this.draft)];
      const isSaved = await (base ? updateKey(base, value) : createKey(key, value, parseTtl(ttl)));
      if (isSaved) this.#close(key);
      else await this.#showConflict(key, value);
    } catch (error) {
      this.draft.mayBeSaved ||= isOutcomeUnknown(error);
      const outcome = this.draft.mayBeSaved ? "unknown" : "not-applied";
      this.#outcome.replaceChildren(failureNotice(error, "saved", outcome));
    } finally {
      this.#isSaving = false;
      this.#submit.ariaDisabled = null;
    }
  }

  /**
   * @param {Bytes} key
   * @param {Bytes} value
   */
  async #showConflict(key, value) {
    const cause = this.draft.base
      ? "the key has changed since you began to edit it"
      : "the key already exists";
    const notice = el("p", { class: "notice warn" }, this.draft.mayBeSaved
      ? `This attempt failed: ${cause}. Your earlier attempt may have been saved. `
      : `Not saved: ${cause}. `);
    this.#outcome.replaceChildren(notice);
    // If this read fails, the next save finds the same conflict and reads again.
    const other = await readKey(key, null, this.signal).catch(() => undefined);
    if (other === undefined) return;
    if (other?.value === value) {
      notice.append("The key already has your value.");
    } else if (other) {
      const view = new ValueView(`Value at revision ${other.modRevision}`);
      this.#outcome.append(view.show(other.value).element);
    }
    if (this.key === "") return;
    this.#showHint(other);
    if (!other) notice.append("It is deleted. You can create it again, without a TTL.");
    const label = other ? `Overwrite revision ${other.modRevision}` : "Create again";
    const onclick = () => {
      this.draft.base = other;
      this.#submit.focus();
      this.#save();
    };
    const overwrite = el("button", { type: "button", class: "danger", onclick }, label);
    this.#outcome.append(el("div", { class: "row" }, overwrite));
  }

  /** @param {Bytes | null} saved */
  #close(saved) {
    drafts.delete(this.key);
    if (!this.signal.aborted) this.onClose(saved);
  }
}

/** @param {Bytes} value */
export function isSmallEnoughToEdit(value) {
  return value.length <= (plainText(value) === null ? BINARY_BYTES_MAX : TEXT_BYTES_MAX);
}

/**
 * Explains why a write has failed.
 * @param {unknown} error
 * @param {"saved" | "deleted"} action
 * @param {"unknown" | "not-applied"} outcome Of all attempts together: a retry that fails does not
 *   stop an earlier attempt from being committed.
 */
export function failureNotice(error, action, outcome) {
  if (error instanceof InputError) return el("p", { class: "notice danger" }, error.message);
  if (!(error instanceof ApiError)) throw error;
  let cause = error.status === 401 ? "your login had ended" : error.message;
  // The server's message names the read permission that a conditional write needs.
  if (error.kind === "permission_denied") cause = "you need read and write permission on this key";
  if (outcome === "unknown") {
    return el("p", { class: "notice warn" },
      !isOutcomeUnknown(error) && `The retry failed: ${cause}. `,
      `The outcome is unknown: the key may have been ${action}, or may be ${action} later. `,
      "It is safe to try again, because the write applies only if the key is unchanged.");
  }
  return el("p", { class: "notice danger" }, `Not ${action}: ${cause}.`);
}

/**
 * @param {Bytes} value
 * @returns {Encoded}
 */
function encode(value) {
  const text = plainText(value);
  if (text === null) return escaped(value);
  const hadBackslash = text.includes("\\");
  if (!text.includes("\r")) return { text, encoding: "text", hadBackslash };
  const isMixed = /[\r\n]/.test(text.replaceAll("\r\n", ""));
  if (isMixed) return escaped(value);
  return { text: text.replaceAll("\r\n", "\n"), encoding: "crlf", hadBackslash };
}

/**
 * @param {Bytes} value
 * @returns {Encoded}
 */
function escaped(value) {
  return { text: showEscaped(value), encoding: "escaped", hadBackslash: value.includes("\\") };
}

/** @param {Draft} draft */
function decode({ text, encoding }) {
  if (encoding === "escaped") return parse(text);
  return fromText(encoding === "crlf" ? text.replaceAll("\n", "\r\n") : text);
}
