// The geometry of the picture of a small cluster, in pixels.
//
// From the top there are: the shelf with the tasks that wait, lanes for paths, and rows of crates with their names.
// In a crate, the squares of tasks are piled from the bottom.

import { required } from "page/basics/lookup.js";
import { clamp, ease, range } from "page/basics/numbers.js";

/** @import { Point } from "page/basics/numbers.js" */
/** @import { Spot, Stop } from "page/scene/arm.js" */
/** @import { Scene } from "page/scene/scene.js" */

/** @typedef {ReturnType<typeof measureGrids>[number]} Grid */
/** @typedef {{width: number, height: number, nodes: number, pile: number, isLive: boolean}} Demand */
/** @typedef {Map<string | null, number>} PileSizes The number of squares on each node, and under null on the shelf. */

/** The height for paths above the first row. */
export const LANES_HEIGHT = 28;
/** A smaller square has no room for the text of an empty place. */
export const LABELLED_SIDE = 34;
/** In a narrower picture, the reason why tasks wait has more lines. */
export const NARROW_WIDTH = 500;
/** The name and state of a node need this width. */
const MIN_PITCH = 56;
const MIN_SHELF_WIDTH = 6;
const MAX_ROWS = 32;
const MAX_COLUMNS = 12;
/** The crates of a live cluster hold one of these numbers of tasks, so that sizes do not change with each task. */
const LIVE_PILES = [4, 6, 9, 12, 16, 24, 36, 48, 64, 96];

/** The sizes in a crate, with the share of a square's side that counts when grids are compared. Wider looks calmer. */
const SPACINGS = {
  wide: { wall: 9, padding: 8, gap: 10, appeal: 1 },
  medium: { wall: 6, padding: 3, gap: 5, appeal: 0.85 },
  tight: { wall: 3, padding: 2, gap: 2, appeal: 0.75 },
};

/**
 * Return the side below which squares do not shrink. The page grows instead.
 * @param {Demand} demand
 */
const leastSide = ({ nodes, pile }) => (nodes * pile <= 40 ? LABELLED_SIDE : 12);

/**
 * Return a grid for each spacing that suits the width of its crates.
 * @param {Demand} demand
 * @param {number} rows Rows of crates.
 * @param {number} columns Squares side by side in a crate.
 */
function measureGrids(demand, rows, columns) {
  const { width, height, nodes, pile, isLive } = demand;
  const cratesPerRow = Math.ceil(Math.max(nodes, 1) / rows);
  const layers = Math.ceil(pile / columns);
  const pitch = width / cratesPerRow;
  const isRoomy = nodes <= 8 && pitch > 104;
  const spacings = [SPACINGS.tight];
  if (pitch > 70) spacings.push(SPACINGS.medium);
  if (isRoomy) spacings.push(SPACINGS.wide);
  const labelHeight = isRoomy && pitch > 134 ? 54 : 42;
  const laneHeight = rows > 1 ? 14 : 8;
  const shelfHeight = width < NARROW_WIDTH ? 60 : 36;
  const allLayers = rows * (layers + 0.2);
  const largestSide = nodes > 1 && isLive ? 96 : 120;
  const counts = { rows, columns, cratesPerRow, layers };
  return spacings.map((spacing) => {
    const { wall, padding, gap } = spacing;
    const fixedHeight = rows * (labelHeight + padding + layers * gap + laneHeight);
    const sideByWidth = (pitch - 2 * (wall + padding) - 14 + gap) / columns - gap;
    const free = height - fixedHeight - LANES_HEIGHT;
    const sideByHeight = Math.min(free / (1 + allLayers), (free - shelfHeight) / allLayers);
    const side = Math.floor(Math.min(largestSide, sideByWidth, Math.max(leastSide(demand), sideByHeight)));
    // Before the page grows, paths share their height with the shelf.
    const missingHeight = Math.max(0, Math.ceil(fixedHeight + Math.max(shelfHeight, side) + allLayers * side - height));
    return { ...counts, ...spacing, pitch, isRoomy, labelHeight, laneHeight, shelfHeight, side, missingHeight };
  });
}

/**
 * Return the grid that fits best, and of those the one with the largest squares.
 * @param {Demand} demand
 */
function findBestGrid(demand) {
  const { nodes, pile, isLive } = demand;
  const mostColumns = pile > 6 || nodes > 12 || isLive ? MAX_COLUMNS : 1;
  const grids = range(clamp(nodes, 1, MAX_ROWS)).flatMap((row) =>
    range(mostColumns).flatMap((column) => measureGrids(demand, row + 1, column + 1)),
  );
  /** @param {Grid} grid */
  const misfit = ({ side, pitch, missingHeight }) =>
    (Math.max(0, leastSide(demand) - side) + Math.max(0, MIN_PITCH - pitch)) * 1e4 + missingHeight;
  /**
   * One row and one column are easier to read, so more of them must be clearly better.
   * @param {Grid} grid
   */
  const worth = ({ side, appeal, rows, columns }) => side * appeal * (rows > 1 ? 0.8 : 1) * (columns > 1 ? 0.85 : 1);
  return grids.reduce((best, grid) => ((misfit(best) - misfit(grid) || worth(grid) - worth(best)) > 0 ? grid : best));
}

