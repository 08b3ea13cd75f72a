// The picture of a small cluster: nodes are crates, and tasks are squares that fly between them.

import { Container, createElement, createSvgElement, setText } from "page/basics/elements.js";
import { getOrCreate, required } from "page/basics/lookup.js";
import { clamp } from "page/basics/numbers.js";
import { plannedMoves, waitingMoves } from "page/forecast/waiting_moves.js";
import { followArrowKey } from "page/pictures/arrow_keys.js";
import { Crate, Square, SquareLabels } from "page/pictures/crate_elements.js";
import { CrateLayout, LABELLED_SIDE, NARROW_WIDTH } from "page/pictures/crate_layout.js";
import { createRouteElements, PathRouter } from "page/pictures/crate_paths.js";
import { progressAt, thinPaths } from "page/pictures/motion.js";
import { listNextNodes } from "page/scene/arm.js";
import { TASK_VERBS } from "page/scene/census.js";
import { describeWaitingTasks } from "page/scene/sentences.js";

/** @import { PageActions } from "page/actions.js" */
/** @import { Point } from "page/basics/numbers.js" */
/** @import { PlannedMove, Preview } from "page/forecast/preview.js" */
/** @import { PileSizes } from "page/pictures/crate_layout.js" */
/** @import { CratePath } from "page/pictures/crate_paths.js" */
/** @import { Spot, Stop } from "page/scene/arm.js" */
/** @import { Census, Task } from "page/scene/census.js" */
/** @import { SceneNode } from "page/scene/scene.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */

/**
 * @typedef {object} Frame What the steps of one drawing share.
 * @property {CrateLayout} layout
 * @property {PileSizes} piles
 * @property {Preview | undefined} preview
 * @property {PlannedMove[]} planned
 * @property {(stop: Stop) => number} progressOf
 * @property {(stop: Stop) => boolean} isRecentMove
 */
/**
 * @typedef {object} Ghost The outline of a square.
 * @property {string} [nextOf] The slot whose next task it is.
 * @property {Spot} spot
 * @property {string} text
 * @property {string} [service] That of a task that a forecast adds.
 * @property {string} [leaving] The slot that a forecast moves away from here.
 */

/** The width of a tag beside the name of a node, as in page.css. */
const TAG_WIDTH = 76;
/** A narrower task has no room for its name, even if that is written downward. */
const MIN_NAMED_WIDTH = 12;

/** @param {Point} point */
const toTranslation = ([x, y]) => `translate(${x.toFixed(1)}px,${y.toFixed(1)}px)`;

export class CratePicture {
  /** @type {Map<string, Square>} By slot. */
  #squares = new Map();
  #ghosts = new Container(createElement("div"));
  #paths = new Container(createSvgElement("svg", { "aria-hidden": "true" }));
  #noteText = createElement("span");
  #note = createElement("div", { className: "note" }, this.#noteText);
  /** @type {CrateLayout | null} */
  #layout = null;
  /** @type {SquareLabels | undefined} */
  #labels;
  /** @type {HTMLElement | undefined} The one button that the Tab key reaches. Arrow keys go on from there. */
  #tabStop;
  #stage;
  #view;
  #census;
  #actions;
  #crates;

