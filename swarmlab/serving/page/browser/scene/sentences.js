// The sentences about a cluster at the position that is shown. They all follow from the census, for live and recorded
// scenes alike. Where no true sentence fits, there is none.

import { bisect, getOrCreate, required } from "page/basics/lookup.js";
import { shortenAmong } from "page/basics/names.js";
import { sum } from "page/basics/numbers.js";
import { countOf, formatNumber } from "page/basics/text.js";
import { describeUpdate } from "page/scene/events.js";
import { gravityOf, isAway } from "page/scene/scene_view.js";

/** @import { Condition, Stop, Trouble } from "page/scene/arm.js" */
/** @import { Census, Task } from "page/scene/census.js" */
/** @import { NetworkNotice } from "page/scene/messages.js" */
/** @import { Scene } from "page/scene/scene.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */

/**
 * @typedef {object} Summary
 * @property {string} headline
 * @property {boolean} isAlarming Whether the headline is an outage or a trouble.
 * @property {string[]} remarks What else is not as it should be.
 * @property {Map<Census, string>} verdicts What each strategy made of the situation.
 * @property {Trouble[]} severeTroubles
 * @property {NetworkNotice | undefined} networkTrouble The one in the headline.
 * @property {boolean} isEmpty Whether a live cluster has no service yet.
 */
/** @typedef {{topic: string, outcome: string, isAlarming?: boolean}} Situation What matters most in one arm. */
/** @typedef {NonNullable<ReturnType<Census["lastNodeEvent"]>>} PastEvent */

/** An event of nodes leaves the headline when a service grows or shrinks this much later. */
const HEADLINE_SECONDS = 10;
/** Without that, it leaves the headline after this time. */
const NEWS_SECONDS = 600;
/** A node that has got no task for this long stays empty. */
const EMPTY_SECONDS = 10;
/** The letters of a service's name in the note about pending tasks. */
const NAME_LENGTH = 30;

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
 * Return how many tasks wait, and why most of them do; "" if none does.
 * @param {Scene} scene
 * @param {Census} census
 */
export function describeWaitingTasks(scene, census) {
  const all = [...census.onNode(null).slots].map((slot) => required(census.tasks.get(slot)));
  if (!all.length) return "";
  /** @type {Map<string, Task[]>} */
  const reasons = new Map();
  for (const task of all) getOrCreate(reasons, task.why, () => []).push(task);
  /** @type {Map<string, Task[]>} The scheduler writes the parts of a reason in any order. */
  const groups = new Map();
  for (const [reason, tasks] of reasons) {
    const key = reason
      .split(/; |[()]/)
      .sort()
      .join();
    groups.set(key, [...(groups.get(key) ?? []), ...tasks]);
  }
  const most = [...groups.values()].reduce((best, other) => (other.length > best.length ? other : best));
  const whose = nameService(census, all);
  const subject = `${countOf(all.length, "task")}${whose && ` of ${whose}`} ${all.length === 1 ? "is" : "are"} pending`;
  const owner = (!whose && nameService(census, most)) || "them";
  const share = most.length < all.length ? `; ${formatNumber(most.length)} of ${owner}` : "";
  return `${subject}${share}: ${describeWait(scene, most)}`;
}

/**
 * Return the short name of the service of some tasks; "" if they have several.
 * @param {Census} census
 * @param {Task[]} tasks
 */
function nameService(census, tasks) {
  const { name } = required(tasks[0]).service;
  const isCommon = tasks.every(({ service }) => service.name === name);
  return isCommon ? shortenAmong(name, [...census.arm.services.keys()], NAME_LENGTH) : "";
}

/**
 * Return a sentence like "9 tasks running on 3 of 4 nodes, 1 pending."
 * @param {Census} census
 */
