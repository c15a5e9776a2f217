// Repeats a read on demand. However often it is triggered, one read is in flight at a time and
// reads are spaced, which bounds the load on the server and the browser.

import { ApiError, sleep } from "../api.js";
import { el } from "../dom.js";

const SPACING_MS = 500;
const RETRY_MS = 1000;

/** A request takes many seconds to fail, so the user is told earlier that it is late. */
const LATE_MS = 2000;
const LATE = new ApiError(0, "late", "the server has not responded yet");

/**
 * Runs `read` now, and returns a function that runs it again. A read that fails for a transient
 * reason is retried. `onResult` gets the error of each run, or null. Before that, it gets an error
 * of the kind `late` if a run takes long.
 * @param {() => Promise<void>} read
 * @param {(error: ApiError | null) => void} onResult
 * @param {AbortSignal} signal
 */
export function startRefreshing(read, onResult, signal) {
  let [isWanted, isRunning] = [false, false];
  let hasFailed = false;

  async function run() {
    while (isWanted && !signal.aborted) {
      isWanted = false;
      const timer = setTimeout(() => hasFailed || signal.aborted || onResult(LATE), LATE_MS);
      const error = await read().then(() => null, (error) => error);
      clearTimeout(timer);
      hasFailed = error !== null;
      if (signal.aborted) return;
      if (error !== null && !(error instanceof ApiError)) throw error;
      onResult(error);
      if (error !== null && isTransient(error)) isWanted = true;
      await sleep(error === null ? SPACING_MS : RETRY_MS, signal);
    }
  }

  function refresh() {
    isWanted = true;
    if (isRunning) return;
    isRunning = true;
    run().finally(() => (isRunning = false));
  }

  refresh();
  return refresh;
}

/** @param {ApiError} error */
function isTransient({ status }) {
  return status === 0 || status === 410 || status === 429 || status >= 500;
}

/**
 * Shows the error of a read in `notice`, or hides the notice.
 * @param {HTMLElement} notice
 * @param {ApiError | null} error
 */
export function showReadError(notice, error) {
  notice.hidden = error === null;
  if (error === null) return;
  const text = error === LATE
    ? "Waiting for the server. It may be busy or frozen, or have no leader. "
    : `Could not load: ${error.message}. ${isTransient(error) ? "Retrying. " : ""}`;
  if (notice.firstChild?.textContent === text) return;
  const link = el("a", { href: "#/cluster" }, "Check the cluster");
  notice.replaceChildren(text, ...(isTransient(error) ? [link] : []));
}
