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
  sentencesSection,
  textSection,
  truncate,
  truncateRows,
} from "page/details/sections.js";
import { rebalanceCommand, waitingMoves } from "page/forecast/waiting_moves.js";
import { TASK_VERBS } from "page/scene/census.js";
import { describeUpdate } from "page/scene/events.js";
import { isAway } from "page/scene/scene_view.js";
import { toSentence } from "page/scene/sentences.js";
import { describeCount } from "page/scene/service_counts.js";
import { describeTrouble, describeWait, isFailing } from "page/scene/troubles.js";

/** @import { Links, Row, Section } from "page/details/sections.js" */
/** @import { Census, Task } from "page/scene/census.js" */
/** @import { Scene } from "page/scene/scene.js" */
/** @import { SceneView, Selected } from "page/scene/scene_view.js" */

const MAX_TASK_LINKS = 60;
const MAX_STOPS = 8;
const MAX_NODE_ROWS = 12;
const MAX_NETWORK_TROUBLES = 5;
/** @type {Readonly<Record<string, string>>} Other tags of a node are shown as they are. */
const TAG_WORDS = {
  "": "Ready",
  silent: "Does not answer",
  back: "Ready again",
  gone: "Removed",
  agentless: "Simulated without an agent",
  full: "Ready, but full",
};

/** @param {number} nanoCpus */
const toCores = (nanoCpus) => Number((nanoCpus / 1e9).toFixed(3));

/** @param {number} bytes */
const toMebibytes = (bytes) => formatNumber(Math.round(bytes / 2 ** 20));

/**
 * Return the heading of what holds in an arm.
 * @param {Census} census
 */
export const nameArm = ({ isShadow, arm }) => `With ${isShadow ? "the shadow strategy " : ""}${arm.strategy}`;

/**
 * Return the sections about the selected object in the other arms. Their links lead there.
 * @param {SceneView} view
 * @param {Census} selected
 * @param {(census: Census) => Section[]} describe
 */
function describeOtherArms({ censuses }, selected, describe) {
  return censuses.flatMap((census, armIndex) =>
    census === selected ? [] : describe(census).map((section) => ({ ...section, armIndex })),
  );
}

/**
 * @param {Iterable<string>} slots
 * @returns {Links}
 */
