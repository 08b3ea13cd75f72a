// The sections of the details about a task, a node and a service. A section without content is not shown.

import { getOrCreate, required } from "page/basics/lookup.js";
import {
  capitalize,
  compareNaturally,
  countOf,
  formatNumber,
  quoteForShell,
  withLocalTimes,
} from "page/basics/text.js";
import {
  commandsSection,
  isLog,
  linksSection,
  networkSections,
  rowsSection,
  textSection,
  truncate,
  truncateRows,
} from "page/details/sections.js";
import { rebalanceCommand, waitingMoves } from "page/forecast/waiting_moves.js";
import { TASK_VERBS } from "page/scene/census.js";
import { describeUpdate } from "page/scene/events.js";
import { isAway } from "page/scene/scene_view.js";
import { describeTrouble, describeWait } from "page/scene/sentences.js";

/** @import { Links, Row, Section } from "page/details/sections.js" */
/** @import { Census, Task } from "page/scene/census.js" */
/** @import { Scene } from "page/scene/scene.js" */
/** @import { SceneView, Selected } from "page/scene/scene_view.js" */

const MOST_TASK_LINKS = 60;
const MOST_STOPS = 8;
const MOST_NODE_ROWS = 12;
const MOST_NETWORK_TROUBLES = 5;
/** @type {Readonly<Record<string, string>>} Other tags of a node are shown as they are. */
const TAG_WORDS = {
  "": "Ready",
  silent: "Does not answer",
  back: "Ready again",
  gone: "Removed",
  agentless: "Simulated without an agent",
  full: "Ready, but full",
};

/**
 * @param {Iterable<string>} slots
 * @returns {Links}
 */
function taskLinks(slots) {
  /** @type {Links} */
  const links = [...slots].sort(compareNaturally).map((name) => ({ kind: "task", name }));
  return truncate(links, MOST_TASK_LINKS);
}

/**
 * Return a node as a word of a command: its name if that is plain and unique, else its id.
 * @param {Scene} scene
 * @param {string} id
 */
function nodeArgument(scene, id) {
  const name = scene.nodeName(id);
  const isUnique = scene.nodes.filter((node) => node.name === name).length === 1;
  return /^\w[\w.-]*$/.test(name) && isUnique ? name : quoteForShell(id);
}

/**
 * Return a task as a word of a command. That of a global service is named after its node.
 * @param {Scene} scene
 * @param {Task} task
 */
function taskArgument(scene, { slot, stop, service }) {
  // The pods of a DaemonSet are named by the random ends of their names.
  const isNumbered = /\.\d+$/.test(slot) && !(scene.isKubernetes && /\.\d{5}$/.test(slot));
  if (isNumbered || !stop.node) return quoteForShell(slot);
  const node = nodeArgument(scene, stop.node);
  return quoteForShell(`${service.name}.${node.includes(".") ? stop.node : node}`);
}

/**
 * @param {SceneView} view
 * @param {Selected} selected
 */
function pastOfTask({ scene, isPast }, { census, name }) {
  const stops = required(census.arm.tracks.get(name)).filter((stop) => isPast(stop) && !stop.isDrop && !stop.gone);
  // Each reason of a wait has its own time.
  const steps = stops.flatMap((stop) => {
    const reasons = stop.node ? [stop] : [stop, ...stop.conditions.filter(isPast)];
    const changed = reasons.filter(({ why }, index) => why !== reasons[index - 1]?.why);
    return changed.map(({ at, why, foundAt }) => ({ node: stop.node, at, why, foundAt }));
  });
  // Less than a second without a node does not count as waiting.
  const lasting = steps.filter((step, index) => step.node || (steps[index + 1]?.at ?? Infinity) - step.at >= 1);
  const rows = lasting.slice(-MOST_STOPS).map((step) => {
    const why = describeWait(scene, [step]);
    return [
      scene.toClock(step.at),
      step.node ? scene.nodeName(step.node) : `pending: ${scene.began ? withLocalTimes(why) : why}`,
    ];
  });
  return rowsSection("Placement history", rows);
}

