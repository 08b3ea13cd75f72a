// The sentences about what a strategy has made of an event of nodes: where their tasks went, and which came.

import { fitSentence } from "page/basics/headlines.js";
import { bisect, required } from "page/basics/lookup.js";
import { sum } from "page/basics/numbers.js";
import { countOf, formatNumber } from "page/basics/text.js";
import { isAway } from "page/scene/scene_view.js";

/** @import { Condition, Stop } from "page/scene/arm.js" */
/** @import { Census, Task } from "page/scene/census.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */

/** @typedef {NonNullable<ReturnType<Census["lastNodeEvent"]>>} PastEvent */

/** A node that has got no task for this long stays empty. */
const EMPTY_SECONDS = 10;

/**
 * Return the change by which a node that is away or drained has given up its tasks.
 * @param {SceneView} view
 * @param {Census} census
 * @param {string} node
 */
function findLossOfTasks(view, census, node) {
  // A node that is lost and then removed has lost its tasks at the first of these events.
  const facts = required(census.arm.nodes.get(node)).filter(view.isPast);
  // One that is only silent still has them.
  const lastInUse = facts.findLastIndex(({ state }) => state === "silent" || !(isAway(state) || state === "drained"));
  return required(facts[lastInUse + 1]);
}

/**
 * Return what has become of the tasks of nodes that went away, do not answer or are drained.
 * @param {SceneView} view
 * @param {Census} census
 * @param {PastEvent} event
 */
function describeDepartures(view, census, event) {
  const { nodes } = event;
  const [it, its, there] = nodes.length > 1 ? ["They", "Their", "them"] : ["It", "Its", "it"];
  /** @type {Map<string, Stop>} The tasks that have left since then, by slot. */
  const left = new Map();
  for (const node of nodes) {
    const { position } = event.state === "silent" ? event : findLossOfTasks(view, census, node);
    const stops = census.arm.departures.get(node) ?? [];
    const first = bisect(stops, (stop) => stop.position < position) + 1;
    for (const stop of stops.slice(first, bisect(stops, view.isPast) + 1)) left.set(stop.slot, stop);
  }
  const staying = new Set(nodes.flatMap((node) => [...census.onNode(node).slots]));
  const total = new Set([...staying, ...left.keys()]).size;
  if (!total) return event.state === "silent" ? "" : `${it} had no tasks.`;
  // A slot that was removed and is used again has another task.
  const others = [...left.values()].flatMap(({ slot, position: leftAt }) => {
    const end = census.arm.tracks.get(slot)?.findLast((stop) => stop.gone && view.isPast(stop));
    return staying.has(slot) || (end && end.position >= leftAt) ? [] : (census.tasks.get(slot) ?? []);
  });
  const waiting = others.filter((task) => task.kind === "waits").length;
  /** @type {(count: number, one: string, many: string) => string} */
  const say = (count, one, many) => {
    const share = count < total ? `${formatNumber(count)} of ${its.toLowerCase()}` : its;
    return `${share} ${countOf(total, "task")} ${count === 1 ? one : many}.`;
  };
  if (staying.size) return say(staying.size, `is still on ${there}`, `are still on ${there}`);
  if (waiting) return say(waiting, "waits", "wait");
  return inTenseOf(
    others,
    say(others.length, "restarts on another node", "restart on other nodes"),
    fitSentence(
      say(others.length, "has restarted on another node", "have restarted on other nodes"),
      say(others.length, "has restarted elsewhere", "have restarted elsewhere"),
    ),
  );
}

/**
 * Return the sentence about tasks that have got a node: one while some start, the other once all run, or else none.
 * @param {Task[]} tasks
 * @param {string} present
 * @param {string} past
 */
function inTenseOf(tasks, present, past) {
  if (tasks.some((task) => task.kind === "starting")) return present;
  return tasks.length && tasks.every((task) => task.kind === "runs") ? past : "";
}

/**
 * Return whether the nodes of the last event came so long ago that they stay empty if they have no tasks.
 * @param {SceneView} view
 * @param {Census} census
 */
export const isLongAfterEvent = (view, census) => view.second >= (census.lastNodeEvent(true)?.at ?? 0) + EMPTY_SECONDS;

/**
 * Return whether a task is on a node that it has been on before. A slot that was removed and is used again has not.
 * @param {Census} census
 * @param {Task} task
 */
function hasBeenThere(census, { slot, stop }) {
  const track = required(census.arm.tracks.get(slot));
  const earlier = track.slice(0, track.indexOf(stop));
  return earlier.findLast(({ node, gone }) => gone || node === stop.node)?.gone === false;
}

/**
 * Return what a strategy has made of an event of nodes.
 * @param {SceneView} view
 * @param {Census} census
 * @param {PastEvent} event
 */
export function describeEventOutcome(view, census, event) {
  const { position, nodes, state, kind } = event;
  const isMany = nodes.length > 1;
  const count = sum(nodes.map((node) => census.onNode(node).slots.size));
  const theirTasks = `${isMany ? "Their" : "Its"} ${countOf(count, "task")}`;
  // Kubernetes evicts the pods of a node while that is still silent.
  if (state === "silent" && count) return `The state of ${theirTasks.toLowerCase()} is unknown.`;
  if (["asleep", "booting", "agentless"].includes(state) && !count) return "";
  if (isAway(state) || state === "drained") return describeDepartures(view, census, event);
  if (!count) {
    const hadTasks = nodes.some((node) =>
      census.arm.departures.get(node)?.some((stop) => stop.position >= position && view.isPast(stop)),
    );
    if (!hadTasks && isLongAfterEvent(view, census)) return isMany ? "They stay empty." : "It stays empty.";
    return isMany ? "They are empty." : "It is empty.";
  }
  const hasFailures = nodes.some((node) => census.onNode(node).failed);
  if (hasFailures && kind === "answers") return `${countOf(census.total.failed, "task has", "tasks have")} failed.`;
  const tasks = nodes.flatMap((node) => [...census.onNode(node).slots].map((slot) => required(census.tasks.get(slot))));
  const arrivals = tasks.filter(({ stop }) => stop.position >= position);
  /** @type {(some: Task[], verb: string, participle: string, where: string) => string} */
  const say = (some, verb, participle, where) =>
    inTenseOf(
      some,
      `${countOf(some.length, `task ${verb}s`, `tasks ${verb}`)} ${where}.`,
      `${countOf(some.length, "task has", "tasks have")} ${participle} ${where}.`,
    );
  const moved = arrivals.filter(({ stop }) => stop.moved);
  const hasReturned = ["back", "restarted", "answers", "flapping"].includes(kind);
  const isBack = hasReturned && moved.every((task) => hasBeenThere(census, task));
  if (moved.length) return say(moved, "move", "moved", isBack ? "back" : "there");
  /** @param {Condition} condition */
  const isFailure = (condition) =>
    condition.state === "failed" && condition.position >= position && view.isPast(condition);
  const restarts = hasFailures ? [] : tasks.filter(({ stop }) => stop.conditions.some(isFailure));
  const started = [...new Set([...arrivals, ...restarts])];
  if (started.length) return say(started, "start", "started", "there");
  return `${theirTasks} ${count === 1 ? "stays" : "stay"}.`;
}
