// The lanes of the line of time: events at the top, the arrivals of tasks for each strategy, and the clock.

import { createElement } from "page/basics/elements.js";
import { shortenAmong } from "page/basics/names.js";
import { clamp } from "page/basics/numbers.js";
import { formatNumber } from "page/basics/text.js";
import { serviceOf } from "page/scene/arm.js";
import { isDown } from "page/scene/scene_view.js";

/** @import { Arm, Arrival } from "page/scene/arm.js" */
/** @import { Scene } from "page/scene/scene.js" */
/** @import { TimeAxis } from "page/time_line/axis.js" */

/** Events that are fewer pixels apart share a tick, and outages share a band. */
const MIN_TICK_DISTANCE = 4;
/** Arrivals that are fewer pixels apart share a mark. */
const MIN_MARK_DISTANCE = 24;
/** Up to this many tasks of a mark get a square each, of this width with its gap. */
const MAX_SQUARES = 12;
const SQUARE_WIDTH = 15;
/** The letters of a name in the mark of an event. */
const NAME_LENGTH = 20;

/** @type {(className: string, name: string, items: HTMLElement[]) => HTMLElement} */
const createLane = (className, name, items) =>
  createElement("div", { className }, createElement("span", {}, name), createElement("span", {}, ...items));

/** @type {(className: string, x: number, ...children: (Node | string)[]) => HTMLElement} */
const createItem = (className, x, ...children) =>
  createElement("span", { className, style: `left:${x}px` }, ...children);

/**
 * Shorten each long name in the mark of an event.
 * @param {string} mark
 * @param {string[]} names Those of all nodes and services.
 */
const shortenMark = (mark, names) => mark.replace(/\S+/g, (word) => shortenAmong(word, names, NAME_LENGTH));

/**
 * Return the last item in each stretch of the axis, so that the work does not grow with the history.
 * @template {{position: number}} Item
 * @param {Item[]} items
 * @param {TimeAxis} axis
 * @param {number} pixels The width of a stretch.
 */
const thinOut = (items, axis, pixels) => [
  ...new Map(items.map((item) => [Math.floor(axis.toX(item.position) / pixels), item])).values(),
];

/**
 * Return three groups, the most important last: the events that are not of nodes, those of nodes, and losses of nodes.
 * @param {ReturnType<Scene["markedEvents"]>} events
 */
const groupByImportance = (events) => [
  events.filter(({ state }) => !state),
  events.filter(({ state }) => state && !isDown(state)),
  events.filter(({ state }) => state && isDown(state)),
];

/**
 * Return the lanes above the charts, the lane of the clock, and the labels of the clock with their middles.
 * @param {Scene} scene
 * @param {TimeAxis} axis
 */
export function createLanes(scene, axis) {
  const events = scene.markedEvents();
  const names = [...scene.nodes.map((node) => node.name), ...scene.services.keys()];
  const candidates = groupByImportance(events).flatMap((group) => thinOut(group, axis, MIN_MARK_DISTANCE));
  const labels = axis.thinLabels(
    candidates.map((event) => {
      const text = shortenMark(event.mark, names);
      return { x: axis.toX(event.position), width: axis.textWidth(text) + 6, text, event };
    }),
  );
  const eventLane = createLane("lane top", "", [
    ...thinOut(events, axis, MIN_TICK_DISTANCE).map((event) =>
      createElement("i", { style: `left:${axis.toX(event.position)}px` }),
    ),
    ...labels.map(({ x, text }) => createItem("mark", x, text)),
  ]);
  const lastReturn = scene.isLive ? undefined : events.findLast((event) => event.state === "back")?.position;
  const armLanes = scene.arms.map((arm) => createArmLane(scene, axis, arm, lastReturn));
  const { first, moments } = scene.time;
  const times =
    labels.length > 1 ? [first, ...labels.map((label) => label.event)] : thinOut(moments, axis, MIN_MARK_DISTANCE);
  const clocks = times.map(({ position, at }) => {
    const text = scene.toClock(at);
    const width = axis.textWidth(text);
    return { x: axis.toX(position) - width / 2, width: width + 16, text };
  });
  const ticks = axis
    .thinLabels(clocks)
    .map(({ x, width, text }) => ({ element: createItem("tick", x, text), middle: x + width / 2 - 8 }));
  const tickElements = ticks.map((tick) => tick.element);
  return { lanes: [eventLane, ...armLanes], clockLane: createLane("lane clock", "", tickElements), ticks };
}

