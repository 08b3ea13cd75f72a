// The sentences about a cluster at the position that is shown. They all follow from the census, for live and recorded
// scenes alike. Where no true sentence fits, there is none.
//
// A headline and a verdict are one short sentence each. The remarks below them have the long forms, and the status of
// an arm has everything.

import { fitName, fitSentence } from "page/basics/headlines.js";
import { bisect, getOrCreate, required } from "page/basics/lookup.js";
import { shortenAmong } from "page/basics/names.js";
import { capitalize, countOf, formatNumber } from "page/basics/text.js";
import { describeEventOutcome, isLongAfterEvent } from "page/scene/event_outcomes.js";
import { describeNodeEvent, describeUpdate } from "page/scene/events.js";
import {
  describeTrouble,
  describeWait,
  isFailing,
  nameEffect,
  namesPause,
  toTroubleHeadline,
} from "page/scene/troubles.js";

/** @import { Census, Task } from "page/scene/census.js" */
/** @import { PastEvent } from "page/scene/event_outcomes.js" */
/** @import { NetworkNotice } from "page/scene/messages.js" */
/** @import { Scene } from "page/scene/scene.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */
/** @import { RankedTrouble } from "page/scene/troubles.js" */

/**
 * @typedef {object} Summary
 * @property {string} headline
 * @property {boolean} isAlarming Whether the headline is an outage or a trouble.
 * @property {string[]} remarks The long form of the headline, and what else is not as it should be.
 * @property {Map<Census, string>} verdicts What each strategy made of the situation.
 * @property {RankedTrouble[]} severeTroubles
 * @property {NetworkNotice | undefined} networkTrouble The one in the headline.
 * @property {boolean} isEmpty Whether a live cluster has no service yet.
 */
/**
 * @typedef {object} Situation What matters most in one arm.
 * @property {string} topic It fits a headline.
 * @property {string} full The same with whole names and all details.
 * @property {string} outcome What follows from it. It fits a headline, too.
 * @property {boolean} [isAlarming]
 */

/** An event of nodes leaves the headline when a service grows or shrinks this much later. */
const HEADLINE_SECONDS = 10;
/** Without that, it leaves the headline after this time. */
const NEWS_SECONDS = 600;
/** The page of a quiet cluster is drawn with each sign of life, so it looks ahead by the time between two. */
const SIGN_OF_LIFE_SECONDS = 15;
/** The events of nodes that stay the headline for as long as the nodes are in that state. */
const LASTING_EVENTS = ["silent", "lost", "stopped", "drained", "paused", "flapping", "booting"];
const UPDATES_UNDER_WAY = ["updating", "rollback_started"];
/** The letters of a service's name in the note about pending tasks. */
const NAME_LENGTH = 30;

/**
 * Return a text of the server as a sentence. If it begins with a name, that keeps its case.
 * @param {Scene} scene
 * @param {string} text
 */
