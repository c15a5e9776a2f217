// The form of an edit. It has no state of its own: it passes the user's actions to the edit, and
// `render` derives what it shows from the edit.

import { el, setAttributes, setText } from "../dom.js";
import { diffView } from "./diff.js";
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
  const oninput = () => edit.type({ name: name.value, ttl: ttl.value, text: text.value });
  const name = el("input", { class: "mono", required: true, oninput, ...VERBATIM });
  const ttl = el("input", { placeholder: "Optional, such as 30s or 1h", oninput, ...VERBATIM });
  const text = el("textarea", { rows: 10, oninput, ...VERBATIM });
  const escapes = el("input", { type: "checkbox", onchange: () => edit.toggleEscapes() });
  const hint = el("p", { class: "muted hint" });
  const ttlField = el("label", { class: "field" }, "TTL", ttl);
  return {
    element: el("div", { class: "stack" },
      isNew && el("label", { class: "field" }, "Key", name),
      el("label", { class: "field" }, "Value", text),
      el("label", { class: "row" }, escapes, "Use escapes, for binary data"),
      hint,
      ttlField),
    render() {
      const { draft, base, state } = edit;
      // An assignment would move the caret, and end the browser's undo history.
      if (name.value !== draft.name) name.value = draft.name;
      if (ttl.value !== draft.ttl) ttl.value = draft.ttl;
      if (text.value !== draft.text) text.value = draft.text;
      escapes.checked = draft.encoding === "escaped";
      escapes.disabled = state.phase === "sending";
      name.readOnly = state.phase === "sending" || base !== null;
      ttl.readOnly = state.phase === "sending";
      // Only a write that creates the key can set a TTL.
      ttlField.hidden = replacedBy(edit) !== null;
      setText(hint, `${HINTS[draft.encoding]} ${ttlHint(edit)}`.trim());
      return base ? "Save" : "Create";
    },
    focus() {
      const [field, caret] = isNew ? [name, name.value.length] : [text, 0];
      field.setSelectionRange(caret, caret);
      field.focus();
    },
  };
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
