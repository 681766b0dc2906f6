// Arranges the map in columns, so that clients are left of the services that they call.
//
// A link that spans several columns gets a free lane in each column between its ends, so that it
// never passes behind a box. The result depends only on which links exist and not on their
// figures, so the map stands still while the traffic changes.

import { byName } from "./view.js";

/** @import { Link } from "./view.js" */

/**
 * A box, or a lane if it has no name. `x` is its left edge, and `y` its middle.
 * @typedef {{name: string | null, x: number, y: number, left: Spot[], right: Spot[]}} Spot
 */
/** @typedef {{link: Link, spots: Spot[]}} Route The spots of a link, from client to service. */
/** @typedef {{boxes: Spot[], routes: Route[], width: number, height: number}} Layout */

export const BOX = { width: 144, height: 36 };
const GAP = 84;
const WIDE = 1200;
const ROW = 58;
const LANE = 24;
const MARGIN = 2;
const SWEEPS = 4;

/**
 * The column of each name. A link that closes a circle is ignored here, and later points left.
 * @param {Link[]} links
 * @returns {Map<string, number>}
 */
function columnsOf(links) {
  /** @type {(name: string) => string[]} */
  const targets = (name) => links.filter(({ from }) => from === name).map(({ to }) => to);
  /** @type {Map<string, number>} */
  const columns = new Map();
  /** @type {string[]} */
  const order = [];
  /** @type {(name: string) => void} */
  const visit = (name) => {
    if (columns.has(name)) return;
    columns.set(name, 0);
    targets(name).forEach(visit);
    order.unshift(name);
  };
  const called = new Set(links.map(({ to }) => to));
  const clients = links.map(({ from }) => from);
  [...clients.filter((name) => !called.has(name)), ...clients].forEach(visit);
  const forward = links.filter(({ from, to }) => order.indexOf(from) < order.indexOf(to));
  /** @type {(name: string) => number} */
  const column = (name) => columns.get(name) ?? 0;
  // For short links, each client moves next to its services, then each service next to its clients.
  for (const name of [...order].reverse()) {
    const next = forward.filter(({ from }) => from === name).map(({ to }) => column(to));
    columns.set(name, Math.min(1, ...next) - 1);
  }
  const first = Math.min(...columns.values());
  for (const name of order) {
    const before = forward.filter(({ to }) => to === name).map(({ from }) => column(from));
    columns.set(name, before.length > 0 ? Math.max(...before) + 1 : column(name) - first);
  }
  return columns;
}

/** @type {(spot: Spot) => number} */
const heightOf = (spot) => (spot.name === null ? LANE : ROW);

/** @type {(column: Spot[]) => number} */
const heightOfAll = (column) => column.reduce((sum, spot) => sum + heightOf(spot), 0);

/** @type {(numbers: number[]) => number} */
const mean = (numbers) => numbers.reduce((sum, number) => sum + number, 0) / numbers.length;

/**
 * Sorts a column by the height of each spot's neighbours on one side, which untangles the links,
 * and spreads it over the height of the map.
 * @param {Spot[]} column
 * @param {"left" | "right"} side
 * @param {number} height
 * @returns {void}
 */
function spread(column, side, height) {
  /** @type {(spot: Spot) => number} */
  const pull = (spot) => (spot[side].length > 0 ? mean(spot[side].map(({ y }) => y)) : spot.y);
  column.sort((a, b) => pull(a) - pull(b));
  const stretch = height / heightOfAll(column);
  let top = 0;
  for (const spot of column) {
    spot.y = top + (stretch * heightOf(spot)) / 2;
    top += stretch * heightOf(spot);
  }
}

/**
 * @param {Link[]} unsorted At least one link, and none from a service to itself.
 * @returns {Layout}
 */
export function arrange(unsorted) {
  const links = [...unsorted].sort((a, b) => byName(a.from, b.from) || byName(a.to, b.to));
  const columnOf = columnsOf(links);
  /** @type {Spot[][]} */
  const columns = Array.from({ length: Math.max(...columnOf.values()) + 1 }, () => []);
  /** @type {(column: number, name: string | null) => Spot} */
  const spotIn = (column, name) => {
    const known = columns[column].find((spot) => name !== null && spot.name === name);
    const spot = known ?? { name, x: 0, y: 0, left: [], right: [] };
    if (!known) columns[column].push(spot);
    return spot;
  };
  const routes = links.map((link) => {
    const [from, to] = [columnOf.get(link.from) ?? 0, columnOf.get(link.to) ?? 0];
    const step = Math.sign(to - from);
    const spots = [spotIn(from, link.from)];
    for (let column = from + step; column !== to + step; column += step) {
      const last = spots[spots.length - 1];
      const next = spotIn(column, column === to ? link.to : null);
      const [left, right] = step > 0 ? [last, next] : [next, last];
      left.right.push(right);
      right.left.push(left);
      spots.push(next);
    }
    return { link, spots };
  });
  const height = Math.max(...columns.map(heightOfAll));
  for (let sweep = 0; sweep < SWEEPS; sweep += 1) {
    for (const column of [...columns].reverse()) spread(column, "right", height);
    for (const column of columns) spread(column, "left", height);
  }
  // A high map gets wider gaps if there is room, because steep links are hard to follow.
  const room = (WIDE - columns.length * BOX.width) / (columns.length - 1);
  const pitch = BOX.width + Math.max(GAP, Math.min(height, room));
  columns.forEach((column, index) => column.forEach((spot) => (spot.x = MARGIN + index * pitch)));
  const width = 2 * MARGIN + (columns.length - 1) * pitch + BOX.width;
  return { boxes: columns.flat().filter(({ name }) => name !== null), routes, width, height };
}
