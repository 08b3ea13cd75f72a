// The geometry of the map of a large cluster, in pixels. Each group of nodes is a block of cells.

import { getOrCreate } from "page/basics/lookup.js";
import { clamp } from "page/basics/numbers.js";

/** @import { SceneNode } from "page/scene/scene.js" */

/** @typedef {{x: number, y: number, nodes: SceneNode[]}} Cell */
/** @typedef {{stepX: number, stepY: number, cells: Cell[]}} Arrangement */

/** The height above the cells, for the note about tasks that wait. */
export const NOTE_HEIGHT = 34;
const LARGEST_STEP = 90;
const SMALLEST_STEP = 3;
/** If the cells of single nodes would be narrower, each group becomes one cell. */
const MIN_NODE_STEP = 6;

/**
 * Return the largest cells that fit.
 * @param {SceneNode[][][]} blocks For each block, the nodes of each of its cells.
 * @param {{width: number, height: number}} room
 * @param {boolean} hasGroups
 * @returns {Arrangement}
 */
function arrange(blocks, { width, height }, hasGroups) {
  const groupGap = width > 500 ? 9 : 4;
  const gap = hasGroups ? groupGap : 0;
  const largestBlock = Math.max(...blocks.map((block) => block.length));
  for (let stepX = LARGEST_STEP; stepX >= SMALLEST_STEP; stepX -= 0.5) {
    const stepY = stepX * 1.2;
    const columns = hasGroups
      ? clamp(Math.round(Math.sqrt(largestBlock * 0.8)), 1, largestBlock)
      : Math.floor(width / stepX);
    const blockWidth = columns * stepX + gap;
    const blockHeight = Math.ceil(largestBlock / columns) * stepY + gap;
    const blocksPerRow = Math.max(1, Math.floor((width + gap) / blockWidth));
    if (columns * stepX <= width && NOTE_HEIGHT + Math.ceil(blocks.length / blocksPerRow) * blockHeight <= height) {
      const cells = blocks.flatMap((block, blockIndex) =>
        block.map((nodes, index) => ({
          nodes,
          x: (blockIndex % blocksPerRow) * blockWidth + (index % columns) * stepX,
          y: NOTE_HEIGHT + Math.floor(blockIndex / blocksPerRow) * blockHeight + Math.floor(index / columns) * stepY,
        })),
      );
      return { stepX, stepY, cells };
    }
  }
  const cells = blocks.flat().map((nodes, index) => ({
    nodes,
    x: (index * SMALLEST_STEP) % width,
    y: NOTE_HEIGHT + Math.floor((index * SMALLEST_STEP) / width) * SMALLEST_STEP,
  }));
  return { stepX: SMALLEST_STEP, stepY: SMALLEST_STEP, cells };
}

export class MapLayout {
  #stepX;
  #stepY;

  /**
   * @param {SceneNode[]} nodes
   * @param {{width: number, height: number}} room
   */
  constructor(nodes, room) {
    /** @type {Map<string, SceneNode[]>} */
    const byGroup = new Map();
    for (const node of nodes) getOrCreate(byGroup, node.group, () => []).push(node);
    const groups = [...byGroup.values()];
    const hasGroups = groups.length > 1;
    const blocks = groups.map((group) => group.map((node) => [node]));
    const byNode = arrange(blocks, room, hasGroups);
    const { stepX, stepY, cells } = byNode.stepX < MIN_NODE_STEP && hasGroups ? arrange([groups], room, true) : byNode;
    const narrowSpace = stepX > 5 ? 1.5 : 0.5;
    const space = stepX > 10 ? 2.5 : narrowSpace;
    this.#stepX = stepX;
    this.#stepY = stepY;
    this.width = room.width;
    this.height = room.height;
    this.cellWidth = stepX - space;
    this.cellHeight = stepY - space;
    this.cells = cells;
    this.cellsByNode = new Map(cells.flatMap((cell) => cell.nodes.map((node) => [node.id, cell])));
  }

  /**
   * Return the index of the cell under the pointer, or -1.
   * @param {MouseEvent} event
   */
  indexAt({ offsetX, offsetY }) {
    return this.cells.findIndex(
      ({ x, y }) => offsetX >= x && offsetX < x + this.#stepX && offsetY >= y && offsetY < y + this.#stepY,
    );
  }

  /**
   * Give a canvas the size of the map, which erases it.
   * @param {CanvasRenderingContext2D} pen
   */
  resize(pen) {
    pen.canvas.width = this.width * devicePixelRatio;
    pen.canvas.height = this.height * devicePixelRatio;
    pen.scale(devicePixelRatio, devicePixelRatio);
  }
}
