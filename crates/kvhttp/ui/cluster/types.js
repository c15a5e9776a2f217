// The response of `GET v1/cluster`, which docs/using/REST_API.md describes.

/**
 * @typedef {object} Cluster
 * @property {string} cluster
 * @property {string | null} server The responding server, or null in the demo.
 * @property {number} time_ms
 * @property {Member[]} members
 * @property {RaftEvent[]} events
 * @property {Finding[]} [slow] The demo has none, because its delays are deliberate.
 * @property {Demo} [demo]
 */

/**
 * @typedef {object} Member
 * @property {string} id
 * @property {string} [incarnation] Distinguishes a wiped server from the member that it replaces.
 * @property {"voter" | "learner" | "joining"} kind
 * @property {string} address
 * @property {"up" | "unreachable" | "stopped" | "paused"} state
 * @property {number | null} age_ms
 * @property {Report | null} report Unless the member is up, this is its last report.
 */

/**
 * @typedef {object} Report
 * @property {string} role
 * @property {number} term
 * @property {string | null} leader
 * @property {number} commit
 * @property {number} applied
 * @property {number} last
 * @property {number} snapshot
 * @property {number} uptime_ms
 * @property {string[]} warnings
 * @property {{from: string, bytes: number, done_bytes: number} | null} receiving
 * @property {Latency | null} latency It is null for a member of an earlier release.
 * @property {Record<string, number>} matched
 * @property {Entry[]} log The end of the log.
 */

/**
 * @typedef {object} Latency
 * @property {number | null} sync_us
 * @property {number | null} sync_hanging_us
 * @property {Record<string, number>} round_trip_us
 */

/** @typedef {{server: string | null, kind: string, message: string}} Finding */

/** @typedef {{index: number, term: number, command?: string}} Entry */

/**
 * The other fields depend on `event`; see docs/reference/EVENTS.md.
 * @typedef {{time_ms: number, event: string, server?: string, severity?: string, story?: string}
 *   & Record<string, any>} RaftEvent
 */

/**
 * @typedef {object} Demo
 * @property {boolean} slow
 * @property {boolean} frozen
 * @property {string[][] | null} partition
 * @property {string[]} stopped_clocks
 * @property {string[]} killed The stopped servers that had no chance to shut down.
 * @property {import("../demo/messages.js").Message[]} in_flight Empty unless time is frozen.
 * @property {Record<string, Timer>} timers The election timers. A leader has none.
 */

/** @typedef {{remaining_ms: number, longest_ms: number}} Timer */

export {};
