// Where the diagram puts the servers: on a ring, or on one ring for each side of a partition.

/** @typedef {{x: number, y: number}} Point */
/** @typedef {Point & {width: number, height: number}} Box */

/**
 * @typedef {object} Geometry
 * @property {number} height
 * @property {Box[]} boxes One for each side.
 * @property {Map<string, Point>} points The center of each server.
 * @property {"x" | "y"} axis The direction in which the sides are apart.
 * @property {number} wall The position of the partition on that axis.
 */

/** Below this width, the sides are above each other. */
const SIDE_BY_SIDE_WIDTH_MIN = 560;
const WALL_WIDTH = 36;
const CAPTION_HEIGHT = 26;

/** The distance from a server's center to the edge of its side. */
const MARGIN = { x: 68, y: 40 };

/**
 * @param {string[][]} sides
 * @param {number} width
 * @returns {Geometry}
 */
export function arrange(sides, width) {
  const isStacked = width < SIDE_BY_SIDE_WIDTH_MIN;
  const boxes = isStacked ? stacked(sides, width) : sideBySide(sides, width);
  const points = new Map(boxes.flatMap((box, side) => {
    const top = sides.length > 1 ? CAPTION_HEIGHT : 0;
    return ring(sides[side] ?? [], { ...box, y: box.y + top, height: box.height - top });
  }));
  const axis = isStacked ? "y" : "x";
  const height = Math.max(...boxes.map((box) => box.y + box.height));
  return { height, boxes, points, axis, wall: (boxes[1]?.[axis] ?? 0) - WALL_WIDTH / 2 };
}

/** @param {number} servers */
function ringHeight(servers) {
  return 2 * MARGIN.y + (servers === 1 ? 0 : servers <= 4 ? 92 : 28 * servers);
}

/**
 * The height does not depend on the partition, so that the buttons below the diagram stay in place.
 * @param {string[][]} sides
 * @param {number} width
 */
function sideBySide(sides, width) {
  const servers = sides.flat().length;
  const height = ringHeight(servers) + CAPTION_HEIGHT;
  // A side with one server still needs room for its caption.
  const room = (width - WALL_WIDTH * (sides.length - 1)) / (servers + 2 * sides.length);
  let x = 0;
  return sides.map((side) => {
    const box = { x, y: 0, width: room * (side.length + 2), height };
    x += box.width + WALL_WIDTH;
    return box;
  });
}

/**
 * @param {string[][]} sides
 * @param {number} width
 */
function stacked(sides, width) {
  let y = 0;
  return sides.map((side) => {
    const box = { x: 0, y, width, height: ringHeight(side.length) + CAPTION_HEIGHT };
    y += box.height + WALL_WIDTH;
    return box;
  });
}

/**
 * Places a regular polygon, stretched to fill the box.
 * @param {string[]} ids
 * @param {Box} box
 * @returns {[string, Point][]}
 */
function ring(ids, box) {
  const height = box.height - 2 * MARGIN.y;
  const width = Math.min(box.width - 2 * MARGIN.x, Math.max(2.4 * height, 200));
  const center = { x: box.x + box.width / 2, y: box.y + box.height / 2 };
  // Two servers form a diagonal, and four a rectangle, which leaves more room for messages.
  const start = ids.length === 2 || ids.length === 4 ? -Math.PI / 4 : 0;
  const angles = ids.map((_, position) => start + (2 * Math.PI * position) / ids.length);
  // A large ring does not fit in a narrow box, so its servers form two columns.
  const isCrowded = ids.length > 5 && width < 36 * ids.length;
  const xs = centered(angles.map((angle, position) => isCrowded ? position % 2 : Math.sin(angle)));
  const ys = centered(angles.map((angle, position) => isCrowded ? position : -Math.cos(angle)));
  const shrink = ids.length === 2 ? 0.9 : 1;
  return ids.map((id, position) => [id, {
    x: Math.round(center.x + (xs[position] ?? 0) * width * shrink),
    y: Math.round(center.y + (ys[position] ?? 0) * height * shrink),
  }]);
}

/**
 * Scales the values so that they reach from -0.5 to 0.5.
 * @param {number[]} values
 */
function centered(values) {
  const [low, high] = [Math.min(...values), Math.max(...values)];
  return values.map((value) => (high === low ? 0 : (value - low) / (high - low) - 0.5));
}
