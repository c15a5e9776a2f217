// Turns an event into one sentence. docs/reference/EVENTS.md lists the servers' events, and the
// demo adds its own in crates/cli/src/demo.

import { duration, entries, list, number } from "./words.js";

/** @import { RaftEvent } from "./types.js" */

/**
 * `topic` is the label next to the sentence.
 * @typedef {{topic: string, text: string}} Sentence
 */

/**
 * Returns the topic and the text, or nothing if the event adds nothing to the timeline.
 * @typedef {(event: RaftEvent) => [string, string] | undefined} Writer
 */

/**
 * `answer` is omitted because it repeats the voter's `vote`.
 * @type {Record<string, Writer>}
 */
const ELECTIONS = {
  asks: (it) => [
    "pre-vote",
    `${it.server} has no leader, and asked whether it could win term ${it.term}`,
  ],
  candidate: (it) => [
    "vote",
    `${it.server} started term ${it.term}${it.by_transfer ? " at the leader's request" : ""}, ` +
    `voted for itself${it.asked.length > 0 ? ` and requested votes from ${list(it.asked)}` : ""}`,
  ],
  vote: (it) => {
    const votes = it.binding
      ? (it.granted ? "voted" : "refused to vote")
      : (it.granted ? "would vote" : "would not vote");
    const reason = it.granted ? "" : `: ${it.reason}`;
    const text = `${it.server} ${votes} for ${it.candidate} in term ${it.term}${reason}`;
    return [it.binding ? "vote" : "pre-vote", text];
  },
  leader: (it) => {
    const votes = it.votes.length > 1 ? `votes from ${list(it.votes.toSorted())}` : "its own vote";
    return ["leader", `${it.server} won term ${it.term} with ${votes}`];
  },
  follower: (it) =>
    it.leader ? ["follower", `${it.server} follows ${it.leader} in term ${it.term}`] : undefined,
  "leader-gone": (it) => [
    "failure",
    `${it.server} noticed that ${it.leader}, the leader of term ${it.term}, is gone`,
  ],
  "steps-down": (it) => [
    "leader",
    `${it.server} stepped down as leader of term ${it.term}: ${it.reason}`,
  ],
  waits: (it) => ["failure", `${it.server} cannot start an election: ${it.reason}`],
  "hands-over": (it) => ["leader", `${it.server} is transferring the leadership to ${it.to}`],
  "keeps-leading": (it) => [
    "leader",
    `${it.server} remains the leader, because ${it.to} did not take over in time`,
  ],
  "writes-resumed": (it) => [
    "commit",
    `${it.server} commits writes again, after ${duration(it.stopped_ms)} without a leader`,
  ],
};

/**
 * `catches-up` is omitted because it repeats the leader's `lags`.
 * @type {Record<string, Writer>}
 */
const REPLICATION = {
  appended: (it) => {
    const command = it.command ? `“${it.command}” as ` : "";
    return ["log", `${it.server} appended ${command}entry ${index(it)}`];
  },
  stored: (it) => {
    const names = it.on.length < it.voters ? ` (${it.on.toSorted().join(", ")})` : "";
    const copies = `${it.on.length} of ${it.voters}${names}`;
    return ["log", `Entry ${index(it)} is stored on ${copies}`];
  },
  uncommitted: (it) => [
    "log",
    `Entry ${index(it)} is stored on ${it.on.length} of ${it.voters}, but ${it.server} does not ` +
    `commit it: it is from the earlier term ${it.term}`,
  ],
  committed: (it) => {
    const cause = it.own ? `its own entry ${number(it.own)}` : `${it.on.length} of ${it.voters}`;
    return ["commit", `${it.server} committed entry ${index(it)} with ${cause}`];
  },
  applied: (it) => ["apply", `${it.server} applied entry ${index(it)} to its data`],
  acknowledged: () => ["client", "The client received the acknowledgement"],
  copied: (it) => ["log", `${it.to} has entry ${index(it)} too; the commit did not wait for it`],
  skipping: (it) => ["log", `${it.server} receives writes too fast to list each one here`],
  truncated: (it) => [
    "conflict",
    `${it.server} discarded uncommitted ${entries(it.after + 1, it.last)} in favor of the ` +
    "leader's log",
  ],
  lags: (it) => [
    "log",
    `${it.server} is sending the missing ${entries(it.from, it.to)} to ${it.follower}`,
  ],
  "caught-up": (it) => ["log", `${it.follower} caught up to entry ${number(it.at)}`],
  "follower-silent": (it) => [
    "failure",
    `${it.server} has had no response from ${it.follower} for ${duration(it.silent_ms)}`,
  ],
  "follower-back": (it) => [
    "follower",
    `${it.follower} responds to ${it.server} again, after ${duration(it.silent_ms)}`,
  ],
  "needs-snapshot": (it) => [
    "snapshot",
    `${it.follower} needs entries that ${it.server} no longer has, so it gets a snapshot`,
  ],
  installed: (it) => ["snapshot", `${it.server} installed a snapshot up to entry ${index(it)}`],
  snapshot: (it) => ["snapshot", `${it.server} wrote a snapshot up to entry ${index(it)}`],
};

