// Repeats a read on demand. However often it is triggered, one read is in flight at a time and
// reads are spaced, which bounds the load on the server and the browser.

import { ApiError, sleep } from "../api.js";

const SPACING_MS = 500;
const RETRY_MS = 1000;

/**
 * Runs `read` now, and returns a function that runs it again. A read that fails for a transient
 * reason is retried. `onResult` gets the error of each run, or null.
 * @param {() => Promise<void>} read
 * @param {(error: ApiError | null) => void} onResult
 * @param {AbortSignal} signal
 */
export function startRefreshing(read, onResult, signal) {
  let [isWanted, isRunning] = [false, false];

  async function run() {
    while (isWanted && !signal.aborted) {
      isWanted = false;
      const error = await read().then(() => null, (error) => error);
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
  const next = isTransient(error) ? " Retrying." : "";
  const text = `Could not load: ${error.message}.${next}`;
  if (notice.textContent !== text) notice.textContent = text;
}