/**
 * Return the reason of a wait or a move, as `swarmlab explain` has it. That of another placement is not recorded, so
 * the section only says what the node had then.
 * @param {Scene} scene
 * @param {Task} task
 * @param {string} node
 */
function describeReason(scene, task, node) {
  const { stop } = task;
  const why = scene.began ? withLocalTimes(task.why) : describeWait(scene, [task]);
  if (!stop.node) return textSection("Why it is pending", why && `${capitalize(why)}.`);
  if (stop.moved) return textSection(`Why on ${node}`, why && `Because ${why}.`);
  return textSection("When it was placed", why && `${why}.`);
}

/**
 * @param {SceneView} view
 * @param {Selected} selected
 * @param {Section[]} serverSections
 * @returns {Section[]}
 */
export function describeTask(view, selected, serverSections) {
  const { scene } = view;
  const { census } = selected;
  const task = census.tasks.get(selected.name);
  const past = pastOfTask(view, selected);
  if (!task) return [textSection("State", "It does not exist at this time."), past, ...serverSections.filter(isLog)];
  const { stop, kind, service } = task;
  const node = stop.node ? scene.nodeName(stop.node) : "no node";
  const why = serverSections.every(isLog) ? describeReason(scene, task, node) : textSection("", "");
  if (census.isShadow) {
    const state = `${census.arm.strategy} would have it on ${node}. The real task is in the other panel.`;
    return [textSection("State", state), why, past];
  }
  let state = "Pending";
  /** @type {Links} */
  const links = [{ kind: "service", name: service.name }];
  if (stop.node) {
    state = kind === "unknown" ? `Unknown: ${node} does not answer` : `${capitalize(TASK_VERBS[kind])} on ${node}`;
    links.push({ kind: "node", name: node });
  }
  const commands = [`swarmlab explain ${taskArgument(scene, task)}`];
  if (!scene.isKubernetes) commands.push(`swarmlab service logs ${quoteForShell(service.name)}`);
  return [
    textSection("State", state),
    linksSection("Its service and node", links),
    why,
    ...serverSections,
    past,
    commandsSection("Commands", scene.isLive ? commands : []),
  ];
}

/**
 * @param {Scene} scene
 * @param {string} state
 * @param {string} node As a word of a command.
 */
function nodeCommands(scene, state, node) {
  if (state === "gone") return [];
  if (scene.isKubernetes) return [`kubectl describe node ${node}`, `swarmlab node ps ${node}`];
  let verbs = ["plan fail-node", "plan drain", "node drain"];
  if (state === "drained" || state === "paused") verbs = ["node update --availability active"];
  else if (isAway(state)) verbs = [];
  return [...verbs, "node ps"].map((verb) => `swarmlab ${verb} ${node}`);
}

/**
 * @param {SceneView} view
 * @param {Selected} selected
 * @param {Section[]} forecasts
 * @returns {Section[]}
 */