/** @type {Record<string, Writer>} */
const READS = {
  read: (it) => {
    const step = it.leader ? `asks the leader ${it.leader} for its commit index`
      : it.index === undefined ? `waits until an entry of term ${it.term} is committed`
      : `checks that it still leads term ${it.term}`;
    return ["read", `${it.server} received a read, and ${step}`];
  },
  confirmed: (it) => [
    "read",
    `The leadership of ${it.server} is confirmed by ${it.by.length} of ${it.voters.length} ` +
    `(${it.by.toSorted().join(", ")})`,
  ],
  served: (it) => ["read", `${it.server} served the read from its data at entry ${index(it)}`],
  abandoned: (it) => ["read", `${it.server} abandoned a read, because the leadership has changed`],
};

/** @type {Record<string, Writer>} */
const OTHERS = {
  founded: (it) => ["members", `${it.server} bootstrapped a cluster of ${list(it.members)}`],
  members: (it) => {
    const learners = it.learners.length > 0 ? `, and ${list(it.learners)} as learners` : "";
    const voters = it.outgoing.length > 0
      ? `is changing the voters from ${list(it.outgoing)} to ${list(it.voters)}`
      : `has ${list(it.voters)} as voters`;
    return ["members", `${it.server} ${voters}${learners}`];
  },
  admitted: (it) => ["members", `${it.server} was added to the cluster`],
  removed: (it) => ["members", `${it.server} was removed from the cluster`],
  recovered: (it) =>
    it.term > 0 ? ["start", `${it.server} started with term ${it.term} on disk`] : undefined,
  "disk-slow": (it) => ["warning", `The disk of ${it.server} became slow`],
  "disk-in-time": (it) => ["log", `The disk of ${it.server} is fast again`],
  "link-slow": (it) => ["warning", `The link from ${it.server} to ${it.follower} became slow`],
  "link-in-time": (it) => ["log", `The link from ${it.server} to ${it.follower} is fast again`],
  stopping: (it) => ["stop", `${it.server} is shutting down`],
  warning: (it) => ["warning", `${it.server}: ${it.text}`],
  experiment: (it) => ["you", it.text],
  explanation: (it) => ["why", it.text],
};

const WRITERS = new Map(Object.entries({ ...ELECTIONS, ...REPLICATION, ...READS, ...OTHERS }));

/**
 * Returns undefined for an event that the timeline omits.
 * @param {RaftEvent} event
 * @returns {Sentence | undefined}
 */
export function describe(event) {
  const written = (WRITERS.get(event.event) ?? unknownEvent)(event);
  if (!written) return undefined;
  const [topic, text] = written;
  return { topic, text: event.repeated > 1 ? `${text} (${event.repeated} times)` : text };
}

/** @type {Writer} */
function unknownEvent({ server, severity, story }) {
  if (severity !== "warn" && severity !== "error") return undefined;
  return [severity === "warn" ? "warning" : "error", `${server}: ${story}`];
}

/** @param {RaftEvent} event */
function index(event) {
  return number(event.index);
}
