// Paths between crates: solid ones that tasks took, and dashed ones that they would take.
//
// Paths run above the rows and between the crates, so they cross no other node and no name. Above one row they are
// nested, with the longest outside.

import { createSvgElement } from "page/basics/elements.js";
import { required } from "page/basics/lookup.js";
import { LABELLED_SIDE, LANES_HEIGHT } from "page/pictures/crate_layout.js";

/** @import { Point } from "page/basics/numbers.js" */
/** @import { CrateLayout, PileSizes } from "page/pictures/crate_layout.js" */
/** @import { Spot } from "page/scene/arm.js" */

/**
 * @typedef {object} CratePath
 * @property {string} from
 * @property {string} to
 * @property {number} opacity
 * @property {Spot} [plannedFrom] Only for a dashed path: the spot of its task.
 */
/** @typedef {{line: string, tip: string, opacity: number, dot: {cx: number, cy: number, r: number} | null}} Route */

const CORNER_RADIUS = 12;

/**
 * Return the SVG path through the points, with round corners.
 * @param {Point[]} points
 */
function toRoundedLine(points) {
  /** @type {(corner: Point, neighbour: Point) => Point} */
  const towards = ([x, y], [toX, toY]) => {
    const length = Math.hypot(toX - x, toY - y) || 1;
    const share = Math.min(CORNER_RADIUS, length / 2) / length;
    return [x + (toX - x) * share, y + (toY - y) * share];
  };
  const corners = points.slice(1, -1).map((corner, index) => {
    const before = towards(corner, required(points[index]));
    const after = towards(corner, required(points[index + 2]));
    return `L${before}Q${corner} ${after}`;
  });
  return `M${points[0]}${corners.join("")}L${points.at(-1)}`;
}

/** @param {Route} route */
export function createRouteElements({ line, tip, opacity, dot }) {
  return [
    createSvgElement("path", { class: dot ? "trail would" : "trail", d: line, opacity }),
    createSvgElement("path", { class: dot ? "head would" : "head", d: tip, opacity }),
    ...(dot ? [createSvgElement("circle", { class: "head would", ...dot })] : []),
  ];
}

export class PathRouter {
  #layout;
  #piles;
  #ghosts;
  #paths;
  #tipSize;

  /**
   * @param {CrateLayout} layout
   * @param {PileSizes} piles
   * @param {Spot[]} ghosts Outlines of squares, which paths avoid like tasks.
   * @param {CratePath[]} paths
   */
  constructor(layout, piles, ghosts, paths) {
    this.#layout = layout;
    this.#piles = piles;
    this.#ghosts = ghosts;
    this.#paths = paths.filter(({ from, to }) => layout.crates.has(from) && layout.crates.has(to));
    this.#tipSize = layout.grid.isRoomy ? 7 : 4;
  }

  routes() {
    const byLength = this.#paths.toSorted((a, b) => this.#lengthOf(a) - this.#lengthOf(b));
    return this.#paths.map((path) => this.#route(path, this.#layout.grid.rows > 1 ? 0 : byLength.indexOf(path)));
  }

  /**
   * @param {CratePath} path
   * @param {number} lane 0 is nearest to the crates.
   * @returns {Route}
   */
  #route(path, lane) {
    const { from, to, opacity } = path;
    const { headroom, shelfHeight, grid } = this.#layout;
    const size = this.#tipSize;
    const room = this.#piles.get(null) ? (headroom - LANES_HEIGHT - shelfHeight) / 2 + 16 : headroom - 20;
    const laneOffset = lane * Math.min(grid.isRoomy ? 10 : 5, room / this.#paths.length);
    const fromY = this.#rimOf(from) - 9 - laneOffset;
    const toY = this.#rimOf(to) - 9 - laneOffset;
    const points = this.#startOf(path);
    const [cx, cy] = required(points[0]);
    points.push([required(points.at(-1))[0], fromY]);
    if (fromY !== toY) {
      const passesRight = this.#middleOf(from) > this.#middleOf(to) || this.#middleOf(to) < grid.pitch;
      const gutter = this.#middleOf(to) + (grid.pitch / 2) * (passesRight ? 1 : -1);
      points.push([gutter, fromY], [gutter, toY]);
    }
    const endX = this.#anchorOf(path, to);
    const endY = this.#topOfPile(to) - 2 * size;
    points.push([endX, toY], [endX, endY]);
    const tip = `M${endX - size} ${endY - 3}h${2 * size}l${-size} ${size * 1.6}z`;
    return { line: toRoundedLine(points), tip, opacity, dot: path.plannedFrom ? { cx, cy, r: size * 0.6 } : null };
  }

  /**
   * Return the first points. A dashed path begins at its task, and passes the squares on top of it in the gap.
   * @param {CratePath} path
   * @returns {Point[]}
   */
  #startOf(path) {
    const { from, to, plannedFrom } = path;
    const { side, gap, columns } = this.#layout.grid;
    if (!plannedFrom || (side < LABELLED_SIDE && this.#ghosts.length)) {
      return [[this.#anchorOf(path, from), this.#topOfPile(from)]];
    }
    const [left, top] = this.#layout.cornerOf(plannedFrom, this.#piles);
    const middle = left + side / 2;
    if (plannedFrom.place + columns >= this.#sizeOfPile(from)) return [[middle, top]];
    const direction = this.#middleOf(to) < this.#middleOf(from) ? -1 : 1;
    return [0, gap].map((outside) => [middle + (direction * (side + outside)) / 2, top + side / 2]);
  }

  /**
   * Return the x at which a path meets a crate. Paths of one crate stand side by side, if their tips have room.
   * @param {CratePath} path
   * @param {string} node
   */
  #anchorOf(path, node) {
    const { side, gap, columns } = this.#layout.grid;
    /** @param {CratePath} other */
    const rank = (other) => {
      const isLeft = this.#middleOf(other.from === node ? other.to : other.from) < this.#middleOf(node);
      return (isLeft ? -1 : 1) * (1e5 - this.#lengthOf(other));
    };
    const all = this.#paths.filter(({ from, to }) => from === node || to === node).sort((a, b) => rank(a) - rank(b));
    const distance = 2 * this.#tipSize * all.length > columns * (side + gap) ? 0 : 2 * this.#tipSize;
    return this.#middleOf(node) + (all.indexOf(path) - (all.length - 1) / 2) * distance;
  }

  /** @param {CratePath} path */
  #lengthOf({ from, to }) {
    return Math.abs(this.#middleOf(to) - this.#middleOf(from));
  }

  /** @param {string} node */
  #middleOf(node) {
    return this.#layout.crateOf(node).x;
  }

  /** @param {string} node */
  #rimOf(node) {
    return this.#layout.crateOf(node).floor - this.#layout.crateHeight;
  }

  /** @param {string} node */
  #sizeOfPile(node) {
    const ghosts = this.#ghosts.filter((ghost) => ghost.node === node);
    return Math.max(this.#piles.get(node) ?? 0, ...ghosts.map((ghost) => ghost.place + 1));
  }

  /** @param {string} node */
  #topOfPile(node) {
    const { side, gap, padding, columns } = this.#layout.grid;
    const height = Math.ceil(this.#sizeOfPile(node) / columns) * (side + gap);
    return Math.max(this.#rimOf(node) + 12, this.#layout.crateOf(node).floor - padding - height - 2);
  }
}
