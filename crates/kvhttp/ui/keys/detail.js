// The selected key: its value, revisions, TTL and history, and the controls that change it.

import { ApiError, apiEvents, sleep } from "../api.js";
import { el, icon, setAttributes, setText } from "../dom.js";
import { keyRange } from "./access.js";
import { Edit, editEvents, editOfKey, editOfNewKey } from "./edit.js";
import { Editor } from "./editor.js";
import { isSmallEnoughToEdit } from "./encoding.js";
import { showDuration } from "./format.js";
import { HistoryView } from "./history.js";
import { outcomeOf } from "./outcome.js";
import { showReadError, startRefreshing } from "./refresh.js";
import { currentRoute, folderOf, href, keyHref, scopeOf } from "./route.js";
import { readKey, readLease } from "./store.js";
import { exactSpelling, keyName } from "./text.js";
import { ValueView } from "./value.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */
/** @typedef {import("./store.js").Entry} Entry */
/** @typedef {{element: HTMLElement, focus: () => void, refresh: () => void}} Panel */

const TOO_LARGE = "This value is too large to edit here. Download it, and use kvctl set.";

/** The holder of a lease can renew it at any time, and no watch reports that. */
const LEASE_POLL_MS = 1000;

export class KeyDetail {
  /** @type {Entry | null | undefined} Null if the key does not exist. */
  #entry = undefined;
  /** @type {Editor | null} The form of the key's latest edit, which may have ended. */
  #editor = null;
  /** @type {HistoryView | null} */
  #history = null;
  /** The revision of the user's latest write in this panel. */
  #writtenRevision = 0;
  #lease = new AbortController();
  #title = el("h2", { class: "key-title", tabindex: -1 });
  #edit = el("button", { onclick: () => this.#begin({ kind: "update", key: this.key }) }, "Edit");
  #delete = el("button", {
    class: "danger", onclick: () => this.#begin({ kind: "delete", key: this.key }),
  }, "Delete");
  #controls = el("div", { class: "row", hidden: true });
  #problem = el("p", { class: "notice warn", hidden: true });
  #outcome = el("p", { role: "status" });
  #missing = el("p", { class: "empty", hidden: true }, "This key does not exist.");
  #facts = { modified: el("dd"), created: el("dd"), version: el("dd"), ttl: el("dd") };
  #factList = el("dl", { class: "facts", hidden: true },
    fact("Mod revision", this.#facts.modified), fact("Create revision", this.#facts.created),
    fact("Version", this.#facts.version), fact("TTL", this.#facts.ttl));
  #value = new ValueView("Value");
  #tooLarge = el("p", { class: "muted", hidden: true }, TOO_LARGE);
  #form = el("div");
  element = el("div", { class: "stack" },
    el("section", { class: "card", "aria-label": "Key" },
      el("div", { class: "card-head key-head" }, this.#title, this.#controls, closeButton()),
      el("div", { class: "card-body stack" },
        this.#problem, this.#outcome, this.#factList, this.#missing, this.#form,
        this.#value.element, this.#tooLarge)));

  /**
   * @param {Bytes} key
   * @param {import("./access.js").Access} access
   * @param {AbortSignal} signal
   */
  constructor(key, access, signal) {
    this.key = key;
    this.canEdit = access.canEdit(key);
    this.signal = signal;
    this.refresh = () => {};
    this.#title.append(keyName(key));
    const spelling = exactSpelling(key);
    if (spelling) this.#factList.append(fact("Exact name", el("dd", { class: "mono" }, spelling)));
    const readOnly = el("span", { class: "badge" }, "Read-only");
    this.#controls.append(...(this.canEdit ? [this.#edit, this.#delete] : [readOnly]));
    signal.addEventListener("abort", () => this.#lease.abort());
    editEvents.addEventListener("change", () => this.#onEditChange(), { signal });
    // The user gets the text of an edit back also after losing the permission for its key.
    const edit = editOfKey(key);
    if (edit) this.#showEdit(edit);
    this.#render();
    if (!access.canRead(keyRange(key))) {
      setText(this.#problem, "You do not have permission to read this key.");
      this.#problem.hidden = false;
      return;
    }
    // A lease cannot be read with a client certificate alone.
    const retryLease = () => this.#followLease(this.#entry?.lease ?? null);
    apiEvents.addEventListener("login", retryLease, { signal });
    this.refresh =
      startRefreshing(() => this.#read(), (error) => showReadError(this.#problem, error), signal);
  }

  focus() {
    this.#title.focus();
  }

  async #read() {
    const previous = this.#entry;
    const entry = await readKey(this.key, previous ?? null, this.signal);
    // The user's own write has ended during this read, and may be newer. Another read follows.
    if (this.#entry !== previous) return;
    if (entry !== previous) this.#showEntry(entry);
    // A key that is still missing may have been created and deleted since the previous read.
    else if (entry === null) this.#history?.refresh();
    const edit = this.#editor?.edit;
    const isOutdated = edit?.state.phase === "applied" &&
      edit.state.written.entry?.modRevision !== entry?.modRevision;
    if (isOutdated) edit.cancel();
    if (this.#history) return;
    this.#history = new HistoryView(this.key, {
      offer: (version) => this.#offerRestore(version),
      restore: (version) => this.#begin({ kind: "restore", key: this.key, version }),
    }, this.signal);
    this.element.append(this.#history.element);
  }

  /** @param {Entry | null} entry */
  #showEntry(entry) {
    if (entry?.lease !== this.#entry?.lease) this.#followLease(entry?.lease ?? null);
    this.#entry = entry;
    if (entry) {
      setText(this.#facts.modified, String(entry.modRevision));
      setText(this.#facts.created, String(entry.createRevision));
      setText(this.#facts.version, String(entry.version));
      this.#value.show(entry.value);
    }
    this.#edit.disabled = entry !== null && !isSmallEnoughToEdit(entry.value);
    this.#history?.refresh();
    this.#render();
  }

  /** @param {import("./edit.js").Intent} intent */
  #begin(intent) {
    this.#editor?.edit.cancel();
    this.#showEdit(new Edit(intent, this.#entry ?? null));
    this.#editor?.focus();
  }

  /** @param {Edit} edit */
  #showEdit(edit) {
    this.#editor = new Editor(edit);
    this.#form.replaceChildren(this.#editor.element);
    edit.showUntil(this.signal);
  }

  #onEditChange() {
    const state = this.#editor?.edit.state;
    // The result of a write is shown at once, so that the next edit is not based on the old value.
    if (state?.phase === "applied" && state.written.revision > this.#writtenRevision) {
      const { revision, entry } = state.written;
      this.#writtenRevision = revision;
      if (revision > (this.#entry?.modRevision ?? 0)) this.#showEntry(entry);
    }
    this.#render();
  }

  #render() {
    const [entry, edit] = [this.#entry, this.#editor?.edit];
    const isApplied = edit?.state.phase === "applied";
    const hasForm = edit !== undefined && !isApplied && edit.state.phase !== "closed";
    const showsValue = Boolean(entry) && (!hasForm || edit.intent.kind === "delete");
    const hadFocus = this.#form.contains(document.activeElement);
    const { tone, text } = isApplied ? outcomeOf(edit) : { tone: "", text: "" };
    setAttributes(this.#outcome, { class: isApplied ? `notice ${tone}` : "outcome" });
    setText(this.#outcome, text);
    setAttributes(this.#factList, { hidden: !entry });
    setAttributes(this.#missing, { hidden: entry !== null || hasForm });
    setAttributes(this.#controls, { hidden: !entry || hasForm });
    setAttributes(this.#value.element, { hidden: !showsValue });
    setAttributes(this.#tooLarge, { hidden: !(showsValue && this.canEdit && this.#edit.disabled) });
    setAttributes(this.#form, { hidden: !hasForm });
    this.#history?.renderRows();
    if (hasForm) this.#editor?.render();
    else this.#form.replaceChildren();
    if (hadFocus && !hasForm) this.#title.focus();
  }

  /** @param {Entry} version */
  #offerRestore({ modRevision }) {
    if (!this.canEdit || modRevision === this.#entry?.modRevision) return "none";
    return this.#editor?.edit.hasWork ? "blocked" : "enabled";
  }

  /** @param {string | null} lease */
  async #followLease(lease) {
    this.#lease.abort();
    const { signal } = (this.#lease = new AbortController());
    setText(this.#facts.ttl, lease === null ? "none" : "…");
    setAttributes(this.#facts.ttl, { title: lease && `Lease ${lease}` });
    while (lease !== null && !signal.aborted) {
      try {
        const { remaining, granted } = await readLease(lease, signal);
        const left = `${showDuration(remaining)} of ${showDuration(granted)}`;
        setText(this.#facts.ttl, remaining < 0 ? "expired" : left);
      } catch (error) {
        if (signal.aborted) return;
        if (!(error instanceof ApiError)) throw error;
        setText(this.#facts.ttl, `lease ${lease}`);
        if (error.status === 403) return;
      }
      await sleep(LEASE_POLL_MS, signal);
    }
  }
}

/**
 * @param {Bytes} prefix
 * @param {AbortSignal} signal
 * @returns {Panel}
 */
export function newKeyPanel(prefix, signal) {
  const edit = editOfNewKey(prefix) ?? new Edit({ kind: "new", prefix }, null);
  const editor = new Editor(edit);
  editEvents.addEventListener("change", () => {
    const { key, state: { phase } } = edit;
    if (phase !== "applied" && phase !== "closed") return editor.render();
    const { start, end } = scopeOf(currentRoute());
    if (phase === "closed") location.hash = keyHref("");
    else if (start <= key && key < end) location.hash = keyHref(key);
    else location.hash = href({ prefix: folderOf(key), key });
  }, { signal });
  edit.showUntil(signal);
  const element = el("section", { class: "card", "aria-label": "New key" },
    el("div", { class: "card-head key-head" }, el("h2", {}, "New key"), closeButton()),
    el("div", { class: "card-body" }, editor.element));
  return { element, focus: () => editor.focus(), refresh: () => {} };
}

/**
 * @param {string} name
 * @param {HTMLElement} value
 */
function fact(name, value) {
  return el("div", {}, el("dt", {}, name), value);
}

function closeButton() {
  const onclick = () => (location.hash = keyHref(""));
  const attributes = { class: "quiet close", "aria-label": "Close", title: "Close (Esc)", onclick };
  return el("button", attributes, icon("M4 4l8 8M12 4l-8 8"));
}
