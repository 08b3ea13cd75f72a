// The troubles of services by their effect at the position that is shown: their order, their cause and their words.
//
// The server reports a trouble as `swarmlab doctor` does, with the last failure. The census has what followed from it.

import { fitName } from "page/basics/headlines.js";
import { required } from "page/basics/lookup.js";
import { compareNaturally, formatNumber } from "page/basics/text.js";
import { BEFORE_START } from "page/scene/arm.js";

/** @import { ServiceFact, Trouble } from "page/scene/arm.js" */
/** @import { Census, Task } from "page/scene/census.js" */
/** @import { Scene } from "page/scene/scene.js" */

/**
 * @typedef {object} TroubleEffect
 * @property {boolean} isDown Whether no task of the service runs.
 * @property {number[]} rank Compared from its first number on; the greater one comes first.
 */
/** @typedef {Trouble & TroubleEffect} RankedTrouble */
/** @typedef {{cpus: number, memory: number}[]} FreeResources */

/** The waits that end by themselves: `DERIVED_REASONS` of placement_history.py. */
const PASSING_WAIT = /^no node is chosen yet$|^waiting until the task before it|waiting for the restart delay/;
/** @type {ReadonlyMap<string | undefined, string>} By the state of a service's update. */
const PAUSES = new Map([
  ["paused", "update paused"],
  ["rollback_paused", "rollback paused"],
]);
/** @type {[words: RegExp, cause: string][]} The causes in the words of service_health.py, and their short forms. */
const CAUSES = [
  [/^its tasks fail repeatedly/, "crash loop"],
  [/^\S+ is on a node that is not ready/, "node not ready"],
  [/^\S+ has stopped with its node/, "node failed"],
  [/^\S+ has ended with exit code 0/, "tasks exited"],
];
/** The states in which a node takes new tasks. */
const AVAILABLE_STATES = ["ready", "back", "flapping", "agentless"];

/**
 * Return the word for a service with a trouble.
 * @param {TroubleEffect} trouble
 */
export const nameEffect = ({ isDown }) => (isDown ? "down" : "degraded");

/**
 * Return the reason that some tasks share, with the time at which it was found if it may be out of date.
 * @param {Scene} scene
 * @param {Pick<Task, "why" | "foundAt">[]} tasks
 */
export function describeWait(scene, tasks) {
  const { why } = required(tasks[0]);
  const times = tasks.flatMap(({ foundAt }) => foundAt ?? []).sort((a, b) => a - b);
  const clocks = new Set([...times.slice(0, 1), ...times.slice(-1)].map((at) => scene.toClock(at)));
  return clocks.size ? `as of ${[...clocks].join(" to ")}, ${why}` : why;
}

/**
 * Add its effect to a trouble. Errors rank by the share of tasks that do not run, then by their number. Among equal
 * ones, a crash loop goes before a single failure, and a later trouble before an earlier one.
 * @param {Census} census
 * @param {Trouble} trouble
 * @returns {RankedTrouble}
 */
function rankTrouble(census, trouble) {
  const { service, severe, slots, failures, firstPosition } = trouble;
  const { runs, unknown } = census.ofService(service);
  // A job wants no number of running tasks.
  const wanted = trouble.wanted ?? census.service(service)?.replicas ?? 0;
  const missing = Math.max(0, wanted - runs - unknown);
  const isDown = severe && wanted > 0 && missing === wanted;
  const share = missing && missing / wanted;
  const rank = [Number(severe), share, missing, Number(failures > slots.length), firstPosition];
  return { ...trouble, isDown, rank };
}

/**
 * Order troubles, the gravest first.
 * @param {RankedTrouble} one
 * @param {RankedTrouble} other
 */
export function compareTroubles(one, other) {
  const differences = other.rank.map((value, index) => value - required(one.rank[index]));
  return differences.find(Boolean) ?? 0;
}

/**
 * Return the troubles of an arm, the gravest first. The server reports a service only after a minute without its
 * tasks. Once it has reported one that is down, all others without a running task count at once.
 * @param {Census} census
 * @param {Trouble[]} reported
 */
export function rankTroubles(census, reported) {
  const troubles = reported.map((trouble) => rankTrouble(census, trouble));
  if (troubles.some(({ isDown }) => isDown)) {
    const known = new Set(reported.map(({ service }) => service));
    const others = census.activeServices().filter(({ name, removed }) => !removed && !known.has(name));
    const idle = others.filter(({ name }) => !census.ofService(name).runs);
    troubles.push(...idle.map((service) => rankUnreported(census, service)).filter(({ isDown }) => isDown));
  }
  return troubles.sort(compareTroubles);
}