export function describeCounts(census) {
  const { runs, failed, starting, stopping, waits, unknown } = census.total;
  const usedNodes = [...census.byNode.values()].filter((tally) => tally.runs).length;
  const allNodes = listNodes(census).length;
  const nodes = `${usedNodes < allNodes ? `${formatNumber(usedNodes)} of ` : ""}${countOf(allNodes, "node")}`;
  const none = unknown ? "No tasks known to run" : "No tasks running";
  const clauses = [runs ? `${countOf(runs, "task")} running on ${nodes}` : none];
  for (const [state, count] of Object.entries({ failing: failed, starting, stopping, pending: waits, unknown })) {
    if (count) clauses.push(`${formatNumber(count)} ${state}`);
  }
  return `${clauses.join(", ")}.`;
}

/**
 * Return what is wrong with a service, without its name.
 * @param {Census} census
 * @param {Trouble} trouble
 */
export function describeTrouble(census, { service, say, wanted }) {
  return wanted === undefined ? say : `${census.ofService(service).runs} of ${wanted} tasks running; ${say}`;
}

/** @param {Census} census */
const listNodes = (census) => [...census.arm.nodes.keys()].filter((id) => census.hasNode(id));

/**
 * Return remarks like "w2, w3 lost".
 * @param {SceneView} view
 * @param {Census} census
 */
function describeNodeStates(view, census) {
  /** @type {Map<string, string[]>} */
  const namesByState = new Map();
  for (const { id, name } of view.scene.nodes) getOrCreate(namesByState, census.node(id).state, () => []).push(name);
  return [...namesByState]
    .filter(([state]) => !["ready", "back", "gone", "absent", "agentless"].includes(state))
    .map(([state, names]) => `${names.length > 3 ? countOf(names.length, "node") : names.join(", ")} ${state}`);
}

/**
 * Return the sentences about the updates and rollbacks that are under way, the latest first.
 * @param {Census} census
 */
function listUpdates(census) {
  return census
    .activeServices()
    .filter(({ update, removed }) => !removed && (update === "updating" || update === "rollback_started"))
    .sort((a, b) => b.position - a.position)
    .map((service) => ({ position: service.position, say: required(describeUpdate(service)).say }));
}

/**
 * Return whether an event of nodes is the headline. A trouble goes before it, unless a node went away after the
 * trouble began. Without troubles it stays while its state lasts, or until it is old or something else has happened.
 * @param {SceneView} view
 * @param {Census} census
 * @param {PastEvent} event
 * @param {Trouble[]} troubles
 */
function isHeadline(view, census, { at, position, state }, troubles) {
  if (troubles.length) {
    return ["silent", "lost"].includes(state) && troubles.every((each) => each.firstPosition < position);
  }
  const { resizes } = census.arm;
  const resize = resizes[bisect(resizes, view.isPast)];
  const lasts = !["back", "ready", "gone", "asleep", "agentless"].includes(state);
  return lasts || (!isEventOld(view, census) && (!resize || resize.at <= at + HEADLINE_SECONDS));
}

/**
 * Return what has become of the tasks of nodes that went away or are drained.
 * @param {SceneView} view
 * @param {Census} census
 * @param {PastEvent} event
 */
