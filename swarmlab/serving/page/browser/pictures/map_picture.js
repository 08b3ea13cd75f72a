// The picture of a large cluster: each node is a cell of a map.
// The cells change seldom and have the lower canvas. Flying tasks, paths and frames have the upper one.

import { createElement, setText } from "page/basics/elements.js";
import { required } from "page/basics/lookup.js";
import { shortenAmong } from "page/basics/names.js";
import { ease, sum } from "page/basics/numbers.js";
import { countOf } from "page/basics/text.js";
import { selectedQuestions } from "page/forecast/questions.js";
import { plannedMoves } from "page/forecast/waiting_moves.js";
import { followArrowKey } from "page/pictures/arrow_keys.js";
import { CellPainter } from "page/pictures/map_cells.js";
import { MapLayout, NOTE_HEIGHT } from "page/pictures/map_layout.js";
import { progressAt, thinPaths } from "page/pictures/motion.js";
import { isAway } from "page/scene/scene_view.js";
import { describeWaitingTasks } from "page/scene/sentences.js";
import { FLIGHT_SECONDS } from "page/scene/time_scale.js";

/** @import { PageActions } from "page/actions.js" */
/** @import { Preview } from "page/forecast/preview.js" */
/** @import { Cell } from "page/pictures/map_layout.js" */
/** @import { Census } from "page/scene/census.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */
/** @import { Theme } from "page/theme.js" */

/** @typedef {{from: Cell, to: Cell, share: number}} Flight */

const MAX_FLIGHTS = 400;
/** How far the way of a flying task bends upwards. */
const ARC_HEIGHT = 26;