export function toSentence(scene, text) {
  const names = [...scene.services.keys(), ...scene.nodes.map(({ name }) => name)];
  const beginsWithName = names.some((name) => text.startsWith(name) && !/[\p{L}\p{N}]/u.test(text.charAt(name.length)));
  return `${beginsWithName ? text : capitalize(text)}.`;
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
 * Return the service of some tasks, as in "service web"; "" if they have several.
 * @param {Census} census
 * @param {Task[]} tasks
 */
function nameService(census, tasks) {
  const { name } = required(tasks[0]).service;
  const isCommon = tasks.every(({ service }) => service.name === name);
  return isCommon ? `service ${shortenAmong(name, [...census.arm.services.keys()], NAME_LENGTH)}` : "";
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
 * Return the services whose last update is under way or has not succeeded, the latest first.
 * @param {Census} census
 */
function listUpdates(census) {
  return census
    .activeServices()
    .filter(({ update, removed }) => !removed && update && update !== "completed")
    .sort((a, b) => b.position - a.position);
}

/**
 * Return whether an event of nodes is the headline. A service that is down goes before it, and so does another trouble
 * unless a node went away after it began. Without troubles, the event stays while its state lasts, or until it is old
 * or something else has happened.
 * @param {SceneView} view
 * @param {Census} census
 * @param {PastEvent} event
 * @param {RankedTrouble[]} troubles
 */
function isHeadline(view, census, { at, position, kind }, troubles) {
  if (troubles.length) {
    const isLatest = troubles.every(({ isDown, firstPosition }) => !isDown && firstPosition < position);
    return isLatest && ["silent", "lost"].includes(kind);
  }
  const { resizes } = census.arm;
  const resize = resizes[bisect(resizes, view.isPast)];
  const isNews = !isEventOld(view, census) && (!resize || resize.at <= at + HEADLINE_SECONDS);
  return isNews || LASTING_EVENTS.includes(kind);
}

/**
 * @param {SceneView} view
 * @param {Census} census
 */
function isEventOld(view, census) {
  const second = view.isFollowing ? view.presentSecond + SIGN_OF_LIFE_SECONDS : view.second;
  return second >= (census.lastNodeEvent(true)?.at ?? 0) + NEWS_SECONDS;
}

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
 * @param {SceneView} view
 * @param {Census} census
 * @param {PastEvent} event
 * @returns {Situation}
 */
function describeEventSituation(view, census, event) {
  const { scene } = view;
  const { kind, nodes } = event;
  const { say } = scene.describeEvent(census.arm, event, nodes);
  const names = nodes.map((id) => scene.nodeName(id));
  const allNames = scene.nodes.map(({ name }) => name);
  const shorter =
    names.length > 1
      ? describeNodeEvent(kind, names, "", 1).say
      : fitName((name) => describeNodeEvent(kind, [name], "").say, required(names[0]), allNames);
  return { topic: fitSentence(say, shorter), full: say, outcome: describeEventOutcome(view, census, event) };
}

/** @type {(scene: Scene, census: Census, trouble: RankedTrouble) => string} */
const toRemark = (scene, census, trouble) => `Service ${trouble.service}: ${describeTrouble(scene, census, trouble)}`;

/**
 * @param {SceneView} view
 * @param {Census} census
 * @param {RankedTrouble[]} troubles
 * @returns {Situation}
 */
function describeTroubleSituation({ scene }, census, troubles) {
  const first = required(troubles[0]);
  const isAboutOne = !troubles[1]?.isDown;
  const times = first.failures > 1 ? `${formatNumber(first.failures)} times` : "once";
  return {
    topic: toTroubleHeadline(census, troubles),
    full: toRemark(scene, census, first),
    outcome: isAboutOne && isFailing(census, first) ? `Its tasks have failed ${times}.` : describeActivity(census),
    isAlarming: true,
  };
}

/**
 * Return what matters most in an arm: an outage, an event of nodes, a trouble, an update, or else the counts.
 * @param {SceneView} view
 * @param {Census} census
 * @param {RankedTrouble[]} troubles
 * @returns {Situation}
 */
function describeSituation(view, census, troubles) {
  const { outage } = census.control;
  if (outage) {
    const topic = `${outage.split(/[:;]/)[0]}.`;
    return { topic, full: `${outage}.`, outcome: "This is the last known state.", isAlarming: true };
  }
  const severe = troubles.filter((each) => each.severe);
  const update = listUpdates(census).find((service) => UPDATES_UNDER_WAY.includes(required(service.update)));
  const event = census.lastNodeEvent(true);
  if (event && isHeadline(view, census, event, severe) && !(update && update.position > event.position)) {
    return describeEventSituation(view, census, event);
  }
  if (severe.length) return describeTroubleSituation(view, census, severe);
  const outcome = describeActivity(census);
  if (update) {
    /** @param {string} name */
    const say = (name) => required(describeUpdate({ ...update, name })).say;
    return { topic: fitName(say, update.name, [...census.arm.services.keys()]), full: say(update.name), outcome };
  }
  const counts = describeCounts(census);
  return { topic: fitSentence(counts, counts.replace(/, .*/, ".")), full: counts, outcome };
}

/**
 * Return remarks like "14 more services down" and "1 more service degraded".
 * @param {RankedTrouble[]} troubles The gravest first.
 */
function countOtherTroubles(troubles) {
  const groups = [...Map.groupBy(troubles, nameEffect)];
  return groups.map(([effect, { length }]) => `${countOf(length, "more service")} ${effect}`);
}

/**
 * Return the situation of an arm, and the remarks that go with it.
 * @param {SceneView} view
 * @param {Census} census
 */
function describeArm(view, census) {
  const troubles = view.troubles(census);
  const situation = describeSituation(view, census, troubles);
  const [first, ...others] = troubles;
  const gravest = first ? [toRemark(view.scene, census, first)] : [];
  const otherTroubles = countOtherTroubles(others);
  const namedUpdate = [situation.topic, ...gravest].some(namesPause) ? first?.service : undefined;
  const updates = listUpdates(census)
    .filter(({ name }) => name !== namedUpdate)
    .flatMap((service) => describeUpdate(service)?.say ?? []);
  // The line may be cut off, so the short remarks about nodes come early.
  const remarks = [
    situation.full,
    ...describeNodeStates(view, census),
    describeCounts(census),
    ...gravest,
    ...otherTroubles,
    ...(updates.length > 2 ? [required(updates[0]), countOf(updates.length - 1, "more update")] : updates),
  ];
  return { census, ...situation, gravest, otherTroubles, remarks: [...new Set(remarks)] };
}

/**
 * Return all that holds for an arm besides its troubles, and nothing abridged.
 * @param {SceneView} view
 * @param {Census} census
 */
export function listStatus(view, census) {
  const { outage } = census.control;
  const event = census.lastNodeEvent(true);
  const isCurrent = event && !outage && isHeadline(view, census, event, []);
  const situation = isCurrent ? describeEventSituation(view, census, event) : undefined;
  const sentences = [
    outage && `${outage}. This is the last known state.`,
    situation && `${situation.full} ${situation.outcome}`.trim(),
    describeCounts(census),
    describeWaitingTasks(view.scene, census),
    ...listUpdates(census).map((service) => describeUpdate(service)?.say),
    ...describeNodeStates(view, census),
  ];
  return sentences.flatMap((sentence) => sentence || []);
}

/**
 * Return the sentences that hold at all times.
 * @param {Scene} scene
 */
export function listSceneNotes(scene) {
  if (scene.runEnd === null) return scene.notes;
  const [end, runEnd] = [scene.time.end.at, scene.runEnd].map((at) => scene.toClock(at));
  return [...scene.notes, `The playback stops at ${end} of ${runEnd}: the whole run has too many changes for a page.`];
}

/** @param {NetworkNotice} trouble */
function toNetworkHeadline({ nodes = [] }) {
  const anywhere = "A network has a problem.";
  return nodes.length ? fitSentence(`Network problem on ${nodes.join(" and ")}.`, anywhere) : anywhere;
}

/**
 * Return all sentences. Those above the panels are about the real cluster of a live scene, and otherwise hold for
 * all arms. What holds only for one arm is in its verdict and its status.
 * @param {SceneView} view
 * @returns {Summary}
 */
export function summarize(view) {
  const { scene, censuses, second } = view;
  const arms = censuses.map((census) => describeArm(view, census));
  const first = required(arms[0]);
  const subjects = arms.filter(({ census }) => !census.isShadow);
  const isShared = subjects.every(({ topic }) => topic === first.topic);
  const { outage } = first.census.control;
  const isEmpty = scene.isLive && view.isFollowing && !scene.services.size && !outage;
  // A broken network is the likely cause of what services suffer.
  const networkTrouble = outage ? undefined : view.networkTroubles().find((each) => each.severe);
  const names = arms.map(({ census }) => census.arm.strategy).join(" and ");
  let headline = isShared ? first.topic : fitSentence(`${names}, side by side.`, "Two strategies, side by side.");
  if (isEmpty)
    headline = `${countOf(listNodes(first.census).length, "node waits", "nodes wait")} for the first service.`;
  if (networkTrouble) headline = toNetworkHeadline(networkTrouble);
  /** @param {string} text */
  const holdsForAll = (text) => subjects.every(({ remarks }) => remarks.includes(text));
  // "1 more service down" would mislead without the remark about the first one.
  const misleading = first.gravest.every(holdsForAll) ? [] : first.otherTroubles;
  const shared = first.remarks.filter((text) => holdsForAll(text) && !misleading.includes(text));
  const remarks = isEmpty ? describeNodeStates(view, first.census) : shared.filter((text) => text !== headline);
  /** @param {(typeof arms)[number]} arm */
  const toVerdict = ({ census, topic, outcome }) => {
    const { since, until } = census.arm;
    if (!view.isFollowing && since > second) return `It has been active since ${scene.toClock(since)}.`;
    if (second >= until + 1) return `Its run ended at ${scene.toClock(until)}.`;
    if (isEmpty || networkTrouble) return describeActivity(census);
    return topic === headline ? outcome : topic;
  };
  return {
    headline,
    isAlarming: Boolean(networkTrouble || (isShared && !isEmpty && first.isAlarming)),
    remarks: [...listSceneNotes(scene), ...remarks],
    verdicts: new Map(arms.map((arm) => [arm.census, toVerdict(arm)])),
    severeTroubles: view.troubles().filter((each) => each.severe),
    networkTrouble,
    isEmpty,
  };
}
