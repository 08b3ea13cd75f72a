// The sentences about a cluster at the position that is shown. They all follow from the census.

import { getOrCreate, required } from "page/basics/lookup.js";
import { countOf, formatNumber, shorten } from "page/basics/text.js";
import { gravityOf } from "page/scene/scene_view.js";

/** @import { Trouble } from "page/scene/arm.js" */
/** @import { Census } from "page/scene/census.js" */
/** @import { NetworkNotice } from "page/scene/messages.js" */
/** @import { NodeEvent } from "page/scene/scene.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */

/**
 * @typedef {object} Summary
 * @property {string} headline
 * @property {string[]} remarks What else is not as it should be.
 * @property {Trouble[]} severeTroubles
 * @property {Trouble | undefined} trouble The one in the headline.
 * @property {NetworkNotice | undefined} networkTrouble The one in the headline, in place of `trouble`.
 * @property {boolean} hasVerdicts Whether the headline is one on which the scene has a verdict for each strategy.
 * @property {boolean} isEmpty Whether a live cluster has no service yet.
 */
/** @typedef {Map<string, string[]>} NodesByState The names of the nodes that have each state. */

/** An event of nodes leaves the headline when a service grows or shrinks this much later. */
const HEADLINE_SECONDS = 10;

/**
 * Return how many tasks wait, and why most of them do; "" if none does.
 * @param {Census} census
 */
export function describeWaitingTasks(census) {
  const { slots } = census.onNode(null);
  if (!slots.size) return "";
  /** @type {Map<string, number>} */
  const reasons = new Map();
  /** @type {Set<string>} */
  const services = new Set();
  for (const slot of slots) {
    const { stop, service } = required(census.tasks.get(slot));
    reasons.set(stop.why, (reasons.get(stop.why) ?? 0) + 1);
    services.add(service.name);
  }
  const [reason, count] = [...reasons].reduce((best, other) => (other[1] > best[1] ? other : best));
  const [service = ""] = services;
  const whose = services.size === 1 ? ` of ${shorten(service, 30)}` : "";
  const share = count < slots.size ? ` (${formatNumber(count)} of them)` : "";
  return `${countOf(slots.size, "task")}${whose} ${slots.size === 1 ? "is" : "are"} pending: ${reason}${share}`;
}

/**
 * @param {SceneView} view
 * @returns {NodesByState}
 */
export function groupNodesByState(view) {
  /** @type {NodesByState} */
  const states = new Map();
  for (const { id, name } of view.scene.nodes) getOrCreate(states, view.stateOf(id), () => []).push(name);
  return states;
}

/**
 * Return a sentence like "9 tasks running on 3 of 4 nodes, 1 pending."
 * @param {SceneView} view
 * @param {NodesByState} states
 */
export function describeCounts(view, states) {
  const [census] = view.censuses;
  if (!census) return "";
  const { runs, failed, starting, stopping, waits } = census.total;
  const usedNodes = [...census.byNode.values()].filter((tally) => tally.runs).length;
  const allNodes = view.scene.nodes.length - (states.get("gone")?.length ?? 0);
  const nodes = `${usedNodes < allNodes ? `${formatNumber(usedNodes)} of ` : ""}${countOf(allNodes, "node")}`;
  const clauses = [runs ? `${countOf(runs, "task")} running on ${nodes}` : "No tasks running"];
  for (const [state, count] of Object.entries({ failing: failed, starting, stopping, pending: waits })) {
    if (count) clauses.push(`${formatNumber(count)} ${state}`);
  }
  return `${clauses.join(", ")}.`;
}

/**
 * Return whether an event of nodes is the headline. A trouble goes before it, unless a node went away after the
 * trouble began. Without troubles it stays while its state lasts, or until something else has happened.
 * @param {SceneView} view
 * @param {NodeEvent} event
 * @param {Trouble[]} troubles
 */
function isHeadline(view, { at, position, nodes, state }, troubles) {
  const lasts = !["back", "ready"].includes(state) && nodes.some((node) => view.stateOf(node) === state);
  if (troubles.length) {
    return lasts && ["silent", "lost"].includes(state) && troubles.every((each) => each.firstPosition < position);
  }
  const resize = view.scene.arms[0]?.resizes.findLast(view.isPast);
  return lasts || !resize || resize.at <= at + HEADLINE_SECONDS;
}

/**
 * @param {SceneView} view
 * @param {NodesByState} states
 * @returns {Summary}
 */
export function summarize(view, states) {
  const { scene } = view;
  const nodeRemarks = [...states]
    .filter(([state]) => !["ready", "back", "gone"].includes(state))
    .map(([state, names]) => `${names.length > 3 ? countOf(names.length, "node") : names.join(", ")} ${state}`);
  // A broken network goes before all else: it is the likely cause of what services suffer.
  const networkTrouble = view.networkTroubles().find((each) => each.severe);
  if (scene.isLive && view.isFollowing && !scene.services.size) {
    const headline = `${countOf(scene.nodes.length, "node waits", "nodes wait")} for the first service.`;
    return {
      headline: networkTrouble?.say ?? headline,
      remarks: nodeRemarks,
      severeTroubles: [],
      trouble: undefined,
      networkTrouble,
      hasVerdicts: false,
      isEmpty: true,
    };
  }
  const troubles = view.troubles();
  const severeTroubles = troubles.filter((each) => each.severe);
  const lastEvent = scene.nodeEvents.findLast((each) => view.isPast(each) && each.nodes.length > 0);
  const event = !networkTrouble && lastEvent && isHeadline(view, lastEvent, severeTroubles) ? lastEvent : undefined;
  const trouble = event || networkTrouble ? undefined : severeTroubles[0];
  const title = scene.nodeEvents[0]?.say;
  const counts = describeCounts(view, states);
  const headline = (networkTrouble ?? event ?? trouble)?.say ?? (title || counts);
  const others = troubles.filter((each) => each !== trouble).map((each) => each.say);
  if (others.length > 2) others.splice(1, Infinity, `${countOf(others.length - 1, "more service")} degraded`);
  const remarks = scene.isLive ? [headline === counts ? "" : counts, ...others, ...nodeRemarks].filter(Boolean) : [];
  const hasVerdicts = Boolean(event || title);
  return { headline, remarks, severeTroubles, trouble, networkTrouble, hasVerdicts, isEmpty: false };
}

/**
 * Return what one strategy made of the situation in the headline.
 * @param {SceneView} view
 * @param {Census} census
 * @param {Summary} summary
 */
export function describeOutcome(view, census, { hasVerdicts, trouble, networkTrouble, isEmpty }) {
  const { since, verdicts } = census.arm;
  if (!view.isFollowing && since > view.second) return `It has been active since ${view.scene.toClock(since)}.`;
  if (hasVerdicts) return verdicts.findLast(view.isPast)?.say ?? "";
  const own = trouble && view.troubles(census).find((each) => each.service === trouble.service);
  if (own?.failures) {
    return `Tasks of ${own.service} have failed ${own.failures > 1 ? `${formatNumber(own.failures)} times` : "once"}.`;
  }
  const { waits, failed, starting, stopping } = census.total;
  if (waits) return `${countOf(waits, "task waits", "tasks wait")} for a node.`;
  if (failed) return `${countOf(failed, "task has", "tasks have")} failed.`;
  if (starting) return `${countOf(starting, "task starts", "tasks start")}.`;
  if (stopping) return `${countOf(stopping, "task stops", "tasks stop")}.`;
  return isEmpty || own || networkTrouble ? "" : "All is quiet.";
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