  /**
   * @param {HTMLElement} stage
   * @param {SceneView} view
   * @param {Census} census
   * @param {PageActions} actions
   */
  constructor(stage, view, census, actions) {
    this.#stage = stage;
    this.#view = view;
    this.#census = census;
    this.#actions = actions;
    this.#crates = view.scene.nodes.map((node) => this.#createCrate(node));
    stage.append(...this.#crates.map((crate) => crate.button), this.#ghosts.element, this.#paths.element, this.#note);
    stage.onkeydown = (event) => this.#onKey(event);
    stage.onpointerover = ({ target }) => {
      const element = target instanceof Element ? target.closest("[data-points-at]") : null;
      actions.pointAt(census, element?.getAttribute("data-points-at") || null);
    };
    stage.onpointerleave = () => actions.pointAt(census, null);
  }

  layOut() {
    const stage = this.#stage;
    stage.style.minHeight = "";
    const layout = new CrateLayout(this.#view.scene, stage.getBoundingClientRect());
    this.#layout = layout;
    const { wall, side, pitch, isRoomy, labelHeight, missingHeight } = layout.grid;
    const thinEdge = side > 20 ? 2 : 1.5;
    const smallLabel = pitch > 70 ? 13 : 11;
    const sizes = {
      wall,
      side,
      ring: side > 50 ? 2 : 1,
      edge: side > 40 ? 3 : thinEdge,
      label: isRoomy ? 15 : smallLabel,
      pitch: pitch - 10,
    };
    for (const [name, size] of Object.entries(sizes)) stage.style.setProperty(`--${name}`, `${size}px`);
    if (missingHeight) stage.style.minHeight = `${layout.height}px`;
    stage.classList.toggle("tight", labelHeight < 50);
    stage.classList.toggle("narrow", layout.width < NARROW_WIDTH);
    const { crateWidth, crateHeight } = layout;
    for (const { node, button } of this.#crates) {
      const { x, floor } = layout.crateOf(node.id);
      const transform = `translate(${x - crateWidth / 2}px,${floor - crateHeight}px)`;
      button.style.cssText = `width:${crateWidth}px;height:${crateHeight}px;transform:${transform}`;
    }
    const { scene } = this.#view;
    const nodeNames = scene.nodes.map((node) => node.name);
    const tagWidth = labelHeight < 50 ? 0 : TAG_WIDTH;
    for (const crate of this.#crates) crate.fitLabel(nodeNames, sizes.pitch / sizes.label, tagWidth / sizes.label);
    const slots = [...this.#census.arm.tracks.keys()];
    const labels = new SquareLabels(scene, slots, side);
    this.#labels = labels;
    for (const slot of slots) {
      getOrCreate(this.#squares, slot, () => this.#createSquare(slot)).fitLabel(labels);
    }
  }

  /** @param {Preview | undefined} preview */
  draw(preview) {
    if (!this.#layout) return;
    const frame = this.#createFrame(this.#layout, preview);
    /** @type {Task[]} */
    const tasks = [];
    for (const [slot, { button }] of this.#squares) {
      const task = this.#census.tasks.get(slot);
      button.hidden = !task;
      if (!task) continue;
      tasks.push(task);
      this.#drawSquare(frame, button, task);
    }
    const smallest = this.#census.smallestReservation();
    const hasRoomForNumbers = frame.layout.grid.labelHeight > 50;
    for (const crate of this.#crates) crate.draw(this.#view, this.#census, preview, { smallest, hasRoomForNumbers });
    const ghosts = this.#findGhosts(frame, tasks);
    this.#drawGhosts(frame, ghosts);
    this.#drawPaths(frame, tasks, ghosts);
    this.#drawNote(frame);
    if (!this.#tabStop || this.#tabStop.hidden)
      this.#setTabStop(this.#crates.find(({ button }) => !button.hidden)?.button);
  }

  /** @param {SceneNode} node */
  #createCrate(node) {
    const crate = new Crate(node);
    const { button } = crate;
    const census = this.#census;
    button.onclick = () => this.#actions.open({ census, kind: "node", name: node.id }, button);
    button.dataset.pointsAt = node.id;
    button.onfocus = () => {
      if (button.matches(":focus-visible")) this.#actions.pointAt(census, node.id);
    };
    button.onblur = () => this.#actions.pointAt(census, null);
    return crate;
  }

  /** @param {string} slot */
  #createSquare(slot) {
    const square = new Square(this.#view.scene, slot);
    square.button.onclick = () => this.#actions.open({ census: this.#census, kind: "task", name: slot }, square.button);
    this.#stage.append(square.button);
    return square;
  }

  /**
   * @param {CrateLayout} layout
   * @param {Preview | undefined} preview
   * @returns {Frame}
   */
  #createFrame(layout, preview) {
    const view = this.#view;
    const census = this.#census;
    /** @param {string | null} node */
    const sizeOfPile = (node) => census.onNode(node).slots.size + (preview?.gains.get(node)?.arrivals ?? 0);
    const showsPast = !preview && !waitingMoves(view, census).length;
    const since = census.lastNodeEvent()?.at ?? 0;
    return {
      layout,
      piles: new Map([null, ...view.scene.nodesById.keys()].map((node) => [node, sizeOfPile(node)])),
      preview,
      planned: plannedMoves(view, census, preview),
      progressOf: progressAt(view),
      isRecentMove: (stop) => showsPast && stop.travels && stop.at >= since,
    };
  }

  /**
   * Return the stop for which a task has last set out, which may be a drop, and the stop before it.
   * @param {string} slot
   */
  #lastStops(slot) {
    const track = required(this.#census.arm.tracks.get(slot));
    const { isPast, isSettled } = this.#view;
    // A settled picture has no gap, even if the drop into it is still to begin.
    const index = track.findLastIndex((stop) => isPast(isSettled ? { position: stop.causePosition } : stop));
    return { previous: track[index - 1], current: required(track[index]) };
  }

  /**
   * @param {Frame} frame
   * @param {HTMLElement} button
   * @param {Task} task
   */
  #drawSquare({ layout, piles, preview, planned, progressOf, isRecentMove }, button, { slot, stop, kind, matches }) {
    const view = this.#view;
    const { previous, current } = this.#lastStops(slot);
    const plannedSpot = preview?.spots.get(slot);
    const progress = progressOf(current);
    const shelfWidth = layout.widthOnShelf(piles);
    const isSqueezed = !(plannedSpot ?? stop).node && shelfWidth < layout.grid.side;
    button.style.width = isSqueezed ? `${shelfWidth}px` : "";
    const classes = {
      task: true,
      moved: isRecentMove(stop),
      planned: plannedSpot,
      flies: !plannedSpot && progress < 1 && !current.isDrop,
      proposed: planned.some((move) => move.slot === slot),
      squeezed: isSqueezed,
      nameless: isSqueezed && shelfWidth < MIN_NAMED_WIDTH,
      dim: (view.filter && !matches) || preview?.ended.has(slot),
      unsure: stop.node && (this.#census.control.outage || this.#census.node(stop.node).state === "silent"),
      open: view.selectedName("task", this.#census) === slot,
    };
    button.className = Object.entries(classes)
      .flatMap(([name, applies]) => (applies ? name : []))
      .join(" ");
    button.style.transform = toTranslation(
      plannedSpot ? layout.cornerOf(plannedSpot, piles) : layout.cornerOnWay(previous, current, progress, piles),
    );
    const label = `${slot}${stop.node ? ` on ${view.scene.nodeName(stop.node)}` : ""}: ${TASK_VERBS[kind]}`;
    if (button.title !== label) {
      button.title = label;
      button.ariaLabel = label;
      button.dataset.kind = kind;
      button.dataset.pointsAt = stop.node ?? "";
    }
  }

  /**
   * Return the spots that tasks would leave, those that a node has lost, and those that new tasks would take.
   * @param {Frame} frame
   * @param {Task[]} tasks
   * @returns {Ghost[]}
   */
  #findGhosts({ layout, piles, preview }, tasks) {
    const labels = required(this.#labels);
    const leaving = tasks.filter(({ slot }) => preview?.spots.has(slot));
    const next = preview ? [] : this.#findNextTasks(piles, tasks);
    const vacated = layout.grid.side < LABELLED_SIDE ? [] : this.#lostSpots(piles);
    const lost = vacated.filter(({ node }) => !next.some(({ spot }) => spot.node === node));
    return [
      ...leaving.map(({ slot }) => ({
        spot: this.#lastStops(slot).current,
        text: labels.ofGhost(slot),
        leaving: slot,
      })),
      ...lost.map((spot) => ({ spot, text: `had\n${labels.ofGhost(spot.slot)}` })),
      ...(preview?.added ?? []).map((spot) => ({ spot, text: "+1", service: spot.service })),
      ...next,
    ];
  }

  /**
   * Return an outline on top of a pile for each task that is to take over a slot, as after a failure or in a move.
   * @param {PileSizes} piles
   * @param {Task[]} tasks
   * @returns {Ghost[]}
   */
  #findNextTasks(piles, tasks) {
    const labels = required(this.#labels);
    const heights = new Map(piles);
    return tasks.flatMap(({ slot, others }) =>
      listNextNodes(others).map((node) => {
        const place = heights.get(node) ?? 0;
        heights.set(node, place + 1);
        return { spot: { node, place }, text: `next\n${labels.ofGhost(slot)}`, nextOf: slot };
      }),
    );
  }

  /**
   * Return the spots of the tasks that nodes lost in their last outage or drain, while these nodes are empty.
   * @param {PileSizes} piles
   */
  #lostSpots(piles) {
    const census = this.#census;
    const empty = this.#view.scene.nodes.filter(({ id }) => !piles.get(id) && census.showsNode(id));
    const spots = empty.flatMap(({ id }) => census.listVacatedSpots(id));
    return [...new Map(spots.map((spot) => [`${spot.node} ${spot.place}`, spot])).values()];
  }

  /**
   * @param {Frame} frame
   * @param {Ghost[]} ghosts
   */
  #drawGhosts({ layout, piles }, ghosts) {
    const looks = ghosts.map(({ spot, text, service = "", leaving, nextOf }) => ({
      className: service ? "ghost new" : "ghost",
      style: `transform:${toTranslation(layout.cornerOf(spot, piles))};${this.#view.scene.styleOf(service)}`,
      text: service || layout.grid.side >= LABELLED_SIDE ? text : "",
      leaving,
      nextOf,
    }));
    this.#ghosts.update(looks, () =>
      looks.map(({ text, leaving, nextOf, ...properties }) => {
        const ghost = createElement("div", properties, text && createElement("span", {}, text));
        if (nextOf) ghost.dataset.next = nextOf;
        if (leaving) this.#standInFor(leaving, ghost);
        return ghost;
      }),
    );
  }

  /**
   * Let an outline react to the pointer like its task, which a forecast has moved away from under the pointer.
   * @param {string} slot
   * @param {HTMLElement} ghost
   */
  #standInFor(slot, ghost) {
    const { button } = required(this.#squares.get(slot));
    ghost.title = button.title;
    ghost.dataset.pointsAt = button.dataset.pointsAt;
    ghost.onclick = () => button.click();
  }

  /**
   * The path of a move appears as its task lands, and stays until the next event of a node. So a still picture shows
   * what has happened.
   * @param {Frame} frame
   * @param {Task[]} tasks
   * @param {Ghost[]} ghosts
   */
  #drawPaths({ layout, piles, preview, planned, progressOf, isRecentMove }, tasks, ghosts) {
    const { filter } = this.#view;
    /** @type {CratePath[]} */
    const solid = [];
    for (const { stop, matches } of tasks) {
      const { from, node: to } = stop;
      if (from && to && from !== to && isRecentMove(stop) && (!filter || matches)) {
        solid.push({ from, to, opacity: clamp(progressOf(stop) * 5 - 4) });
      }
    }
    const dashed = planned
      .filter(({ slot }) => preview || !filter || this.#census.tasks.get(slot)?.matches)
      .map(({ slot, from, to }) => ({ from, to, opacity: 1, plannedFrom: this.#lastStops(slot).current }));
    const spots = ghosts.map((ghost) => ghost.spot);
    const routes = new PathRouter(layout, piles, spots, [...thinPaths(solid), ...thinPaths(dashed)]).routes();
    this.#paths.update(routes, () => routes.flatMap(createRouteElements));
  }

  /**
   * Write which tasks wait and why. Once everything is at rest in a comparison, write the rule of the strategy.
   * @param {Frame} frame
   */
  #drawNote({ layout, piles }) {
    const { scene, position } = this.#view;
    const note = this.#note;
    const text = describeWaitingTasks(this.#view.scene, this.#census);
    const showsRule = !text && position >= scene.time.restPosition && scene.arms.length > 1;
    setText(this.#noteText, showsRule ? this.#census.control.rule : text);
    note.title = text;
    note.classList.toggle("rule", showsRule);
    if (showsRule) {
      note.style.cssText = "top:8px";
      if (note.offsetHeight > layout.headroom - 30) note.style.visibility = "hidden";
    } else {
      const [x, y] = layout.cornerOf({ node: null, place: (piles.get(null) ?? 0) - 1 }, piles);
      const top = y - (layout.shelfHeight - layout.grid.side) / 2;
      note.style.cssText = `top:${top}px;height:${layout.shelfHeight}px;width:${x - 8}px`;
    }
  }

  /**
   * Left and right go from node to node, or among tasks. A node counts as being where its name is.
   * @param {KeyboardEvent} event
   */
  #onKey(event) {
    const { target } = event;
    if (!(target instanceof HTMLButtonElement)) return;
    const onlyNodes = target.matches(".node") && ["ArrowLeft", "ArrowRight"].includes(event.key);
    const buttons = [...this.#stage.querySelectorAll("button")].filter(
      (button) => !button.hidden && (!onlyNodes || button.matches(".node")),
    );
    /** @type {Point[]} */
    const middles = buttons.map((button) => {
      const box = button.getBoundingClientRect();
      return [box.x + box.width / 2, button.matches(".node") ? box.bottom + 12 : box.y + box.height / 2];
    });
    const next = followArrowKey(event, middles, buttons.indexOf(target));
    if (next === undefined) return;
    this.#setTabStop(buttons[next]);
    this.#tabStop?.focus();
  }

  /** @param {HTMLElement | undefined} button */
  #setTabStop(button) {
    if (this.#tabStop) this.#tabStop.tabIndex = -1;
    this.#tabStop = button;
    if (button) button.tabIndex = 0;
  }
}
