// The selected key: its value, revisions, TTL and history, and the controls that change it.

import { ApiError, apiEvents, sleep } from "../api.js";
import { el, icon, setAttributes, setText } from "../dom.js";
import { keyRange } from "./access.js";
import { showKey } from "./bytes.js";
import { Editor, drafts, failureNotice, isSmallEnoughToEdit } from "./editor.js";
import { showDuration } from "./format.js";
import { HistoryView } from "./history.js";
import { showReadError, startRefreshing } from "./refresh.js";
import { currentRoute, folderOf, href, keyHref, scopeOf } from "./route.js";
import { deleteKey, isOutcomeUnknown, readKey, readLease } from "./store.js";
import { ValueView } from "./value.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */
/** @typedef {import("./store.js").Entry} Entry */
/** @typedef {{element: HTMLElement, focus: () => void, refresh: () => void}} Panel */

/** The holder of a lease can renew it at any time, and no watch reports that. */
const LEASE_POLL_MS = 1000;

export class KeyDetail {
  /** @type {Entry | null | undefined} Null if the key does not exist. */
  #entry = undefined;
  /** @type {HistoryView | null} */
  #history = null;
  /** The mod revision that a delete with an unknown outcome was for. */
  #maybeDeleted = 0;
  #lease = new AbortController();
  #title = el("h2", { class: "key-title mono", tabindex: -1, dir: "ltr" });
  #edit = el("button", { onclick: () => this.#openEditor()?.focus() }, "Edit");
  #delete = el("button", { class: "danger", onclick: () => this.#confirmDelete() }, "Delete");
  #controls = el("div", { class: "row", hidden: true });
  #problem = el("p", { class: "notice warn", hidden: true });
  #outcome = el("div", { class: "outcome", role: "status" });
  #missing = el("p", { class: "empty", hidden: true }, "This key does not exist.");
  #facts = { modified: el("dd"), created: el("dd"), version: el("dd"), ttl: el("dd") };
  #factList = el("dl", { class: "facts", hidden: true },
    fact("Mod revision", this.#facts.modified), fact("Create revision", this.#facts.created),
    fact("Version", this.#facts.version), fact("TTL", this.#facts.ttl));
  #value = new ValueView("Value");
  /** Holds the editor or the confirmation of a delete. */
  #task = el("div", { class: "task" });
  element = el("div", { class: "stack" },
    el("section", { class: "card", "aria-label": "Key" },
      el("div", { class: "card-head key-head" }, this.#title, this.#controls, closeButton()),
      el("div", { class: "card-body stack" },
        this.#problem, this.#outcome, this.#factList, this.#missing, this.#task,
        this.#value.element)));

  /**
   * @param {Bytes} key
   * @param {import("./access.js").Access} access
   * @param {() => void} onWrite
   * @param {AbortSignal} signal
   */
  constructor(key, access, onWrite, signal) {
    this.key = key;
    this.onWrite = onWrite;
    this.signal = signal;
    this.#title.append(showKey(key));
    this.#value.element.hidden = true;
    this.refresh = () => {};
    if (!access.canRead(keyRange(key))) {
      this.#report("warn", "You do not have permission to read this key.");
      return;
    }
    if (access.canEdit(key)) {
      this.#controls.append(this.#edit, this.#delete);
      if (drafts.has(key)) this.#openEditor();
    } else {
      this.#controls.append(el("span", { class: "badge" }, "Read-only"));
    }
    signal.addEventListener("abort", () => this.#lease.abort());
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
    const entry = (this.#entry = await readKey(this.key, previous ?? null, this.signal));
    if (entry === previous) return;
    if (entry) {
      setText(this.#facts.modified, String(entry.modRevision));
      setText(this.#facts.created, String(entry.createRevision));
      setText(this.#facts.version, String(entry.version));
      this.#value.show(entry.value);
    }
    if (entry?.lease !== previous?.lease) this.#followLease(entry?.lease ?? null);
    this.#showParts();
    if (this.#history) return this.#history.refresh();
    this.#history = new HistoryView(this.key, this.signal);
    this.element.append(this.#history.element);
  }

  #showParts() {
    const [exists, task] = [Boolean(this.#entry), this.#task.firstElementChild];
    setAttributes(this.#factList, { hidden: !exists });
    setAttributes(this.#missing, { hidden: this.#entry !== null });
    setAttributes(this.#controls, { hidden: !exists || task !== null });
    setAttributes(this.#value.element, { hidden: !exists || task?.matches(".editor") });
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

  #openEditor() {
    const base = this.#entry ?? null;
    if (base && !isSmallEnoughToEdit(base.value)) {
      this.#report("warn", "This value is too large to edit here. Download it, and use kvctl set.");
      return null;
    }
    /** @param {Bytes | null} saved */
    const onClose = (saved) => {
      this.#endTask(this.#edit);
      if (saved === null) return;
      this.#report("ok", "Saved.");
      this.onWrite();
    };
    const editor = new Editor({ key: this.key, base, onClose }, this.signal);
    this.#startTask(editor.element);
    return editor;
  }

  #confirmDelete() {
    const base = this.#entry;
    if (!base) return;
    const dismiss = () => this.#endTask(this.#delete);
    const onclick = async () => {
      confirm.disabled = cancel.disabled = true;
      await this.#deleteVersion(base);
      this.#endTask(this.#title);
      this.onWrite();
    };
    const onkeydown = (/** @type {KeyboardEvent} */ event) => {
      if (event.key !== "Escape") return;
      event.stopPropagation();
      dismiss();
    };
    const cancel = el("button", { onclick: dismiss }, "Cancel");
    const confirm = el("button", { class: "primary danger", onclick }, "Delete key");
    const question = `Delete this key, which was last changed at revision ${base.modRevision}?`;
    this.#startTask(
      el("div", { class: "confirm", role: "alertdialog", "aria-label": question, onkeydown },
        el("p", {}, question), el("div", { class: "actions" }, cancel, confirm)));
    cancel.focus();
  }

  /** @param {Entry} base */
  async #deleteVersion(base) {
    const isRetry = this.#maybeDeleted === base.modRevision;
    try {
      if (await deleteKey(base)) return this.#report("ok", "Deleted.");
      const cause = `the key has changed since revision ${base.modRevision}`;
      this.#report("warn", isRetry
        ? `This attempt failed: ${cause}. Your earlier attempt may have deleted it.`
        : `Not deleted: ${cause}.`);
    } catch (error) {
      if (isOutcomeUnknown(error)) this.#maybeDeleted = base.modRevision;
      const outcome = this.#maybeDeleted === base.modRevision ? "unknown" : "not-applied";
      this.#outcome.replaceChildren(failureNotice(error, "deleted", outcome));
    }
  }

  /** @param {HTMLElement} element */
  #startTask(element) {
    this.#outcome.replaceChildren();
    this.#task.replaceChildren(element);
    this.#showParts();
  }

  /** @param {HTMLElement} focused */
  #endTask(focused) {
    this.#task.replaceChildren();
    this.#showParts();
    (this.#entry ? focused : this.#title).focus();
  }

  /**
   * @param {"ok" | "warn"} style
   * @param {string} text
   */
  #report(style, text) {
    this.#outcome.replaceChildren(el("p", { class: `notice ${style}` }, text));
  }
}

/**
 * @param {Bytes} prefix
 * @param {() => void} onWrite
 * @param {AbortSignal} signal
 * @returns {Panel}
 */
export function newKeyPanel(prefix, onWrite, signal) {
  /** @param {Bytes | null} key */
  const onClose = (key) => {
    const { start, end } = scopeOf(currentRoute());
    const isElsewhere = key !== null && (key < start || key >= end);
    location.hash = isElsewhere ? href({ prefix: folderOf(key), key }) : keyHref(key ?? "");
    onWrite();
  };
  const editor = new Editor({ key: "", base: null, prefix, onClose }, signal);
  const element = el("section", { class: "card", "aria-label": "New key" },
    el("div", { class: "card-head" }, el("h2", {}, "New key")),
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
