// How often a view polls. On a busy cluster every poll redraws everything, and a browser on the
// same machine takes that time from the servers, so the views then poll less often.

export const POLL_MS = 1000;
const BUSY_POLL_MS = 4000;
const BUSY_WRITES_PER_SECOND = 500;

/** Returns a function from a counter of the cluster's writes to the pause before the next poll. */
export function createPace() {
  let previous = { count: Infinity, timeMs: 0 };
  return (/** @type {number} */ count) => {
    const timeMs = performance.now();
    const rate = (1000 * (count - previous.count)) / Math.max(timeMs - previous.timeMs, POLL_MS);
    previous = { count, timeMs };
    return rate > BUSY_WRITES_PER_SECOND ? BUSY_POLL_MS : POLL_MS;
  };
}