/**
 * @param {Scene} scene
 * @param {TimeAxis} axis
 * @param {Arm} arm
 * @param {number | undefined} lastReturn The position at which a node last came back. If no task moves then, the lane
 *   says so.
 */
function createArmLane(scene, axis, arm, lastReturn) {
  const name = [...new Set(arm.controls.map((control) => control.strategy))].join(", ");
  const outages = findOutages(scene, axis, arm).map(({ from, to }) =>
    createElement("span", { className: "outage", style: `left:${axis.toX(from)}px;width:${axis.toX(to - from)}px` }),
  );
  if (lastReturn === undefined || [...arm.arrivals.values()].flat().some((stop) => stop.position >= lastReturn)) {
    return createLane("lane", name, [...outages, ...createArrivalMarks(scene, axis, arm, axis.width)]);
  }
  const x = Math.max(axis.toX(lastReturn) + 8, Math.min(axis.toX(lastReturn + 1), axis.width - 100));
  const text = ["nothing moves", "none"].find((each) => x + axis.textWidth(each) * 0.9 < axis.width) ?? "";
  const marks = createArrivalMarks(scene, axis, arm, x);
  return createLane("lane", name, [...outages, ...marks, createItem("none", x, text)]);
}

/**
 * Return the positions between which at least one node was down.
 * @param {Scene} scene
 * @param {TimeAxis} axis
 * @param {Arm} arm
 */
function findOutages(scene, axis, arm) {
  /** @type {Set<string>} */
  const down = new Set();
  /** @type {{from: number, to: number}[]} */
  const outages = [];
  for (const { position, facts, state } of arm.nodeEvents) {
    const last = outages.at(-1);
    const wasDown = down.size > 0;
    for (const { id: node } of facts) {
      if (isDown(state)) down.add(node);
      else down.delete(node);
    }
    if (wasDown === down.size > 0) continue;
    if (last && wasDown) last.to = position;
    else if (last && axis.toX(position - last.to) < MIN_TICK_DISTANCE) last.to = scene.length;
    else outages.push({ from: position, to: scene.length });
  }
  return outages;
}

/**
 * A task that lost its node is replaced elsewhere, which not every restart count includes. Only a running one is moved.
 * @param {Arrival[]} stops
 */
function verbOf(stops) {
  if (stops.every((stop) => stop.isFirst)) return "started";
  if (stops.every((stop) => stop.restarts)) return "restarted";
  if (stops.every((stop) => stop.moved)) return "moved";
  return stops.some((stop) => stop.isFirst || stop.moved) ? "placed" : "replaced";
}

/**
 * Return marks for the tasks that got a node. Depending on the room before the next mark, one has squares and a
 * word, a bar and a number, or the bar alone.
 * @param {Scene} scene
 * @param {TimeAxis} axis
 * @param {Arm} arm
 * @param {number} endX
 */
function createArrivalMarks(scene, axis, arm, endX) {
  /** @type {{x: number, parts: Arrival[][]}[]} */
  const groups = [];
  for (const moment of scene.time.moments) {
    const stops = arm.arrivals.get(moment);
    if (!stops) continue;
    const x = axis.toX(moment.position);
    const previous = groups.at(-1);
    if (previous && x - previous.x < MIN_MARK_DISTANCE) previous.parts.push(stops);
    else groups.push({ x, parts: [stops] });
  }
  return groups.map(({ x, parts }, index) => {
    const stops = parts.flat();
    const room = (groups[index + 1]?.x ?? endX) - x - 6;
    const count = formatNumber(stops.length);
    const squaresWidth = SQUARE_WIDTH * stops.length;
    const hasSquares = stops.length <= MAX_SQUARES && squaresWidth + axis.textWidth(count) + 5 < room;
    const width = hasSquares ? squaresWidth : clamp(stops.length / 8, 6, clamp(room, 6, 60));
    const text = [`${count} ${verbOf(stops)}`, count].find((each) => width + axis.textWidth(each) + 7 < room);
    const barClass = stops.some((stop) => stop.travels) ? "many moved" : "many";
    const shapes = hasSquares
      ? stops.map((stop) => createElement("i", { style: scene.styleOf(serviceOf(stop.slot)) }))
      : [createElement("i", { className: barClass, style: `width:${width}px` })];
    return createItem("went", x, ...shapes, text ? createElement("span", {}, text) : "");
  });
}
