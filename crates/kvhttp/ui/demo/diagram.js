// Draws the demo's servers, the links between them, and the two sides of a partition.

import { share } from "../cluster/headline.js";
import * as model from "../cluster/model.js";
import { list } from "../cluster/words.js";
import { el, keyedList, setAttributes, setText, svg } from "../dom.js";
import { arrange } from "./geometry.js";

/** @import { Cluster, Member } from "../cluster/types.js" */
/** @import { Box, Geometry, Point } from "./geometry.js" */

/** @typedef {ReturnType<typeof createDiagram>} Diagram */
/** @typedef {{cluster: Cluster, member: Member, point: Point}} Server */
/** @typedef {{cluster: Cluster, members: Member[], box: Box, position: number}} Side */
/** @typedef {{key: string, path: string, isDown: boolean}} Link */

const ORIGIN = { x: 0, y: 0 };

export function createDiagram() {
  const [sideLayer, serverLayer] = [el("div"), el("div", { "aria-hidden": "true" })];
  const linkLayer = svg("svg", { class: "links", "aria-hidden": "true" });
  const messageLayer = el("div", { "aria-hidden": "true" });
  const heldLayer = el("div", { "aria-hidden": "true" });
  const wall = svg("path", { class: "wall" });
  const showSides = keyedList(sideLayer, (/** @type {Side} */ it) => it.position, createSide);
  const showLinks = keyedList(linkLayer, (/** @type {Link} */ it) => it.key, createLink, [wall]);
  const showServers = keyedList(serverLayer, (it) => it.member.id, createServer);
  const layers = [sideLayer, linkLayer, messageLayer, serverLayer, heldLayer];
  const element = el("div", { class: "diagram" }, ...layers);
  /** @type {Geometry | undefined} */
  let geometry;

  /** @param {Cluster} cluster */
  const update = (cluster) => {
    const sides = model.sides(cluster);
    const width = element.clientWidth;
    geometry = arrange(sides.map((side) => side.map(({ id }) => id)), width);
    const { boxes, points, height, axis, wall: at } = geometry;
    const isCut = sides.length > 1;
    /** @param {Member} member */
    const pointOf = ({ id }) => points.get(id) ?? ORIGIN;
    element.style.height = `${height}px`;
    const line = axis === "x" ? `M${at} 0V${height}` : `M0 ${at}H${width}`;
    setAttributes(wall, { d: isCut && line });
    showSides(boxes.filter(() => isCut).map((box, position) => {
      return { cluster, members: sides[position] ?? [], box, position };
    }));
    showLinks(sides.flatMap((side) => links(side, pointOf)));
    showServers(cluster.members.map((member) => ({ cluster, member, point: pointOf(member) })));
  };
  return { element, messageLayer, heldLayer, update, geometry: () => geometry };
}

/**
 * @param {Member[]} side
 * @param {(member: Member) => Point} pointOf
 * @returns {Link[]}
 */
function links(side, pointOf) {
  return side.flatMap((from, position) => side.slice(position + 1).map((to) => {
    const [a, b] = [pointOf(from), pointOf(to)];
    const isDown = from.state !== "up" || to.state !== "up";
    return { key: `${from.id} ${to.id}`, path: `M${a.x} ${a.y}L${b.x} ${b.y}`, isDown };
  }));
}

function createLink() {
  const element = svg("path");
  /** @param {Link} link */
  const update = ({ path, isDown }) => setAttributes(element, { d: path, class: isDown && "down" });
  return { element, update };
}

function createSide() {
  const [names, caption] = [el("span", { class: "visually-hidden" }), el("span")];
  const element = el("p", { class: "side" }, names, caption);
  /** @param {Side} side */
  const update = ({ cluster, members, box }) => {
    const hasMajority = model.hasMajority(cluster, members);
    setAttributes(element, { "data-majority": String(hasMajority) });
    setText(names, `${list(members.map(({ id }) => id))}: `);
    setText(caption, `${hasMajority ? "Majority" : "No majority"}, ${share(cluster, members)}`);
    const [width, height] = [`${box.width}px`, `${box.height}px`];
    Object.assign(element.style, { left: `${box.x}px`, top: `${box.y}px`, width, height });
  };
  return { element, update };
}

/** @param {Server} first */
function createServer({ member: { id } }) {
  const [term, role] = [el("span"), el("div", { class: "node-role" })];
  const [bar, remaining] = [el("meter", { min: 0 }), el("span")];
  const timer = el("div", { class: "node-timer" }, bar, remaining);
  const name = el("div", {}, el("b", {}, id), term);
  const element = el("div", { class: "node", "data-server": id }, name, role, timer);
  /** @param {Server} server */
  const update = ({ cluster, member, point }) => {
    const { name, tone } = model.roleOf(cluster, member);
    const hasNoClock = cluster.demo?.stopped_clocks.includes(id);
    const attributes = { "data-state": member.state, "data-tone": tone, "data-role": name };
    setAttributes(element, { ...attributes, "data-clock-stopped": hasNoClock });
    setText(term, member.report ? `term ${member.report.term}` : "");
    setText(role, member.state === "up" ? name : model.stateOf(cluster, member));
    const time = member.state === "up" ? cluster.demo?.timers[id] : undefined;
    timer.hidden = !time;
    setAttributes(bar, { max: time?.longest_ms, value: time?.remaining_ms });
    setText(remaining, time ? `${(time.remaining_ms / 1000).toFixed(1)} s` : "");
    element.style.translate = `${point.x}px ${point.y}px`;
  };
  return { element, update };
}
