// Shows the Raft messages of the demo's servers as they travel across the diagram.

import { sleep, streamEvents } from "../api.js";
import { el, keyedList } from "../dom.js";

/** @import { Diagram } from "./diagram.js" */
/** @import { Geometry, Point } from "./geometry.js" */

/**
 * @typedef {object} Message
 * @property {string} from
 * @property {string} to
 * @property {string} type
 * @property {number} term
 * @property {number} delay_ms The time until it arrives, which is 0 except in slow motion.
 * @property {boolean} lost Whether the partition drops it.
 * @property {number} [first]
 * @property {number} [last]
 */

/** @typedef {{kind: string, label: (message: Message) => string, isResponse?: boolean}} Look */
/** @typedef {{start: Point, end: Point}} Path */

/** At normal speed a message arrives at once, so the page shows it for this long instead. */
const FLIGHT_MS_MIN = 300;
const LOST_MS = 450;
const SHOWN_MAX = 80;
const RECONNECT_MS = 1000;

/** Messages keep to the right by this many pixels, so that opposite ones do not overlap. */
const LANE = 10;

/** While time is frozen, this many messages of one link are shown, this far above each other. */
const HELD_PER_LINK_MAX = 3;
const HELD_SPACING = 19;

/** A message starts and ends at the edge of a server's box, this far from its center. */
const EDGE = { x: 52, y: 24 };

/** @type {Map<string, Look>} */
const LOOKS = new Map([
  ["pre-vote-request", { kind: "pre-vote", label: () => "pre-vote?" }],
  ["pre-vote-granted", { kind: "pre-vote", label: () => "pre-vote: yes", isResponse: true }],
  ["pre-vote-refused", { kind: "pre-vote", label: () => "pre-vote: no", isResponse: true }],
  ["vote-request", { kind: "vote", label: () => "vote?" }],
  ["vote-granted", { kind: "vote", label: () => "vote: yes", isResponse: true }],
  ["vote-refused", { kind: "vote", label: () => "vote: no", isResponse: true }],
  ["timeout-now", { kind: "vote", label: () => "take over" }],
  ["append", { kind: "append", label: appendLabel }],
  ["append-accepted", { kind: "ack", label: storedLabel, isResponse: true }],
  ["append-rejected", { kind: "ack", label: () => "mismatch", isResponse: true }],
  ["snapshot-offer", { kind: "append", label: () => "snapshot" }],
  ["stale-term", { kind: "other", label: () => "newer term", isResponse: true }],
  ["read-request", { kind: "other", label: () => "read index?" }],
  ["read-response", { kind: "other", label: () => "read index", isResponse: true }],
  ["heartbeat", { kind: "heartbeat", label: () => "" }],
  ["heartbeat-ack", { kind: "heartbeat reply", label: () => "", isResponse: true }],
]);

/** @param {Message} message */
function appendLabel({ first = 0, last = 0 }) {
  return first === last ? `entry ${last}` : `entries ${first}–${last}`;
}

/** @param {Message} message */
function storedLabel({ last }) {
  return `stored ${last}`;
}

export function createLegend() {
  const items = [
    ["pre-vote", "pre-vote", "could I win?"],
    ["vote", "vote", "one per term"],
    ["append", "entry", "replication"],
    ["heartbeat", "", "heartbeat"],
    ["heartbeat reply", "", "its response"],
    ["dropped", "✗", "lost"],
    ["timer", "", "election timer"],
  ].map(([kind, label, text]) => el("li", {}, el("span", { class: `pill ${kind}` }, label), text));
  return el("ul", { class: "legend", "aria-hidden": "true" }, ...items);
}

/**
 * @param {Diagram} diagram
 * @param {AbortSignal} signal
 */
export async function showMessages(diagram, signal) {
  const isNews = createAckFilter();
  while (!signal.aborted) {
    try {
      for await (const batch of streamEvents("demo/messages", signal)) {
        const messages = batch.filter(({ data }) => data).map(({ data }) => JSON.parse(data));
        for (const message of messages.filter(isNews)) launch(diagram, message);
      }
    } catch {
      // The header reports a lost connection, and missed messages need no replay.
    }
    await sleep(RECONNECT_MS, signal);
  }
}

/**
 * Returns a function that shows the messages that wait for the next step.
 * @param {Diagram} diagram
 * @returns {(messages: Message[]) => void}
 */
export function createHeldMessages({ heldLayer, geometry }) {
  /** @typedef {{message: Message, look: Look, path: Path, position: number}} Held */
  /** @param {Held} held */
  const keyOf = ({ message, position }) => `${JSON.stringify(message)} ${position}`;
  const show = keyedList(heldLayer, keyOf, ({ message, look }) => {
    const element = createPill(message, look);
    element.classList.add("held");
    /** @param {Held} held */
    const update = ({ path, position }) => {
      const { x, y } = between(path.start, path.end, message.lost ? 0.7 : 0.3);
      element.style.translate = `${x}px ${y + position * HELD_SPACING}px`;
      pointAlong(element, path);
    };
    return { element, update };
  });
  return (messages) => show(messages.flatMap((message, at) => {
    const [look, path] = [LOOKS.get(message.type), route(geometry(), message)];
    const position = messages.slice(0, at)
      .filter(({ from, to }) => from === message.from && to === message.to).length;
    return look && path && position < HELD_PER_LINK_MAX ? [{ message, look, path, position }] : [];
  }));
}

