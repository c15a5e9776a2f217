// Converts keys and values to the text of a field and back, without changing a byte. Text is
// literal unless the user has turned escapes on.

import { el } from "../dom.js";
import {
  escapeLine, escapeLines, fromLenientText, toLenientText, toText, unescapeText,
} from "./bytes.js";

/** @import { Bytes } from "./bytes.js" */

/**
 * @typedef {object} Encoded
 * @property {string} text As from `toLenientText`, so it can represent any bytes.
 * @property {boolean} hasEscapes
 */

/**
 * Text with one UTF-16 code unit for each one that a field shows, so that the field's selection
 * applies to it. It differs from the field's exact text only in that a CRLF is `CRLF_CELL`.
 * @typedef {string} Cells
 */

/** @typedef {{at: number, removed: Cells, inserted: Cells}} Splice */

/** A larger text area responds too slowly to typing. An escape has four characters per byte. */
const TEXT_BYTES_MAX = 256 << 10;
const BINARY_BYTES_MAX = TEXT_BYTES_MAX / 4;

/** Chromium lays out the field again for each line that a script types, which can take seconds. */
const TYPED_LINES_MAX = 50;

/** A lone surrogate that `toLenientText` never yields. */
const CRLF_CELL = "\udc0a";

/** What a browser would drop, replace or hide in a field of one line, and in a text area. */
const UNSAFE_IN_LINE = /[\p{Cc}\p{Cs}]/gu;
const UNSAFE_IN_LINES = /(?![\t\n])[\p{Cc}\p{Cs}]/gu;

/** Plain text on the clipboard cannot hold invalid bytes, and Windows changes its line endings. */
const EXACT_TYPE = "application/x-kvctl-text+json";

/** Keeps a browser from correcting keys and values, and from sending them to a spell checker. */
export const VERBATIM = {
  spellcheck: "false", autocapitalize: "none", autocomplete: "off", autocorrect: "off",
};

export const ESCAPES_HINT =
  "Write \\xNN for any byte, \\r for a carriage return and \\\\ for a backslash.";

/** @param {Bytes} value */
export function isSmallEnoughToEdit(value) {
  const text = toText(value);
  const isBinary = text === null || /[^\P{Cc}\t\n\r]/u.test(text);
  return value.length <= (isBinary ? BINARY_BYTES_MAX : TEXT_BYTES_MAX);
}

/**
 * @param {Bytes} key
 * @param {boolean} hasEscapes
 * @returns {Encoded}
 */
export function encodeKey(key, hasEscapes) {
  return { text: hasEscapes ? escapeLine(key) : toLenientText(key), hasEscapes };
}

/**
 * @param {Bytes} value
 * @param {boolean} hasEscapes
 * @returns {Encoded}
 */
export function encodeValue(value, hasEscapes) {
  return { text: hasEscapes ? escapeLines(value) : toLenientText(value), hasEscapes };
}

/**
 * Throws an `InputError` for an invalid escape.
 * @param {Encoded} encoded
 */
export function decode({ text, hasEscapes }) {
  return hasEscapes ? unescapeText(text) : fromLenientText(text);
}

/**
 * Returns null for an invalid escape, which is normal while the user is typing one.
 * @param {Encoded} encoded
 */
export function tryDecode(encoded) {
  try {
    return decode(encoded);
  } catch {
    return null;
  }
}

/**
 * The text that a field of one line shows for `text`.
 * @param {string} text From `toLenientText`.
 */
export function withSymbols(text) {
  return text.replace(UNSAFE_IN_LINE, symbolOf);
}

/**
 * A field that keeps exactly what was typed, pasted or assigned. A text area turns each CR and CRLF
 * into LF, and an input drops line breaks. So the element only shows the text, with a symbol for
 * each control character and invalid byte, and every change to it is repeated on the exact text.
 */
export class ExactField {
  /** Runs after the user has changed the text. */
  oninput = () => {};
  /** @type {Cells} */
  #cells = "";
  /** @type {Splice[]} The changes that the browser can undo, latest last. */
  #done = [];
  /** @type {Splice[]} */
  #undone = [];
  /** @type {Splice | null} What the next `input` event does, if it is known in advance. */
  #expected = null;
  /** @type {Cells} The latest drop. When text is moved, its deletion is reported first. */
  #dropped = "";
  #isInserting = false;

