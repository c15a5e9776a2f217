// Shows a value as text, as indented JSON or in hexadecimal. Laying out a megabyte of text would
// freeze the page, so only the beginning of a large value is shown, and the whole is a download.

import { el, icon, setAttributes, setText } from "../dom.js";
import { cut, toArray, toLenientText, toText } from "./bytes.js";
import { hexDump, indentJson, isJsonDocument, showSize } from "./format.js";
import { markedBlock } from "./text.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */
/** @typedef {"Text" | "JSON" | "Hex"} Format */

const TEXT_LENGTH_MAX = 32 << 10;
const BINARY_BYTES_MAX = 8 << 10;

/** @type {Format[]} */
const FORMATS = ["Text", "JSON", "Hex"];

export class ValueView {
  /** @type {Bytes} */
  #value = "";
  /** @type {Format | null} The user's choice, which lasts while the value changes. */
  #chosen = null;
  #size = el("span", { class: "muted" });
  #content = el("pre", { class: "value", tabindex: 0, role: "group" });
  #note = el("p", { class: "muted" });
  #buttons = FORMATS.map((format) =>
    el("button", { type: "button", class: "small", onclick: () => this.#choose(format) }, format));

  /** @param {string} title */
  constructor(title) {
    const save = el("button", {
      type: "button", class: "small quiet", title: "Download", "aria-label": "Download",
      onclick: () => download(this.#value),
    }, icon("M8 2.5v8M4.5 7L8 10.5 11.5 7M3 13.5h10"));
    this.#content.ariaLabel = title;
    this.element = el("div", { class: "value-view" },
      el("div", { class: "row" },
        el("h3", {}, title),
        this.#size,
        el("div", { class: "formats", role: "group", "aria-label": "Format" },
          ...this.#buttons, save)),
      this.#content,
      this.#note);
  }

  /** @param {Bytes} value */
  show(value) {
    this.#value = value;
    const text = toText(value);
    const isJson = text !== null && isJsonDocument(text);
    const chosen = this.#chosen === "JSON" && !isJson ? null : this.#chosen;
    const format = chosen ?? (text === null ? "Hex" : "Text");
    for (const button of this.#buttons) {
      const hidden = button.textContent === "JSON" && !isJson;
      setAttributes(button, { hidden, "aria-pressed": String(button.textContent === format) });
    }
    const { shown, isPartial } = render(value, text, format);
    setText(this.#size, showSize(value.length));
    this.#content.replaceChildren(markedBlock(shown));
    setAttributes(this.#content, { "data-format": format, "data-json": isJson });
    const notes = [
      format === "Text" && text === null && "Bytes that are not UTF-8 are shown as \\xNN.",
      format === "Text" && shown.includes("\r\n") && "The value has CRLF line endings.",
      isPartial && "Only the beginning is shown. Download the value to see all of it.",
    ];
    setText(this.#note, notes.filter(Boolean).join(" "));
    return this;
  }

  /** @param {Format} format */
  #choose(format) {
    this.#chosen = format;
    this.show(this.#value);
  }
}

/**
 * @param {Bytes} value
 * @param {string | null} text
 * @param {Format} format
 */
function render(value, text, format) {
  if (text === null || format === "Hex") {
    const start = cut(value, BINARY_BYTES_MAX);
    const width = matchMedia("(width < 640px)").matches ? 8 : 16;
    const shown = format === "Hex" ? hexDump(start, width) : toLenientText(start);
    return { shown, isPartial: start.length < value.length };
  }
  const whole = format === "JSON" ? indentJson(text, TEXT_LENGTH_MAX) : text;
  // The cut must not leave half of a surrogate pair.
  const shown = whole.slice(0, TEXT_LENGTH_MAX).replace(/\p{Cs}$/u, "");
  return { shown, isPartial: shown.length < whole.length };
}

/** @param {Bytes} value */
function download(value) {
  const blob = new Blob([toArray(value)], { type: "application/octet-stream" });
  const href = URL.createObjectURL(blob);
  el("a", { href, download: "value.bin" }).click();
  // Some browsers read the URL only after the click has returned.
  setTimeout(() => URL.revokeObjectURL(href), 10_000);
}
