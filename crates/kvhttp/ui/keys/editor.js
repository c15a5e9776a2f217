// The form of an edit. It has no state of its own: it passes the user's actions to the edit, and
// `render` derives what it shows from the edit.

import { el, setAttributes, setText } from "../dom.js";
import { diffView } from "./diff.js";
import { ESCAPES_HINT, ExactField, VERBATIM } from "./encoding.js";
import { outcomeOf } from "./outcome.js";
import { ValueView } from "./value.js";

/** @import { Edit, State } from "./edit.js" */
/** @import { Entry } from "./store.js" */

/**
 * The part of the form that depends on the kind of the edit.
 * @typedef {object} Fields
 * @property {HTMLElement} element
 * @property {() => string} render Returns the label of the submit button.
 * @property {() => void} [focus] Without it, the Cancel button gets the focus.
 */

export class Editor {
  /** @type {State | string} The conflict or the text that `#outcome` shows. */
  #rendered = "";
  #outcome = el("div", { class: "stack outcome", role: "alert", tabindex: -1 });
  #cancel = el("button", { type: "button", onclick: () => this.edit.cancel() }, "Cancel");
  #submit = el("button", { class: "primary", title: "Ctrl+Enter" });

  /** @param {Edit} edit */
  constructor(edit) {
    const { intent } = edit;
    this.edit = edit;
    /** @type {Fields} */
    this.fields = intent.kind === "delete" ? deleteFields(edit)
      : intent.kind === "restore" ? restoreFields(edit, intent.version) : textFields(edit);
    const onsubmit = (/** @type {SubmitEvent} */ event) => {
      event.preventDefault();
      edit.submit();
    };
    const onkeydown = (/** @type {KeyboardEvent} */ event) => this.#onKeyDown(event);
    this.element = el("form", { class: "stack editor", onsubmit, onkeydown },
      this.fields.element, this.#outcome,
      el("div", { class: "actions" }, this.#cancel, this.#submit));
    this.#submit.classList.toggle("danger", intent.kind === "delete");
    if (!this.fields.focus) {
      setAttributes(this.element, { role: "alertdialog", "aria-labelledby": "question" });
    }
  }

  focus() {
    if (this.fields.focus) this.fields.focus();
    else this.#cancel.focus();
  }

  render() {
    const { state, canSubmit } = this.edit;
    const isSending = state.phase === "sending";
    const hadFocus = document.activeElement === this.#submit;
    setText(this.#submit, this.fields.render());
    setAttributes(this.#submit, {
      hidden: !canSubmit && !isSending, "aria-disabled": isSending && "true",
    });
    const { tone, text } = outcomeOf(this.edit);
    const shown = state.phase === "conflict" ? state : text;
    // A live region announces each replacement, so typing must not cause one.
    if (shown === this.#rendered) return;
    this.#rendered = shown;
    this.#outcome.replaceChildren(
      ...(text ? [el("p", { class: `notice ${tone}` }, text)] : []),
      ...(state.phase === "conflict" ? this.#conflictParts(state) : []));
    // The focus moves to no other button, so that a second Enter neither overwrites nor discards.
    if (hadFocus && this.#submit.hidden) this.#outcome.focus();
  }

  /** @param {State & {phase: "conflict"}} state */
  #conflictParts({ current, isSameValue }) {
    const { edit } = this;
    const parts = [];
    if (current && !isSameValue && edit.intent.kind !== "restore") {
      const view = new ValueView(`Value at revision ${current.modRevision}`);
      parts.push(view.show(current.value).element);
    }
    if (!edit.canOverwrite) return parts;
    const verb = edit.intent.kind === "delete" ? "Delete" : "Overwrite";
    const label = current ? `${verb} revision ${current.modRevision}` : "Create again";
    const onclick = () => {
      edit.overwrite();
      this.#submit.focus();
    };
    const button = el("button", { type: "button", class: "danger", onclick }, label);
    return [...parts, el("div", { class: "row" }, button)];
  }

  /** @param {KeyboardEvent} event */
  #onKeyDown(event) {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) this.element.requestSubmit();
    if (event.key !== "Escape") return;
    event.stopPropagation();
    // Only the Cancel button discards what the user has typed.
    if (!this.fields.focus || !this.edit.hasWork) this.edit.cancel();
  }
}

/**
 * @param {Edit} edit
 * @returns {Fields}
 */
function textFields(edit) {
  const isNew = edit.intent.kind === "new";
  const name = bytesField(edit, "name", new ExactField("input", { class: "mono", required: true }));
  const value = bytesField(edit, "value", new ExactField("textarea", { rows: 10 }));
  const oninput = () => edit.type({ ttl: ttl.value });
  const ttl = el("input", { placeholder: "Optional, such as 30s or 1h", oninput, ...VERBATIM });
  const hint = el("p", { class: "muted hint" });
  const ttlField = el("label", { class: "field" }, "TTL", ttl);
  return {
    element: el("div", { class: "stack" }, isNew && name.element, value.element, hint, ttlField),
    render() {
      const { draft, base, state } = edit;
      name.render(state.phase === "sending" || base !== null);
      value.render(false);
      // An assignment would move the caret, and end the browser's undo history.
      if (ttl.value !== draft.ttl) ttl.value = draft.ttl;
      ttl.readOnly = state.phase === "sending";
      // Only a write that creates the key can set a TTL.
      ttlField.hidden = replacedBy(edit) !== null;
      setText(hint, ttlHint(edit));
      return base ? "Save" : "Create";
    },
    focus() {
      const [field, caret] = isNew ? [name.input, name.input.value.length] : [value.input, 0];
      field.setSelectionRange(caret, caret);
      field.focus();
    },
  };
}

/**
 * The field for the key or the value, with its switch for escapes and its hint.
 * @param {Edit} edit
 * @param {"name" | "value"} part
 * @param {ExactField} field
 */
function bytesField(edit, part, field) {
  const [label, switchLabel] = part === "name"
    ? ["Key", "Write the key with escapes"]
    : ["Value", "Use escapes, for binary data"];
  field.oninput = () => edit.type({ [part]: { ...edit.draft[part], text: field.text } });
  const escapes = el("input", { type: "checkbox", onchange: () => edit.toggleEscapes(part) });
  const hint = el("p", { class: "muted hint" });
  return {
    input: field.element,
    element: el("div", { class: "stack" },
      el("label", { class: "field" }, label, field.element),
      el("label", { class: "row" }, escapes, switchLabel),
      hint),
    /** @param {boolean} readOnly */
    render(readOnly) {
      const { text, hasEscapes } = edit.draft[part];
      field.text = text;
      field.element.readOnly = readOnly;
      escapes.checked = hasEscapes;
      escapes.disabled = readOnly || edit.state.phase === "sending";
      setText(hint, hasEscapes ? ESCAPES_HINT : literalHint(field));
    },
  };
}

/**
 * Describes what the field holds but does not show as it is.
 * @param {ExactField} field
 */
function literalHint({ text, isMultiline, hasSymbols }) {
  const endings = /(?<!\r)\n/.test(text) ? "both CRLF and LF" : "CRLF";
  return [
    isMultiline && text.includes("\r\n") && `The value has ${endings} line endings.`,
    hasSymbols && "Symbols stand for control characters and invalid UTF-8. Escapes show the bytes.",
  ].filter(Boolean).join(" ");
}

/**
 * @param {Edit} edit
 * @param {Entry} version
 * @returns {Fields}
 */
function restoreFields(edit, version) {
  const element = el("div", { class: "stack" });
  /** @type {Entry | null | undefined} */
  let compared;
  const render = () => {
    const replaced = replacedBy(edit);
    if (replaced !== compared) {
      compared = replaced;
      const effect = replaced
        ? `It replaces revision ${replaced.modRevision}. ${ttlHint(edit)}`
        : "The key is created again, without a TTL.";
      const question = `Restore the value of revision ${version.modRevision}? ${effect}`;
      element.replaceChildren(
        el("p", { id: "question" }, question), diffView(replaced?.value ?? null, version.value));
    }
    return "Restore value";
  };
  return { element, render };
}

/**
 * @param {Edit} edit
 * @returns {Fields}
 */
function deleteFields(edit) {
  const element = el("p", { id: "question" });
  const render = () => {
    const revision = edit.base?.modRevision;
    setText(element, `Delete this key, which was last changed at revision ${revision}?`);
    return "Delete key";
  };
  return { element, render };
}

/**
 * The version that the edit would replace. After a conflict, that is the other client's.
 * @param {Edit} edit
 */
function replacedBy({ state, base, canOverwrite }) {
  return state.phase === "conflict" && canOverwrite ? state.current ?? null : base;
}

/**
 * Says which TTL the key has after the write, wherever the user could expect another.
 * @param {Edit} edit
 */
function ttlHint(edit) {
  const [{ intent, base, draft }, replaced] = [edit, replacedBy(edit)];
  if (replaced?.lease) return "The key keeps its TTL.";
  if (replaced) return base?.lease || draft.ttl ? "The key has no TTL now, and gets none." : "";
  if (intent.kind === "new") return "";
  return "The key is created again. It never expires unless you enter a TTL.";
}