  /**
   * @param {"input" | "textarea"} tag
   * @param {import("../dom.js").Attributes} attributes
   */
  constructor(tag, attributes) {
    this.isMultiline = tag === "textarea";
    this.element = el(tag, {
      ...attributes,
      ...VERBATIM,
      onbeforeinput: (event) => this.#onBeforeInput(event),
      oninput: (event) => this.#isInserting || this.#onInput(event.inputType),
      onpaste: (event) => this.#insert(event, textOf(event.clipboardData)),
      ondrop: (event) => (this.#dropped = this.#toCells(textOf(event.dataTransfer))),
      oncopy: (event) => this.#onCopy(event),
      oncut: (event) => this.#onCopy(event),
      ondragstart: (event) => this.#exportSelection(event.dataTransfer),
    });
  }

  /** The exact text, as from `toLenientText`. */
  get text() {
    return fromCells(this.#cells);
  }

  set text(text) {
    // An assignment moves the caret, and ends the browser's undo history.
    if (text === this.text) return;
    [this.#cells, this.#done, this.#undone] = [this.#toCells(text), [], []];
    this.element.value = this.#show(this.#cells);
  }

  /** Whether the element shows a symbol in place of a control character or an invalid byte. */
  get hasSymbols() {
    return this.#show(this.#cells) !== this.text.replaceAll("\r\n", "\n");
  }

  get #selection() {
    return { start: this.element.selectionStart ?? 0, end: this.element.selectionEnd ?? 0 };
  }

  /** @param {string} text */
  #toCells(text) {
    return this.isMultiline ? text.replaceAll("\r\n", CRLF_CELL) : text;
  }

  /** @param {Cells} cells */
  #show(cells) {
    if (!this.isMultiline) return withSymbols(cells);
    return cells.replace(UNSAFE_IN_LINES, (it) => (it === CRLF_CELL ? "\n" : symbolOf(it)));
  }

  /**
   * @param {Cells} inserted
   * @returns {Splice}
   */
  #replacingSelection(inserted) {
    const { start, end } = this.#selection;
    return { at: start, removed: this.#cells.slice(start, end), inserted };
  }

  /** @param {InputEvent} event */
  #onBeforeInput(event) {
    const { inputType, data } = event;
    if (this.#isInserting || inputType === "insertFromPaste") return;
    this.#expected = null;
    if (inputType === "insertText" && data) {
      this.#insert(event, wellFormed(data));
    } else if (this.isMultiline && ["insertLineBreak", "insertParagraph"].includes(inputType)) {
      this.#expected = this.#replacingSelection(lineEndingAt(this.#cells, this.#selection.start));
    }
  }