export function describeNode(view, { census, name: id }, forecasts) {
  const { scene } = view;
  const node = census.node(id);
  const { state } = node;
  if (state === "absent") return [textSection("State", "It is not in the cluster at this time.")];
  const tag = view.tagOf(census, node);
  const used = census.onNode(id);
  const isReal = scene.isLive && !census.isShadow;
  const coming = waitingMoves(view, census).filter((move) => move.target === id).length;
  const canGetTasks = isReal && (coming > 0 || state === "back");
  /** @param {number} nanoCpus */
  const toCores = (nanoCpus) => Number((nanoCpus / 1e9).toFixed(2));
  /** @param {number} bytes */
  const toMebibytes = (bytes) => formatNumber(Math.round(bytes / 2 ** 20));
  const troubles = view.networkTroubles().filter((trouble) => trouble.nodes?.includes(node.name));
  const otherTroubles = Math.max(0, troubles.length - MOST_NETWORK_TROUBLES);
  const tasksHeading = census.isShadow ? `Tasks that ${census.arm.strategy} would have there` : "Tasks";
  return [
    textSection("State", `${TAG_WORDS[tag] ?? capitalize(tag)}, ${countOf(used.slots.size, "task")}`),
    ...troubles.slice(0, MOST_NETWORK_TROUBLES).flatMap(networkSections),
    commandsSection("To see its other problems", otherTroubles ? ["swarmlab doctor"] : []),
    linksSection(tasksHeading, taskLinks(used.slots)),
    textSection("What the strategy does", state === "back" ? census.control.rule : ""),
    commandsSection(
      coming ? `To move ${countOf(coming, "task")} here` : "To move tasks here",
      canGetTasks ? [rebalanceCommand(scene, "plan"), rebalanceCommand(scene, "apply")] : [],
    ),
    ...forecasts,
    rowsSection("Reserved", [
      ["CPU", `${toCores(used.cpus)} of ${toCores(node.cpus)}`],
      ["mem", `${toMebibytes(used.memory)} of ${toMebibytes(node.memory)} MiB`],
    ]),
    rowsSection("Labels", Object.entries(node.labels)),
    commandsSection("Commands", isReal ? nodeCommands(scene, state, nodeArgument(scene, id)) : []),
  ];
}

/**
 * @param {Scene} scene
 * @param {Census} census
 * @param {string} service
 */
function placesOfService(scene, census, service) {
  /** @type {Map<string | null, string[]>} */
  const slotsByNode = new Map();
  for (const slot of census.ofService(service).slots) {
    getOrCreate(slotsByNode, required(census.tasks.get(slot)).stop.node, () => []).push(slot);
  }
  /** @type {Row[]} */
  const rows = [];
  for (const node of [null, ...scene.nodes]) {
    const slots = slotsByNode.get(node?.id ?? null);
    if (slots) rows.push([node ? [{ kind: "node", name: node.name }] : "no node", taskLinks(slots)]);
  }
  const { strategy } = census.control;
  const own = scene.isKubernetes ? "Tasks on each node" : `Tasks on each node, ${strategy}`;
  const heading = census.isShadow ? `With the shadow strategy ${strategy}` : own;
  return rowsSection(heading, truncateRows(rows, MOST_NODE_ROWS));
}

/**
 * @param {SceneView} view
 * @param {Selected} selected
 * @param {Section[]} serverSections
 * @param {Section[]} forecasts
 * @returns {Section[]}
 */
export function describeService(view, { census, name }, serverSections, forecasts) {
  const { scene } = view;
  const service = census.service(name);
  const { image = "", replicas } = service ?? {};
  const exists = service !== undefined && !service.removed;
  const trouble = view.troubles(census).find((each) => each.service === name);
  const failures = trouble?.failures ? `; ${countOf(trouble.failures, "failure")} so far` : "";
  const log = serverSections.filter(isLog);
  const explanations = serverSections.filter((section) => !log.includes(section));
  // If tasks fail, their log is the best explanation, so it comes first.
  const isFailing = Boolean(trouble?.slots.length);
  const word = quoteForShell(name);
  const commands = ["explain", "service ps"].map((verb) => `swarmlab ${verb} ${word}`);
  if (!scene.isKubernetes) commands.push(`swarmlab service logs ${word}`);
  if (!scene.isKubernetes && replicas !== undefined) {
    commands.push(`swarmlab plan scale ${word}=${replicas + 1}`, `swarmlab service scale ${word}=${replicas + 1}`);
  }
  return [
    textSection("State", exists ? "" : "It does not exist at this time."),
    textSection("Trouble", trouble ? describeTrouble(census, trouble) + failures : ""),
    textSection("Update", (exists && describeUpdate(service)?.say) || ""),
    ...(isFailing ? log : explanations),
    textSection("Image", image),
    ...view.censuses.map((each, armIndex) => ({ ...placesOfService(scene, each, name), armIndex })),
    ...forecasts,
    ...(isFailing ? [] : log),
    commandsSection("Commands", scene.isLive ? commands : []),
  ];
}
