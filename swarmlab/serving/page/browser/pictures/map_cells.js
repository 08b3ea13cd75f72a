// The lower canvas of the map, with the cells. A cell is painted again only when its look changes.
//
// A cell is filled as far as it is reserved. A node that is away has a line across it. One that is drained, paused or
// flapping has a frame. A red corner means that tasks fail.

import { getOrCreate, required } from "page/basics/lookup.js";
import { shortenAmong } from "page/basics/names.js";
import { clamp } from "page/basics/numbers.js";
import { isAway } from "page/scene/scene_view.js";

/** @import { Cell, MapLayout } from "page/pictures/map_layout.js" */
/** @import { Census } from "page/scene/census.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */
/** @import { Theme } from "page/theme.js" */

/** @typedef {{level: number, tasks: number, arrived: number, matching: number, failed: number}} CellLook */

/** A wider cell has the name of its node. */
const NAMED_WIDTH = 44;
const LABEL_HEIGHT = 16;

/** @type {(a: CellLook, b: CellLook) => boolean} */
const looksEqual = (a, b) =>
  a.level === b.level &&
  a.tasks === b.tasks &&
  a.arrived === b.arrived &&
  a.matching === b.matching &&
  a.failed === b.failed;

/**
 * Return the tasks of a cell, and the share of its scarcer resource that they reserve.
 * @param {Census} census
 * @param {Cell} cell
 */
function countCell(census, { nodes }) {
  const capacity = { cpus: 0, memory: 0 };
  const total = { tasks: 0, matching: 0, failed: 0, cpus: 0, memory: 0 };
  for (const node of nodes) {
    const tally = census.onNode(node.id);
    total.tasks += tally.slots.size;
    total.matching += tally.matching;
    total.failed += tally.failed;
    total.cpus += tally.cpus;
    total.memory += tally.memory;
    const { cpus, memory, state } = census.node(node.id);
    if (state === "absent" || state === "gone") continue;
    capacity.cpus += cpus;
    capacity.memory += memory;
  }
  /** @param {"cpus" | "memory"} field */
  const shareOf = (field) => total[field] / (capacity[field] || 1);
  const reserved = Math.max(shareOf("cpus"), shareOf("memory"));
  return { tasks: total.tasks, matching: total.matching, failed: total.failed, reserved };
}

export class CellPainter {
  /** @type {Map<Cell, CellLook>} */
  #painted = new Map();
  /** @type {Map<string, string>} By the name of a node. */
  #labels = new Map();
  /** All that the cells were painted with besides their looks. */
  #commonKey = "";
  #pen;
  #layout;
  #view;
  #census;
  #theme;

  /**
   * @param {CanvasRenderingContext2D} pen
   * @param {MapLayout} layout
   * @param {SceneView} view
   * @param {Census} census
   * @param {Theme} theme
   */
  constructor(pen, layout, view, census, theme) {
    this.#pen = pen;
    pen.font = "11px monospace";
    pen.textAlign = "right";
    this.#layout = layout;
    this.#view = view;
    this.#census = census;
    this.#theme = theme;
  }

  /** @param {Map<Cell, number>} arrivals How many tasks came to each cell since the last event. */
  paint(arrivals) {
    const { cells, width, height, cellWidth, cellHeight } = this.#layout;
    const view = this.#view;
    const matchRole = `s${view.scene.colourOf(view.selectedName("service") ?? "")}`;
    const event = this.#census.lastNodeEvent(true);
    const states = [event?.position, event?.kind, event?.nodes.length];
    const commonKey = [matchRole, this.#theme.isDark, states, view.filter?.key].join();
    if (this.#commonKey !== commonKey) {
      this.#commonKey = commonKey;
      this.#painted.clear();
      this.#pen.clearRect(0, 0, width, height);
    }
    const counts = cells.map((cell) => countCell(this.#census, cell));
    const mostTasks = Math.max(1, ...counts.map((count) => count.tasks));
    cells.forEach((cell, index) => {
      const { tasks, matching, failed, reserved } = required(counts[index]);
      // Without reservations, the level compares the number of tasks with that of the fullest cell.
      const level = cellHeight * clamp(reserved || (0.92 * tasks) / mostTasks);
      const look = { level, tasks, arrived: arrivals.get(cell) ?? 0, matching, failed };
      const painted = this.#painted.get(cell);
      if (painted && looksEqual(painted, look)) return;
      if (painted) this.#pen.clearRect(cell.x - 0.5, cell.y - 0.5, cellWidth + 1, cellHeight + 1);
      this.#painted.set(cell, look);
      this.#paintCell(cell, look, matchRole);
    });
  }

  /** @param {string} name */
  #labelOf(name) {
    return getOrCreate(this.#labels, name, () => {
      const names = this.#view.scene.nodes.map((node) => node.name);
      return shortenAmong(name, names, Math.floor(this.#layout.cellWidth / 7));
    });
  }

  /**
   * @param {Cell} cell
   * @param {CellLook} look
   * @param {string} matchRole The colour of the tasks that match the filter.
   */
  #paintCell({ x, y, nodes }, { level, tasks, arrived, matching, failed }, matchRole) {
    const pen = this.#pen;
    const theme = this.#theme;
    const { cellWidth: width, cellHeight: height } = this.#layout;
    const first = required(nodes[0]);
    if (!nodes.some((node) => this.#census.showsNode(node.id))) return;
    const firstState = this.#census.node(first.id).state;
    const state = nodes.every((node) => this.#census.node(node.id).state === firstState) ? firstState : "";
    const taskHeight = level / (tasks || 1);
    /** @type {(role: string, top: number, bandHeight: number) => void} */
    const paintBand = (role, top, bandHeight) => {
      pen.fillStyle = theme.colour(role);
      pen.fillRect(x, top, width, bandHeight);
    };
    pen.globalAlpha = nodes.every((node) => this.#view.isFilteredOut(this.#census, node)) ? 0.2 : 1;
    pen.strokeStyle = theme.colour("ink");
    pen.lineWidth = 1;
    if (isAway(state)) {
      pen.beginPath();
      pen.moveTo(x, y + height);
      pen.lineTo(x + width, y);
      pen.stroke();
    } else {
      paintBand("crate", y, height);
      paintBand("fill", y + height - level, level);
    }
    if (["drained", "paused", "flapping"].includes(state)) pen.strokeRect(x + 0.5, y + 0.5, width - 1, height - 1);
    if (arrived) paintBand("moved", y + height - Math.max(level, 2), Math.max(arrived * taskHeight, 2));
    if (matching) {
      const bandHeight = Math.max(matching * taskHeight, height / 3);
      paintBand(matchRole, y + height - bandHeight, bandHeight);
    }
    if (failed) {
      const corner = Math.min(width * 0.8, 16);
      pen.fillStyle = theme.colour("failed");
      pen.beginPath();
      pen.moveTo(x, y);
      pen.lineTo(x + corner, y);
      pen.lineTo(x, y + corner);
      pen.fill();
    }
    if (width > NAMED_WIDTH && nodes.length === 1) {
      pen.fillStyle = theme.colour("ink");
      // An outline keeps the name legible on a full cell.
      pen.strokeStyle = theme.colour("crate");
      pen.lineWidth = 3;
      pen.lineJoin = "round";
      const label = this.#labelOf(first.name);
      if (level > height - LABEL_HEIGHT || arrived || matching || failed) pen.strokeText(label, x + width - 2, y + 12);
      pen.fillText(label, x + width - 2, y + 12);
    }
  }
}
