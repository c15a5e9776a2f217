// The Keys view. It follows the URL's hash, and connects the list, the selected key and the watch.
// Each of the three is restarted only when its own part of the location changes.

import { apiEvents, sleep } from "../api.js";
import { el, icon, setAttributes } from "../dom.js";
import { knownUser, readUser } from "../user.js";
import { Access, keyRange } from "./access.js";
import { RecentChanges } from "./changes.js";
import { KeyDetail, newKeyPanel } from "./detail.js";
import { editEvents, editOfNewKey } from "./edit.js";
import { ESCAPES_HINT, ExactField, encodeKey, tryDecode } from "./encoding.js";
import { KeyList } from "./list.js";
import { listedRanges } from "./listing.js";
import { ChangeFeed, watchQuery } from "./live.js";
import { showReadError, startRefreshing } from "./refresh.js";
import { currentRoute, href, keyHref, scopeOf } from "./route.js";

/** @typedef {import("./route.js").Route} Route */

/** The list follows the fields after this pause in typing. */
const TYPING_PAUSE_MS = 200;

/** No watch reports a new permission, or the loss of one for other keys than its own. */
const PERMISSIONS_POLL_MS = 2000;

/**
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 */
export function mount(root, signal) {
  const problem = el("p", { class: "notice warn", hidden: true });
  root.replaceChildren(problem, el("p", { class: "empty" }, "Loading…"));
  const permissions = new Part(signal);
  /** @param {import("../user.js").User} user */
  const show = (user) => {
    permissions.restartFor(JSON.stringify(user), (signal) => {
      const view = new KeysView(new Access(user), refresh, signal);
      // From here on, the list reports why the server does not respond.
      root.replaceChildren(view.element);
      view.follow();
    });
  };
  const read = async () => show(await readUser(signal));
  const refresh = startRefreshing(read, (error) => showReadError(problem, error), signal);
  apiEvents.addEventListener("login", refresh, { signal });
  // An unsaved edit must be reachable also while the server cannot report the permissions.
  const user = knownUser();
  if (user) show(user);
  void pollPermissions(refresh, signal);
}

/**
 * @param {() => void} refresh
 * @param {AbortSignal} signal
 */
async function pollPermissions(refresh, signal) {
  while (!signal.aborted) {
    await sleep(PERMISSIONS_POLL_MS, signal);
    if (knownUser()?.root === false) refresh();
  }
}