/**
 * Return the trouble that a service has if none of its tasks runs.
 * @param {Census} census
 * @param {ServiceFact} service
 */
function rankUnreported(census, { name, replicas }) {
  const times = { at: 0, position: BEFORE_START, firstPosition: BEFORE_START };
  const facts = { service: name, say: "none has started yet", wanted: replicas, severe: true, slots: [], failures: 0 };
  return rankTrouble(census, { ...times, ...facts });
}

/**
 * Return whether a node has changed its state since the reason of a wait was found.
 * @param {Census} census
 * @param {Task} task
 */
function hasOutdatedReason(census, { foundAt }) {
  if (foundAt === null) return false;
  const event = census.lastNodeEvent(true);
  return event !== undefined && required(event.facts[event.nodes.length - 1]).at > foundAt;
}

/**
 * Return what is free on each node that takes new tasks.
 * @param {Census} census
 */
function listFreeResources(census) {
  return [...census.arm.nodes.keys()].flatMap((id) => {
    const { state, cpus, memory } = census.node(id);
    const used = census.onNode(id);
    return AVAILABLE_STATES.includes(state) ? { cpus: cpus - used.cpus, memory: memory - used.memory } : [];
  });
}

/**
 * Return why a task cannot be placed now, in a few words; "" if that is not known.
 * @param {Census} census
 * @param {Task} task
 * @param {FreeResources} free
 */
function nameObstacle(census, task, free) {
  if (!free.length) return "no node available";
  if (!hasOutdatedReason(census, task))
    return task.why.startsWith("no suitable node") ? "no node fits" : "tasks pending";
  return free.some(({ cpus, memory }) => task.cpus <= cpus && task.memory <= memory) ? "" : "no node fits";
}

/**
 * Return the tasks that the scheduler cannot place, if they are most of those that do not run; else none.
 * @param {Census} census
 * @param {string} service
 */
function listBlockedTasks(census, service) {
  const { slots, waits, failed, starting } = census.ofService(service);
  if (!waits) return [];
  const tasks = [...slots].map((slot) => required(census.tasks.get(slot)));
  const blocked = tasks.filter(({ kind, why }) => kind === "waits" && !PASSING_WAIT.test(why));
  return 2 * blocked.length > waits + failed + starting ? blocked : [];
}

/**
 * Return the present cause of a trouble in a few words; "" if it is not known.
 * @param {Census} census
 * @param {Trouble} trouble
 * @param {FreeResources} free
 */
function nameCause(census, { service, say, slots }, free) {
  const pause = PAUSES.get(census.service(service)?.update);
  if (pause) return pause;
  const [blocked] = listBlockedTasks(census, service);
  if (blocked) return nameObstacle(census, blocked, free);
  return CAUSES.find(([words]) => words.test(say))?.[1] ?? (slots.length ? "tasks failed" : "tasks missing");
}

/**
 * Return whether a text about a service says that its update or rollback is paused.
 * @param {string} text
 */
export const namesPause = (text) => [...PAUSES.values()].some((pause) => text.includes(pause));

/**
 * Return whether a trouble has failed tasks that are its cause now.
 * @param {Census} census
 * @param {Trouble} trouble
 */
export const isFailing = (census, { service, failures }) => failures > 0 && !listBlockedTasks(census, service).length;

/**
 * Return what is wrong with a service now, without its name.
 * @param {Scene} scene
 * @param {Census} census
 * @param {Trouble} trouble
 */
export function describeTrouble(scene, census, { service, say, wanted }) {
  if (wanted === undefined) return say;
  const [blocked] = listBlockedTasks(census, service).sort((a, b) => compareNaturally(a.slot, b.slot));
  const reason = blocked && !hasOutdatedReason(census, blocked) ? `: ${describeWait(scene, [blocked])}` : "";
  const cause = blocked ? `${blocked.slot} is pending${reason}` : say;
  return `${census.ofService(service).runs} of ${wanted} tasks running; ${cause}`;
}

/**
 * Return the headline about the services that are down, or else about the first trouble.
 * @param {Census} census
 * @param {RankedTrouble[]} troubles The errors of an arm, the gravest first.
 */
export function toTroubleHeadline(census, troubles) {
  const down = troubles.filter(({ isDown }) => isDown);
  const first = required(troubles[0]);
  const free = listFreeResources(census);
  const cause = nameCause(census, first, free);
  const isCommon = down.every((trouble) => nameCause(census, trouble, free) === cause);
  const ending = cause && isCommon ? `: ${cause}.` : ".";
  if (down.length > 1) return `${formatNumber(down.length)} services are down${ending}`;
  const names = [...census.arm.services.keys()];
  return fitName((name) => `Service ${name} is ${nameEffect(first)}${ending}`, first.service, names);
}