function taskLinks(slots) {
  /** @type {Links} */
  const links = [...slots].sort(compareNaturally).map((name) => ({ kind: "task", name }));
  return truncate(links, MAX_TASK_LINKS);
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
  const rows = lasting.slice(-MAX_STOPS).map((step) => {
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
 * the section only says what the node had then. The scene of a long run has neither for a task on a node.
 * @param {Scene} scene
 * @param {Task} task
 * @param {string} node
 */
function describeReason(scene, task, node) {
  const { stop } = task;
  const why = scene.began ? withLocalTimes(task.why) : describeWait(scene, [task]);
  if (!stop.node) return textSection("Why it is pending", why && toSentence(scene, why));
  if (!why) return textSection(`Why on ${node}`, "The reason is not recorded.");
  if (stop.moved) return textSection(`Why on ${node}`, `Because ${why}.`);
  return textSection("When it was placed", `${why}.`);
}

/**
 * @param {Scene} scene
 * @param {Task | undefined} task
 */
function describeTaskState(scene, task) {
  if (!task) return "It does not exist at this time.";
  if (!task.stop.node) return "Pending";
  const node = scene.nodeName(task.stop.node);
  if (task.kind === "unknown") return `Unknown: ${node} does not answer`;
  const state = `${capitalize(TASK_VERBS[task.kind])} on ${node}${task.held && `: ${task.held}`}`;
  const nodes = task.others.map((other) => scene.nodeName(other.node));
  return nodes.length ? `${state}; another of its tasks reserves resources on ${nodes.join(" and ")}` : state;
}

/**
 * Return what a pending task would reserve on a node.
 * @param {Census} census
 * @param {Task} task
 */
function describeNeeds(census, { cpus, memory, service }) {
  const generic = Object.entries(census.service(service.name)?.generic ?? {});
  const rows = generic.map(([kind, count]) => [kind, formatNumber(count)]);
  if (memory) rows.unshift(["mem", `${toMebibytes(memory)} MiB`]);
  if (cpus) rows.unshift(["CPU", String(toCores(cpus))]);
  return rowsSection("Resources that it needs", rows);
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
  const state = textSection("State", describeTaskState(scene, task));
  const others = describeOtherArms(view, census, (other) => {
    const { name } = selected;
    /** @type {Row[number]} */
    const link = other.arm.tracks.has(name) ? [{ kind: "task", name }] : name;
    return [rowsSection(nameArm(other), [[link, describeTaskState(scene, other.tasks.get(name))]])];
  });
  if (!task) return [state, ...others, past, ...serverSections.filter(isLog)];
  const { stop, service } = task;
  const needs = stop.node ? [] : [describeNeeds(census, task)];
  const node = stop.node ? scene.nodeName(stop.node) : "no node";
  const why = serverSections.every(isLog) ? describeReason(scene, task, node) : textSection("", "");
  if (census.isShadow) {
    const place = `${census.arm.strategy} would have it on ${node}. The real task is in the other panel.`;
    return [textSection("State", place), ...others, why, ...needs, past];
  }
  /** @type {Links} */
  const links = [{ kind: "service", name: service.name }];
  if (stop.node) links.push({ kind: "node", name: node });
  const commands = [`swarmlab explain ${taskArgument(scene, task)}`];
  if (!scene.isKubernetes) commands.push(`swarmlab service logs ${quoteForShell(service.name)}`);
  return [
    state,
    ...others,
    linksSection("Its service and node", links),
    why,
    ...needs,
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
 * @param {Census} census
 * @param {string} id
 */
function describeNodeState(view, census, id) {
  const node = census.node(id);
  if (node.state === "absent") return "It is not in the cluster at this time.";
  const tag = view.tagOf(census, node);
  return `${TAG_WORDS[tag] ?? capitalize(tag)}, ${countOf(census.onNode(id).slots.size, "task")}`;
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
  const stateSection = textSection("State", describeNodeState(view, census, id));
  const others = describeOtherArms(view, census, (other) => [
    rowsSection(nameArm(other), [[[{ kind: "node", name: node.name }], describeNodeState(view, other, id)]]),
    linksSection("", taskLinks(other.onNode(id).slots)),
  ]);
  if (state === "absent") return [stateSection, ...others];
  const used = census.onNode(id);
  const isReal = scene.isLive && !census.isShadow;
  const coming = waitingMoves(view, census).filter((move) => move.target === id).length;
  const canGetTasks = isReal && (coming > 0 || state === "back");
  const troubles = view.networkTroubles().filter((trouble) => trouble.nodes?.includes(node.name));
  const otherTroubles = Math.max(0, troubles.length - MAX_NETWORK_TROUBLES);
  const tasksHeading = census.isShadow ? `Tasks that ${census.arm.strategy} would have there` : "Tasks";
  return [
    stateSection,
    ...troubles.slice(0, MAX_NETWORK_TROUBLES).flatMap(networkSections),
    commandsSection("To see its other problems", otherTroubles ? ["swarmlab doctor"] : []),
    linksSection(tasksHeading, taskLinks(used.slots)),
    ...others,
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
  return rowsSection(heading, truncateRows(rows, MAX_NODE_ROWS));
}

/**
 * Return the present trouble of a service, and its last failure if that is no longer the cause.
 * @param {SceneView} view
 * @param {Census} census
 * @param {string} name
 */
function listTroubleTexts(view, census, name) {
  const trouble = view.troubles(census).find((each) => each.service === name);
  if (!trouble) return [];
  const present = describeTrouble(view.scene, census, trouble);
  if (!trouble.failures) return [present];
  const failures = `${countOf(trouble.failures, "failure")} so far`;
  return isFailing(census, trouble) ? [`${present}; ${failures}`] : [present, `Earlier: ${trouble.say}; ${failures}`];
}

/**
 * Return how many tasks of a service run; "" if its trouble says that.
 * @param {SceneView} view
 * @param {Census} census
 * @param {string} name
 */
function describeServiceState(view, census, name) {
  const service = census.service(name);
  if (!service || service.removed) return "It does not exist at this time.";
  const trouble = view.troubles(census).find((each) => each.service === name);
  if (trouble?.wanted !== undefined) return "";
  const { runs, unknown, slots } = census.ofService(name);
  return describeCount({ running: runs, unknown, tasks: slots.size, effect: "" });
}

/**
 * Return the tasks, the trouble and the update of a service in an arm that is not the selected one.
 * @param {SceneView} view
 * @param {Census} census
 * @param {string} name
 */
function summarizeService(view, census, name) {
  const service = census.service(name);
  const state = describeServiceState(view, census, name);
  if (!service || service.removed) return [state];
  const texts = [state, ...listTroubleTexts(view, census, name), describeUpdate(service)?.say];
  return texts.flatMap((text) => text || []);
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
  // A shadow only places tasks, which its own section shows.
  const others = describeOtherArms(view, census, (other) =>
    other.isShadow ? [] : [sentencesSection(nameArm(other), summarizeService(view, other, name))],
  );
  const log = serverSections.filter(isLog);
  const explanations = serverSections.filter((section) => !log.includes(section));
  // If tasks fail, their log is the best explanation, so it comes first.
  const isLogFirst = trouble !== undefined && isFailing(census, trouble);
  const word = quoteForShell(name);
  const commands = ["explain", "service ps"].map((verb) => `swarmlab ${verb} ${word}`);
  if (!scene.isKubernetes) commands.push(`swarmlab service logs ${word}`);
  if (!scene.isKubernetes && replicas !== undefined) {
    commands.push(`swarmlab plan scale ${word}=${replicas + 1}`, `swarmlab service scale ${word}=${replicas + 1}`);
  }
  return [
    textSection("State", describeServiceState(view, census, name)),
    sentencesSection("Trouble", listTroubleTexts(view, census, name)),
    textSection("Update", (exists && describeUpdate(service)?.say) || ""),
    ...others,
    ...(isLogFirst ? log : explanations),
    textSection("Image", image),
    ...view.censuses.map((each, armIndex) => ({ ...placesOfService(scene, each, name), armIndex })),
    ...forecasts,
    textSection("Label names", service?.label_names?.join(", ") ?? ""),
    ...(isLogFirst ? [] : log),
    commandsSection("Commands", scene.isLive ? commands : []),
  ];
}
