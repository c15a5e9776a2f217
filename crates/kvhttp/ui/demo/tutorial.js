// The tutorial, one chapter at a time, with a button for each of its commands.

import { requestJson, storage } from "../api.js";
import { el, setAttributes, setText } from "../dom.js";
import { parseChapters } from "./markdown.js";
import { createPanel } from "./panel.js";

/** @import { Cluster } from "../cluster/types.js" */
/** @import { Chapter, Step } from "./markdown.js" */

/** In slow motion, a step can take several election timeouts. */
const TIMEOUT_MS = 120_000;

/** The end of a long output, such as a log, is what matters. */
const OUTPUT_LINES_MAX = 6;

const EXAMPLE_TITLE = "Example from a terminal, with other numbers:";

/** The chapter survives a reload, and a visit to the Keys view. */
const STORAGE_KEY = "kvctl-tutorial-chapter";

/** @param {AbortSignal} signal */
export function createTutorial(signal) {
  /** @type {Chapter[]} */
  let chapters = [];
  let servers = 0;
  const menu = el("select", { "aria-label": "Chapter", onchange: () => show() });
  const text = el("div", { class: "chapter", role: "group", "aria-label": "Text", tabindex: 0 });
  const onclick = () => {
    menu.selectedIndex += 1;
    show();
    text.focus();
  };
  const next = el("button", { type: "button", class: "small", onclick }, "Next chapter");

  const show = () => {
    const chapter = chapters[menu.selectedIndex];
    if (!chapter) return;
    storage()?.setItem(STORAGE_KEY, String(menu.selectedIndex));
    const fits = chapter.servers === servers;
    const command = el("code", {}, `kvctl demo --nodes ${chapter.servers}`);
    const notice = el("p", { class: "notice warn" }, "For this chapter, exit and run ", command);
    const parts = chapter.parts.map((part) => {
      return "line" in part ? createStep(part, fits, signal) : part;
    });
    next.hidden = menu.selectedIndex === chapters.length - 1;
    text.replaceChildren(...(fits ? [] : [notice]), ...parts, next);
    text.querySelector(".step button")?.classList.add("primary");
    text.scrollTop = 0;
  };

  const load = async () => {
    try {
      chapters = parseChapters((await requestJson("demo/tutorial", { signal })).markdown);
      menu.replaceChildren(...chapters.map(({ title }) => el("option", {}, title)));
      const stored = Number(storage()?.getItem(STORAGE_KEY) ?? 0);
      const fitting = chapters.findIndex((chapter) => chapter.servers === servers);
      menu.selectedIndex = chapters[stored]?.servers === servers ? stored : Math.max(fitting, 0);
      show();
    } catch (error) {
      setText(text, `Reload the page to see the tutorial: ${/** @type {Error} */ (error).message}`);
    }
  };

  return {
    element: createPanel("tutorial", "Tutorial", el("div", {}, menu, text), { open: true }),
    /** @param {Cluster} cluster */
    update({ members }) {
      if (servers === members.length) return;
      servers = members.length;
      void load();
    },
  };
}

/**
 * @param {Step} step
 * @param {boolean} isEnabled
 * @param {AbortSignal} signal
 */
function createStep({ line, expected }, isEnabled, signal) {
  const [output, example] = [el("pre", { role: "status" }), el("pre", { class: "example" })];
  const run = async () => {
    if (button.ariaDisabled) return;
    // Steps depend on each other, so only one runs at a time.
    const buttons = element.parentElement?.querySelectorAll(".step button") ?? [];
    for (const other of buttons) other.ariaDisabled = "true";
    setAttributes(element, { "aria-busy": "true" });
    setText(output, "waiting… (a request without a response takes 5 s)");
    const { text, hasFailed } = await perform(line, signal);
    for (const other of buttons) other.ariaDisabled = null;
    setAttributes(element, { "aria-busy": false, "data-failed": hasFailed });
    setText(output, text);
    setText(example, [text, ""].includes(expected) ? "" : `${EXAMPLE_TITLE}\n${expected}`);
    markNext(element, button);
  };
  const attributes = { type: "button", class: "small", disabled: !isEnabled, onclick: run };
  const button = el("button", { ...attributes, "aria-label": `Run ${line}` }, "Run");
  const element = el("div", { class: "step" }, button, el("code", {}, line), output, example);
  return element;
}

/**
 * Highlights the step after `step`, and gives it the focus unless the user has moved on.
 * @param {HTMLElement} step
 * @param {HTMLButtonElement} pressed
 */
function markNext(step, pressed) {
  const chapter = step.parentElement;
  if (!chapter) return;
  const buttons = [...chapter.querySelectorAll("button")];
  const next = buttons[buttons.indexOf(pressed) + 1];
  for (const button of buttons) button.classList.toggle("primary", button === next);
  if (document.activeElement === pressed) next?.focus({ preventScroll: true });
  chapter.scrollTo({ top: step.offsetTop - 8 });
}

/**
 * @param {string} line
 * @param {AbortSignal} signal
 */
async function perform(line, signal) {
  try {
    const options = { method: "POST", body: line, signal, timeoutMs: TIMEOUT_MS };
    const { output, error } = await requestJson("demo/tutorial", options);
    // The further lines of an error are hints for the shell.
    if (error !== null) return { text: error.split("\n")[0], hasFailed: true };
    const lines = output.trimEnd().split("\n");
    const omitted = lines.length > OUTPUT_LINES_MAX ? ["…"] : [];
    return { text: [...omitted, ...lines.slice(-OUTPUT_LINES_MAX)].join("\n"), hasFailed: false };
  } catch (error) {
    return { text: /** @type {Error} */ (error).message, hasFailed: true };
  }
}
