// The troubles of services by their effect at the position that is shown: their order, their cause and their words.
//
// The server reports a trouble as `swarmlab doctor` does, with the last failure. The census has what followed from it.

import { fitName } from "page/basics/headlines.js";
import { required } from "page/basics/lookup.js";
import { compareNaturally, formatNumber } from "page/basics/text.js";

/** @import { Trouble } from "page/scene/arm.js" */
/** @import { Census, Task } from "page/scene/census.js" */
/** @import { Scene } from "page/scene/scene.js" */

/**
 * @typedef {object} TroubleEffect
 * @property {boolean} isDown Whether no task of the service runs.
 * @property {number[]} rank Compared from its first number on; the greater one comes first.
 */
/** @typedef {Trouble & TroubleEffect} RankedTrouble */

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
  [/^\S+ has ended with exit code 0/, "tasks exited"],
];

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
export function rankTrouble(census, trouble) {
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
 * Return the present cause of a trouble in a few words.
 * @param {Census} census
 * @param {Trouble} trouble
 */
function nameCause(census, { service, say, slots }) {
  const pause = PAUSES.get(census.service(service)?.update);
  if (pause) return pause;
  const [blocked] = listBlockedTasks(census, service);
  if (blocked) return blocked.why.startsWith("no suitable node") ? "no node fits" : "tasks pending";
  return CAUSES.find(([words]) => words.test(say))?.[1] ?? (slots.length ? "tasks failed" : "tasks missing");
}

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
  const cause = blocked ? `${blocked.slot} is pending: ${describeWait(scene, [blocked])}` : say;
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
  const cause = nameCause(census, first);
  if (down.length > 1) {
    const isCommon = down.every((trouble) => nameCause(census, trouble) === cause);
    return `${formatNumber(down.length)} services are down${isCommon ? `: ${cause}` : ""}.`;
  }
  const effect = first.isDown ? "down" : "degraded";
  const names = [...census.arm.services.keys()];
  return fitName((name) => `Service ${name} is ${effect}: ${cause}.`, first.service, names);
}