export class MapPicture {
  #cellCanvas = createElement("canvas", { ariaHidden: "true" });
  #canvas = createElement("canvas", {
    tabIndex: 0,
    role: "application",
    ariaLabel: "Map of the nodes. Arrow keys go from node to node, Enter opens one.",
  });
  #pen = required(this.#canvas.getContext("2d"));
  #callout = createElement("div", { className: "call" });
  #spokenText = createElement("div", { className: "spoken", role: "status" });
  #noteText = createElement("span");
  #noteLink = createElement("button", { className: "link", title: "List the pending tasks" }, this.#noteText);
  #layout = new MapLayout([], { width: 0, height: 0 });
  /** @type {CellPainter | null} */
  #painter = null;
  /** The indexes of the cell that the keyboard is at, and of the cell that is pointed at. */
  #cursor = 0;
  #pointed = -1;
  /** All that each canvas was last drawn from. */
  #cellsKey = "";
  #overlayKey = "";
  #stage;
  #view;
  #census;
  #actions;
  #theme;

  /**
   * @param {HTMLElement} stage
   * @param {SceneView} view
   * @param {Census} census
   * @param {PageActions} actions
   * @param {Theme} theme
   */
  constructor(stage, view, census, actions, theme) {
    this.#stage = stage;
    this.#view = view;
    this.#census = census;
    this.#actions = actions;
    this.#theme = theme;
    const canvas = this.#canvas;
    const onLeave = () => {
      if (canvas.isConnected) this.#pointAt(-1);
    };
    canvas.onclick = (event) => this.#open(this.#layout.indexAt(event));
    canvas.onpointermove = (event) => this.#pointAt(this.#layout.indexAt(event));
    canvas.onpointerleave = onLeave;
    canvas.onblur = onLeave;
    canvas.onfocus = () => {
      if (canvas.matches(":focus-visible")) this.#pointAt(this.#cursor);
    };
    canvas.onkeydown = (event) => this.#onKey(event);
    this.#noteLink.onclick = () => actions.open({ census, kind: "list", name: "pending" }, this.#noteLink);
    const style = `width:100%;height:${NOTE_HEIGHT}px`;
    const note = createElement("div", { className: "note", style }, this.#noteLink);
    stage.append(this.#cellCanvas, canvas, this.#callout, note, this.#spokenText);
  }

  layOut() {
    const cellPen = required(this.#cellCanvas.getContext("2d"));
    this.#layout = new MapLayout(this.#view.scene.nodes, this.#stage.getBoundingClientRect());
    this.#layout.resize(cellPen);
    this.#layout.resize(this.#pen);
    this.#painter = new CellPainter(cellPen, this.#layout, this.#view, this.#census, this.#theme);
    this.#cellsKey = "";
    this.#overlayKey = "";
  }

  /** @param {Preview | undefined} preview */
  draw(preview) {
    if (!this.#painter) return;
    const view = this.#view;
    const census = this.#census;
    const cursor = document.activeElement === this.#canvas ? this.#cursor : -1;
    const selectedTask = census.tasks.get(view.selectedName("task", census) ?? "");
    const selectedNode = view.selectedName("node", census) ?? selectedTask?.stop.node;
    const lastChange = census.arm.changes.findLast(view.isPast);
    const isMoving = !view.isSettled && lastChange && lastChange.position > view.position - this.#longestWay();
    const cellsKey = [census.revision, view.factsKey, this.#theme.isDark].join();
    const plans = [preview?.sentence, selectedQuestions(view).length, view.isFollowing];
    const overlayKey = [cellsKey, cursor, selectedNode, plans, isMoving && view.position].join();
    if (this.#overlayKey === overlayKey) return;
    this.#overlayKey = overlayKey;
    const { arrivals, flights } = this.#findMoves();
    if (this.#cellsKey !== cellsKey) {
      this.#cellsKey = cellsKey;
      this.#painter.paint(arrivals);
      setText(this.#noteText, describeWaitingTasks(view.scene, census));
      this.#noteLink.hidden = !this.#noteText.textContent;
    }
    this.#pen.clearRect(0, 0, this.#layout.width, this.#layout.height);
    this.#pen.fillStyle = this.#theme.colour("moved");
    this.#pen.strokeStyle = this.#theme.colour("ink");
    this.#drawFlights(flights);
    this.#drawCallout();
    this.#drawPlan(preview);
    const framed = [this.#layout.cells[cursor], this.#cellOf(selectedNode), this.#cellOf(preview?.question.name)];
    for (const cell of framed) this.#drawFrame(cell, 3);
  }

  /** Return the seconds of playback after which the square of any change has arrived. */
  #longestWay() {
    return this.#census.arm.longestDelay + FLIGHT_SECONDS;
  }

  /** @param {string | null | undefined} node */
  #cellOf(node) {
    return node ? this.#layout.cellsByNode.get(node) : undefined;
  }

  /** Return how many tasks came to each cell since the last event, and the tasks that are on their way. */
  #findMoves() {
    const view = this.#view;
    const { changes } = this.#census.arm;
    const since = this.#census.lastNodeEvent() ?? { position: 0, at: 0 };
    const progressOf = progressAt(view);
    /** @type {Map<Cell, number>} */
    const arrivals = new Map();
    /** @type {Flight[]} */
    const flights = [];
    for (let index = changes.findLastIndex(view.isPast); index >= 0; index--) {
      const { position, slot, stop } = required(changes[index]);
      if (position < since.position && position <= view.position - this.#longestWay()) break;
      if (!stop?.travels || this.#census.tasks.get(slot)?.stop !== stop) continue;
      const from = this.#cellOf(stop.from);
      const to = this.#cellOf(stop.node);
      const progress = progressOf(stop);
      if (to && stop.at >= since.at) arrivals.set(to, (arrivals.get(to) ?? 0) + 1);
      if (from && to && progress < 1 && flights.length < MAX_FLIGHTS) flights.push({ from, to, share: ease(progress) });
    }
    return { arrivals, flights };
  }

  /** @param {Flight[]} flights */
  #drawFlights(flights) {
    const { cellWidth, cellHeight } = this.#layout;
    const size = cellWidth > 9 ? 5 : 3.5;
    for (const { from, to, share } of flights) {
      const x = from.x + (to.x - from.x) * share;
      const y = from.y + (to.y - from.y) * share - Math.sin(share * Math.PI) * ARC_HEIGHT;
      this.#pen.fillRect(x + (cellWidth - size) / 2, y + (cellHeight - size) / 2, size, size);
    }
  }

  /** Draw a frame around the nodes of the last event, and write how many tasks they have. */
  #drawCallout() {
    const view = this.#view;
    const { cellsByNode, cellWidth, cellHeight, width, height } = this.#layout;
    const nodes = (this.#census.lastNodeEvent()?.nodes ?? []).filter((node) => cellsByNode.has(node));
    const [first] = nodes;
    this.#callout.hidden = !first;
    if (!first) return;
    const cells = nodes.map((node) => required(cellsByNode.get(node)));
    const left = Math.min(...cells.map((cell) => cell.x));
    const right = Math.max(...cells.map((cell) => cell.x)) + cellWidth;
    const top = Math.min(...cells.map((cell) => cell.y));
    const bottom = Math.max(...cells.map((cell) => cell.y)) + cellHeight;
    this.#pen.lineWidth = 2;
    this.#pen.strokeRect(left - 3, top - 3, right - left + 6, bottom - top + 6);
    const { group, name } = required(view.scene.nodesById.get(first));
    const title = nodes.length > 1 ? group || countOf(nodes.length, "node") : name;
    const tasks = sum(nodes.map((node) => this.#census.onNode(node).slots.size));
    const content = tasks ? countOf(tasks, "task") : "empty";
    const { state } = this.#census.node(first);
    const titles = view.scene.nodes.map((node) => (nodes.length > 1 ? node.group : node.name));
    setText(this.#callout, `${shortenAmong(title, titles, 30)}: ${isAway(state) ? state : content}`);
    const y = Math.min(bottom + 5, height - 26);
    this.#callout.style.transform = `translate(min(${left - 4}px, ${width}px - 100%),${y}px)`;
  }

  /**
   * Draw dashed frames around the cells that would get tasks, and dashed lines to them.
   * @param {Preview | undefined} preview
   */
  #drawPlan(preview) {
    const pen = this.#pen;
    const { cellWidth, cellHeight } = this.#layout;
    const moves = plannedMoves(this.#view, this.#census, preview);
    const targets = new Set([...moves.map((move) => move.to), ...(preview?.added ?? []).map((spot) => spot.node)]);
    pen.setLineDash([4, 3]);
    for (const node of targets) this.#drawFrame(this.#cellOf(node), 2);
    pen.beginPath();
    for (const move of thinPaths(moves)) {
      const from = required(this.#cellOf(move.from));
      const to = required(this.#cellOf(move.to));
      pen.moveTo(from.x + cellWidth / 2, from.y + cellHeight / 2);
      pen.lineTo(to.x + cellWidth / 2, to.y + cellHeight / 2);
    }
    pen.lineWidth = 1.5;
    pen.stroke();
    pen.setLineDash([]);
  }

  /**
   * @param {Cell | undefined} cell
   * @param {number} lineWidth
   */
  #drawFrame(cell, lineWidth) {
    if (!cell) return;
    this.#pen.lineWidth = lineWidth;
    this.#pen.strokeRect(cell.x - 1.5, cell.y - 1.5, this.#layout.cellWidth + 3, this.#layout.cellHeight + 3);
  }

  /** @param {number} index That of a cell. */
  #nodesAt(index) {
    return (this.#layout.cells[index]?.nodes ?? []).filter((node) => this.#census.showsNode(node.id));
  }

  /** @param {number} index */
  #open(index) {
    const [node] = this.#nodesAt(index);
    if (!node) return;
    this.#cursor = index;
    this.#actions.open({ census: this.#census, kind: "node", name: node.id }, this.#canvas);
  }

  /** @param {number} index */
  #pointAt(index) {
    if (this.#pointed === index) return;
    this.#pointed = index;
    const nodes = this.#nodesAt(index);
    const [first] = nodes;
    const single = nodes.length === 1 ? first : undefined;
    let title = "";
    if (single) title = this.#view.describeNode(this.#census, single);
    else if (first) title = `${first.group}, ${countOf(nodes.length, "node")}`;
    this.#canvas.title = title;
    setText(this.#spokenText, title);
    this.#actions.pointAt(this.#census, single?.id ?? null);
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    if (event.key === "Enter") {
      event.preventDefault();
      this.#open(this.#cursor);
    }
    const next = followArrowKey(
      event,
      this.#layout.cells.map(({ x, y }) => [x, y]),
      this.#cursor,
    );
    if (next === undefined) return;
    this.#cursor = next;
    this.#pointAt(next);
  }
}