class KeysView {
  #list = new KeyList((isCurrent) => this.#changes.showListState(isCurrent));
  #changes = new RecentChanges();
  /** @type {import("./detail.js").Panel | null} */
  #panel = null;
  #panelSlot = el("div", { class: "panel" });
  #prefix = new ExactField("input", { type: "search", class: "mono", "aria-keyshortcuts": "/" });
  #search = new ExactField("input", {
    type: "search", class: "mono", placeholder: "Part of a name",
  });
  #escapes = el("input", { type: "checkbox", onchange: () => this.#toggleEscapes() });
  #typingTimer = 0;
  #newKey = el("button", { class: "primary", onclick: openNewKey },
    icon("M8 3v10M3 8h10"), "New key");
  element = el("div", { class: "keys" },
    el("div", { class: "keys-bar" },
      el("h1", {}, "Keys"), this.#changes.badge,
      el("label", {}, el("span", { class: "muted" }, "Prefix"), this.#prefix.element),
      el("label", {}, el("span", { class: "muted" }, "Search"), this.#search.element),
      el("label", { class: "muted escapes", title: ESCAPES_HINT }, this.#escapes, "Escapes"),
      this.#newKey),
    this.#list.element,
    el("div", { class: "keys-side stack" }, this.#panelSlot, this.#changes.element));

  /**
   * @param {Access} access
   * @param {() => void} refreshAccess Replaces this view if the permissions have changed.
   * @param {AbortSignal} signal
   */
  constructor(access, refreshAccess, signal) {
    this.access = access;
    this.refreshAccess = refreshAccess;
    this.signal = signal;
    this.parts = { list: new Part(signal), panel: new Part(signal), watch: new Part(signal) };
  }

  follow() {
    const { signal } = this;
    addEventListener("hashchange", () => this.#navigate(true), { signal });
    addEventListener("keydown", (event) => this.#onKeyDown(event), { signal });
    editEvents.addEventListener("response", () => this.#refresh(), { signal });
    for (const field of [this.#prefix, this.#search]) {
      field.oninput = () => {
        clearTimeout(this.#typingTimer);
        this.#typingTimer = setTimeout(() => this.#applyFields(), TYPING_PAUSE_MS);
      };
    }
    this.#navigate(false);
  }

  /** @param {boolean} movesFocus */
  #navigate(movesFocus) {
    if (this.signal.aborted || !location.hash.startsWith("#/keys")) return;
    const [route, { access, parts }] = [currentRoute(), this];
    this.#showInField(this.#prefix, route.prefix);
    this.#showInField(this.#search, route.search);
    const canCreate = access.canEditPartOf(scopeOf(route));
    const isNew = route.action === "new" && (canCreate || Boolean(editOfNewKey(route.prefix)));
    setAttributes(this.#newKey, { hidden: !canCreate });
    this.element.classList.toggle("has-panel", isNew || route.key !== "");

    const keepsList = !parts.list.restartFor(href({ ...route, key: "", action: "" }), (signal) =>
      this.#list.open(route, access, signal));
    parts.panel.restartFor(isNew ? `new ${route.prefix}` : `key ${route.key}`, (signal) => {
      this.#panel = isNew ? newKeyPanel(route.prefix, signal)
        : route.key === "" ? null : new KeyDetail(route.key, access, signal);
      this.#panelSlot.replaceChildren(...(this.#panel ? [this.#panel.element] : []));
      if (movesFocus && this.#panel) this.#panel.focus();
      else if (movesFocus && keepsList) this.#list.focus();
    });
    this.#list.select(route.key);
    this.#watch(route);
  }

  /** @param {Route} route */
  #watch(route) {
    const { access } = this;
    const isKeyShown = route.key !== "" && access.canRead(keyRange(route.key));
    const shown = [...listedRanges(route, access), ...(isKeyShown ? [keyRange(route.key)] : [])];
    const [isIdle, query] = [shown.length === 0, watchQuery(shown, route.prefix, access)];
    this.parts.watch.restartFor(`${isIdle} ${query}`, (signal) => {
      this.#changes.reset(isIdle);
      if (isIdle) return;
      new ChangeFeed({
        refresh: () => this.#refresh(),
        revision: () => this.#list.revision,
        onChanges: (changes) => this.#changes.add(changes),
        onGap: () => this.#changes.add([null]),
        onDenied: this.refreshAccess,
        onState: (state) => this.#changes.showState(state),
      }, signal).follow(query);
    });
  }

  #refresh() {
    this.#list.refresh();
    this.#panel?.refresh();
  }

  /**
   * Leaves the user's own spelling of the same bytes alone.
   * @param {ExactField} field
   * @param {import("./bytes.js").Bytes} bytes
   */
  #showInField(field, bytes) {
    const hasEscapes = this.#escapes.checked;
    if (tryDecode({ text: field.text, hasEscapes }) !== bytes) {
      field.text = encodeKey(bytes, hasEscapes).text;
    }
    field.element.setCustomValidity("");
  }

  /** As in the editor, this changes the text, and never the bytes that it stands for. */
  #toggleEscapes() {
    const hasEscapes = this.#escapes.checked;
    for (const field of [this.#prefix, this.#search]) {
      const bytes = tryDecode({ text: field.text, hasEscapes: !hasEscapes });
      if (bytes !== null) field.text = encodeKey(bytes, hasEscapes).text;
    }
    this.#applyFields();
  }

  #applyFields() {
    clearTimeout(this.#typingTimer);
    if (this.signal.aborted) return;
    const [prefix, search] = [this.#prefix, this.#search].map(({ text, element }) => {
      const bytes = tryDecode({ text, hasEscapes: this.#escapes.checked });
      element.setCustomValidity(bytes === null ? `Invalid escape. ${ESCAPES_HINT}` : "");
      return bytes;
    });
    if (prefix === null || search === null) return;
    const route = currentRoute();
    if (prefix === route.prefix && search === route.search) return;
    const bounds = prefix === route.prefix ? { from: route.from, to: route.to } : {};
    // Typing must not add an entry to the browser's history for each character.
    history.replaceState(null, "", href({ prefix, search, ...bounds }));
    this.#navigate(false);
  }

  /** @param {KeyboardEvent} event */
  #onKeyDown(event) {
    const { key, target } = event;
    if (event.ctrlKey || event.metaKey || event.altKey || event.isComposing) return;
    if (!(target instanceof Element) || this.element.offsetParent === null) return;
    const isField = target === this.#prefix.element || target === this.#search.element;
    if (isField && key === "Enter") {
      this.#applyFields();
      if (target instanceof HTMLInputElement) target.reportValidity();
    } else if (isField && key === "ArrowDown") {
      event.preventDefault();
      this.#list.focus();
    } else if (key === "/" && !target.matches("input, textarea, select")) {
      event.preventDefault();
      this.#prefix.element.focus();
    } else if (key === "Escape" && this.#panelSlot.contains(target)) {
      location.hash = keyHref("");
    }
  }
}

function openNewKey() {
  location.hash = href({ ...currentRoute(), key: "", action: "new" });
}

/** An activity that runs until its input changes or its parent ends. */
class Part {
  /** @type {string | null} */
  #input = null;
  #running = new AbortController();

  /** @param {AbortSignal} parent */
  constructor(parent) {
    parent.addEventListener("abort", () => this.#running.abort());
  }

  /**
   * Returns false, and does nothing, if the activity already runs for `input`.
   * @param {string} input
   * @param {(signal: AbortSignal) => void} start
   */
  restartFor(input, start) {
    if (input === this.#input) return false;
    this.#running.abort();
    [this.#input, this.#running] = [input, new AbortController()];
    start(this.#running.signal);
    return true;
  }
}