  /**
   * @param {Event} event Its default action replaces the selection with `text`.
   * @param {string} text
   */
  #insert(event, text) {
    this.#expected = null;
    if (text === "" || this.element.readOnly) return;
    this.#expected = this.#replacingSelection(this.#toCells(text));
    const shown = this.#show(this.#expected.inserted);
    // A browser pastes many lines in one fast step, but types them one by one.
    const isLeftToBrowser = event.type === "paste"
      ? shown === text.replaceAll("\r\n", "\n")
      : shown === text && !text.includes("\n");
    if (isLeftToBrowser) return;
    event.preventDefault();
    this.#isInserting = true;
    // Without this command, `#onInput` assigns the text, which cannot be undone.
    const isShort = shown.split("\n").length <= TYPED_LINES_MAX;
    if (isShort) document.execCommand("insertText", false, shown);
    this.#isInserting = false;
    this.#onInput("insertText");
  }

  /** @param {string | undefined} inputType */
  #onInput(inputType) {
    const isReplayed = inputType === "historyUndo" ? this.#replay(this.#done, this.#undone)
      : inputType === "historyRedo" && this.#replay(this.#undone, this.#done);
    if (!isReplayed) {
      const expected = inputType?.startsWith("insert") ? this.#expected : null;
      const splice = expected ?? this.#findSplice(inputType === "insertFromDrop");
      this.#cells = apply(this.#cells, splice);
      this.#done.push(splice);
      this.#undone = [];
      const [shown, caret] = [this.#show(this.#cells), splice.at + splice.inserted.length];
      if (this.element.value !== shown) {
        this.element.value = shown;
        this.element.setSelectionRange(caret, caret);
      }
    }
    this.#expected = null;
    this.oninput();
  }

  /**
   * Finds what the browser has changed. A change ends at the caret, which tells which of several
   * adjacent line breaks or symbols was deleted.
   * @param {boolean} isDrop
   * @returns {Splice}
   */
  #findSplice(isDrop) {
    const [before, after] = [this.#show(this.#cells), this.element.value];
    const [shorter, caret] = [Math.min(before.length, after.length), this.#selection.end];
    if (isDrop && this.#dropped !== "") {
      return { at: caret - (after.length - before.length), removed: "", inserted: this.#dropped };
    }
    let [head, tail] = [0, 0];
    const isTailEqual = () => head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail);
    while (tail < after.length - caret && isTailEqual()) tail += 1;
    while (head + tail < shorter && before[head] === after[head]) head += 1;
    while (isTailEqual()) tail += 1;
    const removed = this.#cells.slice(head, before.length - tail);
    return { at: head, removed, inserted: after.slice(head, after.length - tail) };
  }

  /**
   * Follows an undo or a redo, which can span several changes, by reverting changes until the
   * element's text is reached. Returns false if it is never reached.
   * @param {Splice[]} from
   * @param {Splice[]} to
   */
  #replay(from, to) {
    const shown = this.element.value;
    /** @type {Splice[]} */
    const reverted = [];
    let cells = this.#cells;
    for (const { at, removed, inserted } of from.toReversed()) {
      const inverse = { at, removed: inserted, inserted: removed };
      cells = apply(cells, inverse);
      reverted.push(inverse);
      if (cells.length !== shown.length || this.#show(cells) !== shown) continue;
      this.#cells = cells;
      from.length -= reverted.length;
      to.push(...reverted);
      return true;
    }
    return false;
  }

  /** @param {ClipboardEvent} event */
  #onCopy(event) {
    if (!this.#exportSelection(event.clipboardData)) return;
    event.preventDefault();
    if (event.type === "cut" && !this.element.readOnly) document.execCommand("delete");
  }

  /**
   * Returns false if nothing is selected.
   * @param {DataTransfer | null} transfer
   */
  #exportSelection(transfer) {
    const text = fromCells(this.#replacingSelection("").removed);
    if (text === "" || !transfer) return false;
    transfer.setData("text/plain", wellFormed(text));
    transfer.setData(EXACT_TYPE, JSON.stringify(text));
    return true;
  }
}

/**
 * @param {Cells} cells
 * @param {Splice} splice
 */
function apply(cells, { at, removed, inserted }) {
  return cells.slice(0, at) + inserted + cells.slice(at + removed.length);
}

/** @param {Cells} cells */
function fromCells(cells) {
  // `replaceAll` would also match the second half of a surrogate pair.
  return cells.replace(/\p{Cs}/gu, (it) => (it === CRLF_CELL ? "\r\n" : it));
}

/**
 * The Enter key has no line ending of its own, so it takes that of the line that it splits. The
 * last line takes that of the line before it.
 * @param {Cells} cells
 * @param {number} at
 */
function lineEndingAt(cells, at) {
  const endings = [...cells.matchAll(new RegExp(`[\n${CRLF_CELL}]`, "gu"))];
  return (endings.find((it) => it.index >= at) ?? endings.at(-1))?.[0] ?? "\n";
}

/**
 * A character of Unicode's Control Pictures, or else the replacement character.
 * @param {string} character
 */
function symbolOf(character) {
  if (character < " ") return String.fromCharCode(0x2400 + character.charCodeAt(0));
  return character === "\x7f" ? "\u2421" : "\ufffd";
}

/** @param {DataTransfer | null} transfer */
function textOf(transfer) {
  const exact = transfer?.getData(EXACT_TYPE);
  return exact ? String(JSON.parse(exact)) : wellFormed(transfer?.getData("text/plain") ?? "");
}

/**
 * Replaces lone surrogates, which stand for invalid bytes only within the page.
 * @param {string} text
 */
function wellFormed(text) {
  return text.replace(/\p{Cs}/gu, "\ufffd");
}