/**
 * @param {Message} message
 * @param {Look} look
 */
function createPill(message, { kind, label }) {
  return el("span", { class: `message pill ${kind}`, "data-type": message.type }, label(message));
}

/**
 * @param {HTMLElement} pill
 * @param {Path} path
 */
function pointAlong(pill, { start, end }) {
  pill.style.setProperty("--direction", `${Math.atan2(end.y - start.y, end.x - start.x)}rad`);
}

/**
 * A follower also responds to each heartbeat with `append-accepted`. The filter passes only those
 * that confirm entries which the user has seen on their way.
 * @returns {(message: Message) => boolean}
 */
function createAckFilter() {
  /** @type {Map<string, {first: number, last: number}>} */
  const unconfirmed = new Map();
  return ({ from, to, type, lost, first = 0, last = 0 }) => {
    if (type === "append" && !lost) {
      const earlier = unconfirmed.get(`${to} ${from}`)?.first ?? first;
      unconfirmed.set(`${to} ${from}`, { first: Math.min(earlier, first), last });
    }
    if (type !== "append-accepted") return true;
    const sent = unconfirmed.get(`${from} ${to}`);
    if (!sent || last < sent.first) return false;
    sent.first = last + 1;
    if (last >= sent.last) unconfirmed.delete(`${from} ${to}`);
    return true;
  };
}

/**
 * @param {Diagram} diagram
 * @param {Message} message
 */
function launch({ messageLayer, geometry }, message) {
  const look = LOOKS.get(message.type);
  const path = look && route(geometry(), message);
  if (!look || !path) return;
  // Heartbeats leave room for the messages that matter more.
  const isHeartbeat = look.kind.startsWith("heartbeat");
  if (messageLayer.childElementCount >= (isHeartbeat ? SHOWN_MAX / 2 : SHOWN_MAX)) return;
  const duration = Math.max(message.delay_ms, FLIGHT_MS_MIN);
  // A response waits until its request has visibly arrived.
  const delay = look.isResponse ? duration - message.delay_ms : 0;
  const element = createPill(message, look);
  pointAlong(element, path);
  messageLayer.append(element);
  const isStill = matchMedia("(prefers-reduced-motion: reduce)").matches;
  const resting = between(path.start, path.end, message.lost ? 1 : 0.6);
  const [start, end] = isStill ? [resting, resting] : [path.start, path.end];
  const remove = () => element.remove();
  const flight = element.animate([frame(start, 1), frame(end, 1)], { duration, delay });
  flight.oncancel = remove;
  flight.onfinish = () => {
    if (!message.lost) return remove();
    element.className = `message pill dropped${isHeartbeat ? " faint" : ""}`;
    element.textContent = `${element.textContent.replace(/\?$/, "")} ✗`.trim();
    const fading = element.animate([frame(end, 1), frame(end, 1), frame(end, 0)], LOST_MS);
    fading.onfinish = fading.oncancel = remove;
  };
}

/**
 * Returns where a message starts and ends. A lost one ends at the partition.
 * @param {Geometry | undefined} geometry
 * @param {Message} message
 */
function route(geometry, message) {
  const [from, to] = [geometry?.points.get(message.from), geometry?.points.get(message.to)];
  if (!geometry || !from || !to) return undefined;
  const length = Math.hypot(to.x - from.x, to.y - from.y) || 1;
  const lane = { x: (LANE * (from.y - to.y)) / length, y: (LANE * (to.x - from.x)) / length };
  const a = { x: from.x + lane.x, y: from.y + lane.y };
  const b = { x: to.x + lane.x, y: to.y + lane.y };
  const inside = Math.min(EDGE.x / Math.abs(b.x - a.x), EDGE.y / Math.abs(b.y - a.y), 0.35);
  const [start, end] = [between(a, b, inside), between(b, a, inside)];
  if (!message.lost) return { start, end };
  const { axis, wall } = geometry;
  const fraction = (wall - start[axis]) / (end[axis] - start[axis]);
  // The diagram may not show a new partition yet.
  return { start, end: between(start, end, fraction > 0 && fraction < 1 ? fraction : 0.5) };
}

/**
 * @param {Point} from
 * @param {Point} to
 * @param {number} fraction
 */
function between(from, to, fraction) {
  return { x: from.x + (to.x - from.x) * fraction, y: from.y + (to.y - from.y) * fraction };
}

/**
 * @param {Point} point
 * @param {number} opacity
 */
function frame({ x, y }, opacity) {
  return { translate: `${x}px ${y}px`, opacity };
}