function describeDepartures(view, census, { nodes }) {
  const [it, its, there] = nodes.length > 1 ? ["They", "Their", "them"] : ["It", "Its", "it"];
  /** @type {Map<string, Stop>} The tasks that have left since then, by slot. */
  const left = new Map();
  for (const node of nodes) {
    // A node that is lost and then removed has lost its tasks at the first of these events.
    const facts = required(census.arm.nodes.get(node)).filter(view.isPast);
    // One that is only silent still has them.
    const lastInUse = facts.findLastIndex(({ state }) => state === "silent" || !(isAway(state) || state === "drained"));
    const { position } = required(facts[lastInUse + 1]);
    const stops = census.arm.departures.get(node) ?? [];
    const first = bisect(stops, (stop) => stop.position < position) + 1;
    for (const stop of stops.slice(first, bisect(stops, view.isPast) + 1)) left.set(stop.slot, stop);
  }
  const staying = new Set(nodes.flatMap((node) => [...census.onNode(node).slots]));
  const total = new Set([...staying, ...left.keys()]).size;
  if (!total) return `${it} had no tasks.`;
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
    say(others.length, "has restarted on another node", "have restarted on other nodes"),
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
const isLongAfterEvent = (view, census) => view.second >= (census.lastNodeEvent(true)?.at ?? 0) + EMPTY_SECONDS;

/** @type {(view: SceneView, census: Census) => boolean} */
const isEventOld = (view, census) => view.second >= (census.lastNodeEvent(true)?.at ?? 0) + NEWS_SECONDS;

/**
 * Return the conditions by which the sentences about an arm change although no fact does.
 * @param {SceneView} view
 * @param {Census} census
 */
export const listTimeLimits = (view, census) => [
  isLongAfterEvent(view, census),
  isEventOld(view, census),
  view.second >= census.arm.since,
  view.second >= census.arm.until + 1,
];

/**
 * Return what a strategy has made of an event of nodes.
 * @param {SceneView} view
 * @param {Census} census
 * @param {PastEvent} event
 */
function describeEventOutcome(view, census, event) {
  const { position, nodes, state, kind } = event;
  const isMany = nodes.length > 1;
  const count = sum(nodes.map((node) => census.onNode(node).slots.size));
  const theirTasks = `${isMany ? "Their" : "Its"} ${countOf(count, "task")}`;
  if (state === "silent") return count ? `The state of ${theirTasks.toLowerCase()} is unknown.` : "";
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
  if (moved.length) return say(moved, "move", "moved", hasReturned ? "back" : "there");
  /** @param {Condition} condition */
  const isFailure = (condition) =>
    condition.state === "failed" && condition.position >= position && view.isPast(condition);
  const restarts = hasFailures ? [] : tasks.filter(({ stop }) => stop.conditions.some(isFailure));
  const started = [...new Set([...arrivals, ...restarts])];
  if (started.length) return say(started, "start", "started", "there");
  return `${theirTasks} ${count === 1 ? "stays" : "stay"}.`;
}

/**
 * Return what the tasks do that are not running; "" if all are.
 * @param {Census} census
 */
function describeActivity({ total: { waits, failed, starting, stopping } }) {
  if (waits) return `${countOf(waits, "task waits", "tasks wait")}.`;
  if (failed) return `${countOf(failed, "task has", "tasks have")} failed.`;
  if (starting) return `${countOf(starting, "task starts", "tasks start")}.`;
  return stopping ? `${countOf(stopping, "task stops", "tasks stop")}.` : "";
}

/**
 * Return what matters most in an arm: an outage, an event of nodes, a trouble, an update, or else the counts.
 * @param {SceneView} view
 * @param {Census} census
 * @param {string} counts
 * @returns {Situation}
 */
function describeSituation(view, census, counts) {
  const { outage } = census.control;
  if (outage) return { topic: `${outage}.`, outcome: "This is the last known state.", isAlarming: true };
  const severe = view.troubles(census).filter((each) => each.severe);
  const [update] = listUpdates(census);
  const event = census.lastNodeEvent(true);
  if (event && isHeadline(view, census, event, severe) && !(update && update.position > event.position)) {
    const { say } = view.scene.describeEvent(census.arm, event, event.nodes);
    return { topic: say, outcome: describeEventOutcome(view, census, event) };
  }
  const activity = describeActivity(census);
  const [trouble] = severe;
  if (trouble) {
    const { service, failures } = trouble;
    const times = failures > 1 ? `${formatNumber(failures)} times` : "once";
    const outcome = failures ? `Tasks of ${service} have failed ${times}.` : activity;
    return { topic: `${service}: ${describeTrouble(census, trouble)}`, outcome, isAlarming: true };
  }
  if (update) return { topic: update.say, outcome: activity };
  return { topic: counts, outcome: activity };
}

/**
 * Return the troubles and updates of an arm that are not its topic.
 * @param {SceneView} view
 * @param {Census} census
 * @param {string} topic
 */
function listOtherTroubles(view, census, topic) {
  const troubles = view.troubles(census).map((each) => `${each.service}: ${describeTrouble(census, each)}`);
  const others = troubles.filter((text) => text !== topic);
  if (others.length > 2) others.splice(1, Infinity, `${countOf(others.length - 1, "more service")} degraded`);
  const updates = listUpdates(census).flatMap(({ say }) => (say === topic ? [] : say));
  if (updates.length > 2) updates.splice(1, Infinity, `${countOf(updates.length - 1, "more update")} under way`);
  return [...others, ...updates];
}

/**
 * Return all sentences. Those above the panels are about the real cluster of a live scene, and otherwise hold for
 * all arms. What holds only for one arm is in its verdict.
 * @param {SceneView} view
 * @returns {Summary}
 */
export function summarize(view) {
  const { scene, censuses, second } = view;
  const arms = censuses.map((census) => {
    const counts = describeCounts(census);
    const situation = describeSituation(view, census, counts);
    return { census, counts, ...situation, others: listOtherTroubles(view, census, situation.topic) };
  });
  const first = required(arms[0]);
  const subjects = scene.isLive ? [first] : arms;
  const isShared = subjects.every(({ topic }) => topic === first.topic);
  const { outage } = first.census.control;
  const isEmpty = scene.isLive && view.isFollowing && !scene.services.size && !outage;
  // A broken network is the likely cause of what services suffer.
  const networkTrouble = outage ? undefined : view.networkTroubles().find((each) => each.severe);
  let headline = isShared
    ? first.topic
    : `${arms.map(({ census }) => census.arm.strategy).join(" and ")}, side by side.`;
  if (isEmpty)
    headline = `${countOf(listNodes(first.census).length, "node waits", "nodes wait")} for the first service.`;
  if (networkTrouble) headline = networkTrouble.say;
  const shared = first.others.filter((text) => subjects.every(({ others }) => others.includes(text)));
  const remarks = [...shared];
  if (subjects.length === 1) {
    if (!isEmpty) remarks.unshift(...new Set([first.counts, first.topic].filter((text) => text !== headline)));
    remarks.push(...describeNodeStates(view, first.census));
  }
  if (scene.runEnd !== null) {
    const [end, runEnd] = [scene.time.end.at, scene.runEnd].map((at) => scene.toClock(at));
    remarks.unshift(`The playback stops at ${end} of ${runEnd}: the whole run has too many changes for a page.`);
  }
  /** @param {(typeof arms)[number]} arm */
  const toVerdict = ({ census, counts, topic, outcome, others }) => {
    const { since, until } = census.arm;
    if (!view.isFollowing && since > second) return `It has been active since ${scene.toClock(since)}.`;
    if (second >= until + 1) return `Its run ended at ${scene.toClock(until)}.`;
    if (isEmpty || networkTrouble) return describeActivity(census);
    const own = topic === headline ? [outcome] : [topic, topic === counts ? "" : outcome];
    const texts = [...own, ...others.filter((text) => !shared.includes(text))].filter(Boolean);
    return texts.map((text) => (text.endsWith(".") ? text : `${text}.`)).join(" ");
  };
  return {
    headline,
    isAlarming: Boolean(networkTrouble || (isShared && !isEmpty && first.isAlarming)),
    remarks,
    verdicts: new Map(arms.map((arm) => [arm.census, toVerdict(arm)])),
    severeTroubles: view.troubles().filter((each) => each.severe),
    networkTrouble,
    isEmpty,
  };
}

/**
 * Return the services that have tasks or troubles, those in trouble first.
 * @param {SceneView} view
 */
export function listServices(view) {
  const [census] = view.censuses;
  if (!census) return [];
  const ranks = new Map(view.troubles().map((trouble) => [trouble.service, 1 + gravityOf(trouble)]));
  return [...view.scene.services.keys()]
    .map((name) => {
      const { runs, slots } = census.ofService(name);
      return { name, running: runs, tasks: slots.size, isTroubled: ranks.has(name) };
    })
    .filter(({ tasks, isTroubled }) => tasks || isTroubled)
    .sort((a, b) => (ranks.get(b.name) ?? 0) - (ranks.get(a.name) ?? 0));
}