export class CrateLayout {
  /**
   * @param {Scene} scene
   * @param {{width: number, height: number}} room
   */
  constructor(scene, { width, height }) {
    const highest = Math.max(...scene.arms.map((arm) => arm.highestPile));
    const pile = scene.isLive ? (LIVE_PILES.find((step) => highest <= step) ?? highest) : highest;
    this.grid = findBestGrid({ width, height, nodes: scene.nodes.length, pile, isLive: scene.isLive });
    const { rows, columns, cratesPerRow, layers, side, gap, wall, padding, pitch, labelHeight } = this.grid;
    this.width = width;
    this.height = height + this.grid.missingHeight;
    this.shelfHeight = Math.max(side, this.grid.shelfHeight);
    this.crateWidth = columns * (side + gap) - gap + 2 * (wall + padding);
    this.crateHeight = layers * (side + gap) + padding + side * 0.2;
    const rowHeight = this.crateHeight + labelHeight + this.grid.laneHeight;
    const margin = Math.max(0, this.height - rows * rowHeight - this.shelfHeight - LANES_HEIGHT) * 0.6;
    /** The middle and the floor of each node's crate. */
    this.crates = new Map(
      scene.nodes.map(({ id }, index) => {
        const rowsBelow = rows - 1 - Math.floor(index / cratesPerRow);
        const floor = this.height - margin - labelHeight - rowHeight * rowsBelow;
        return [id, { x: pitch * ((index % cratesPerRow) + 0.5), floor }];
      }),
    );
    const [first] = this.crates.values();
    /** The height above the first row, where tasks wait and fly. */
    this.headroom = (first?.floor ?? this.height) - this.crateHeight;
  }

  /** @param {string} node */
  crateOf(node) {
    return required(this.crates.get(node));
  }

  /**
   * Return the distance from one waiting task to the next. They leave room for their reason.
   * @param {PileSizes} piles
   */
  shelfStep(piles) {
    const { side, gap } = this.grid;
    const room = Math.max(2 * side, 0.4 * this.width, this.width - 400);
    return Math.min(side + gap, (room - side) / Math.max(1, (piles.get(null) ?? 0) - 1));
  }

  /**
   * Return the width of a waiting task. Many of them become narrower, and overlap only at the least width.
   * @param {PileSizes} piles
   */
  widthOnShelf(piles) {
    return clamp(this.shelfStep(piles) - SPACINGS.tight.gap, MIN_SHELF_WIDTH, this.grid.side);
  }

  /**
   * Return the upper left corner of a square. If a crate has more squares than it holds, they overlap.
   * @param {Spot} spot
   * @param {PileSizes} piles
   * @returns {Point}
   */
  cornerOf({ node, place }, piles) {
    const { side, gap, wall, padding, columns, layers } = this.grid;
    if (!node) {
      const shelfTop = Math.max(0, (this.headroom - LANES_HEIGHT - this.shelfHeight) / 2);
      const fromRight = Math.min(place * this.shelfStep(piles), this.width - side);
      return [this.width - side - 4 - fromRight, shelfTop + (this.shelfHeight - side) / 2];
    }
    const { x, floor } = this.crateOf(node);
    const left = x - this.crateWidth / 2 + wall + padding;
    const usedLayers = Math.ceil((piles.get(node) ?? 0) / columns);
    const layerHeight = (side + gap) * Math.min(1, (layers - 0.8) / Math.max(0.1, usedLayers - 1));
    const layer = Math.floor(place / columns);
    return [left + (place % columns) * (side + gap), floor - padding - side - layer * layerHeight];
  }

  /**
   * Return the corner of a square on its way to a stop. Above one row of crates it goes up, across and down, so that
   * it never passes through another crate. Among several rows it flies straight.
   * @param {Stop | undefined} previous
   * @param {Stop} stop
   * @param {number} progress
   * @param {PileSizes} piles
   * @returns {Point}
   */
  cornerOnWay(previous, stop, progress, piles) {
    const [x, y] = this.cornerOf(stop, piles);
    if (progress === 1) return [x, y];
    const [fromX, fromY] = this.cornerOf(previous && !previous.gone ? previous : { node: null, place: 0 }, piles);
    if (stop.isDrop || !stop.node || this.grid.rows > 1) {
      return [fromX + (x - fromX) * ease(progress), fromY + (y - fromY) * ease(progress)];
    }
    const top = Math.max(0, this.headroom - this.grid.side - 6);
    const rise = ease(clamp(progress / 0.45));
    const across = ease(clamp((progress - 0.15) / 0.65));
    const fall = ease(clamp((progress - 0.5) / 0.5));
    return [fromX + (x - fromX) * across, fromY + (top - fromY) * rise * (1 - fall) + (y - fromY) * fall];
  }
}
