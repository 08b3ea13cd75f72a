// The facts of one arm at one position: its nodes, services and strategy, and the count of its tasks.
// Pictures, sentences and details all read them here, so they agree.
//
// A task on its way counts where it will arrive. Each count looks only at the slots that changed since the last one,
// which keeps playback smooth in large clusters.

import { bisect, getOrCreate, required } from "page/basics/lookup.js";
import { serviceOf } from "page/scene/arm.js";
import { POSITION_TOLERANCE } from "page/scene/time_scale.js";

/** @import { Arm, NodeFact, Stop } from "page/scene/arm.js" */
/** @import { Scene, SceneService } from "page/scene/scene.js" */

/** For each kind of task, what such a task does. */
export const TASK_VERBS = Object.freeze({
  runs: "running",
  starting: "starting",
  stopping: "stopping",
  failed: "failing",
  waits: "pending",
  unknown: "unknown",
});

/**
 * @typedef {object} Task
 * @property {string} slot
 * @property {Stop} stop
 * @property {SceneService} service
 * @property {string} why Why it is pending, or what is known about the choice of its node.
 * @property {Stop["foundAt"]} foundAt
 * @property {number} cpus
 * @property {number} memory
 * @property {Stop["held"]} held
 * @property {Stop["others"]} others They reserve on their nodes too.
 * @property {keyof typeof TASK_VERBS} kind
 * @property {boolean} matches Whether the filter selects it; false without a filter.
 * @property {string} [searchText] Set by the first search.
 */

/** The states in which a node gives up its tasks. */
const EVICTING_STATES = ["lost", "stopped", "drained"];

/** The tasks of a node, a service or a cluster: their slots, their reservations, and how many are of each kind. */
class Tally {
  /** @type {Set<string>} */
  slots = new Set();
  cpus = 0;
  memory = 0;
  matching = 0;
  runs = 0;
  starting = 0;
  stopping = 0;
  failed = 0;
  waits = 0;
  /** Those on a node that does not answer. */
  unknown = 0;
}

/** @type {Readonly<Tally>} */
const NO_TASKS = Object.freeze(new Tally());

export class Census {
  /** @type {Map<string, Task>} By slot. */
  tasks = new Map();
  /** @type {Map<string | null, Tally>} The tasks that wait are under null. */
  byNode = new Map();
  total = new Tally();
  /** Grows whenever the count may have changed. */
  revision = 0;
  /** @type {Map<string, Tally>} */
  #byService = new Map();
  /** @type {number | null} The position of the last count. */
  #position = null;
  /** The last position whose facts hold. */
  #latest = 0;
  /** @type {((task: Task, census: Census) => boolean) | undefined} */
  #filter;
  #filteredKey = -1;
  #countedKey = -1;
  #scene;

  /**
   * @param {Scene} scene
   * @param {Arm} arm
   */
  constructor(scene, arm) {
    this.#scene = scene;
    this.arm = arm;
    /** Whether the arm shows what another strategy would do with a live cluster. */
    this.isShadow = scene.isLive && arm !== scene.arms[0];
  }

  /** The strategy in use, its rule, and why no changes of the cluster arrive. */
  get control() {
    return required(this.#findCurrent(this.arm.controls));
  }

  /** Changes whenever a fact about a node, a service, a trouble or the control plane may have changed. */
  get factsKey() {
    return bisect(this.arm.factPositions, (position) => position <= this.#latest);
  }

  /**
   * Return whether a task or another fact has changed after an earlier position.
   * @param {number} position
   */
  hasChangedSince(position) {
    const { changes, factPositions } = this.arm;
    const lastChange = this.#findCurrent(changes)?.position ?? 0;
    return Math.max(lastChange, factPositions[this.factsKey] ?? 0) > position;
  }

  /**
   * Return a node. Its state is "absent" before it has joined, and if only another arm has it.
   * @param {string} id
   * @returns {NodeFact}
   */
  node(id) {
    const current = this.#findCurrent(this.arm.nodes.get(id));
    return current ?? { ...required(this.#scene.nodesById.get(id)), state: "absent" };
  }

  /**
   * Return whether a node is a member of the cluster.
   * @param {string} id
   */
  hasNode(id) {
    const state = this.#findCurrent(this.arm.nodes.get(id))?.state ?? "absent";
    return state !== "absent" && state !== "gone";
  }

  /**
   * Return a service; undefined before it is created.
   * @param {string} name
   */
  service(name) {
    return this.#findCurrent(this.arm.services.get(name));
  }

  /**
   * Return whether a node is in the picture. A removed one stays there until the next event.
   * @param {string} id
   */
  showsNode(id) {
    return this.hasNode(id) || Boolean(this.onNode(id).slots.size || this.lastNodeEvent()?.nodes.includes(id));
  }

  /** Return the services that have tasks. */
  activeServices() {
    return [...this.#byService.keys()].flatMap((name) => this.service(name) ?? []);
  }

  /**
   * Return the last event of nodes, with those of its nodes that it has reached.
   * @param {boolean} withSilence Whether it counts that a node stops answering.
   */
  lastNodeEvent(withSilence = false) {
    const events = this.arm.nodeEvents;
    let index = bisect(events, this.#isPast);
    while (!withSilence && events[index]?.kind === "silent") index--;
    const event = events[index];
    return event && { ...event, nodes: event.facts.filter(this.#isPast).map((fact) => fact.id) };
  }

  /**
   * Return the spots of the tasks that left an empty node when it last went down or was drained. There are none once it
   * has had a task again.
   * @param {string} id
   */
  listVacatedSpots(id) {
    const facts = (this.arm.nodes.get(id) ?? []).filter(this.#isPast);
    const last = facts.findLastIndex(({ state }) => EVICTING_STATES.includes(state));
    if (last < 0) return [];
    const lastInUse = facts.findLastIndex(({ state }, index) => index < last && !EVICTING_STATES.includes(state));
    const begin = required(facts[lastInUse + 1]).position;
    const end = facts[last + 1]?.position ?? Infinity;
    const all = this.arm.vacated.get(id) ?? [];
    const spots = all.slice(bisect(all, ({ position }) => position < begin) + 1, bisect(all, this.#isPast) + 1);
    return spots.every(({ position }) => position <= end) ? spots : [];
  }

  /** @param {string | null} node */
  onNode(node) {
    return this.byNode.get(node) ?? NO_TASKS;
  }

  /** @param {string} service */
  ofService(service) {
    return this.#byService.get(service) ?? NO_TASKS;
  }

  /** @param {number} position */
  countAt(position) {
    const slots = this.#popStaleSlots(position);
    this.#latest = position + POSITION_TOLERANCE;
    for (const slot of slots) this.#countSlot(slot);
    const others = this.#listSlotsOfChangedNodes();
    for (const slot of others) this.#countSlot(slot);
    if (slots.length || others.length) this.revision++;
    this.#position = position;
    // A filter also reads the labels of nodes and the images of services.
    if (this.#filter && this.#filteredKey !== this.factsKey) this.setFilter(this.#filter);
  }

  /** @param {((task: Task, census: Census) => boolean) | undefined} filter */
  setFilter(filter) {
    this.#filter = filter;
    this.#filteredKey = this.factsKey;
    for (const task of this.tasks.values()) {
      if (task.matches === Boolean(filter?.(task, this))) continue;
      task.matches = !task.matches;
      for (const tally of this.#talliesOf(task)) tally.matching += task.matches ? 1 : -1;
    }
    this.revision++;
  }

  /** Return the smallest reservations among the services that have tasks. */
  smallestReservation() {
    const smallest = { cpus: Infinity, memory: Infinity };
    for (const { cpus, memory } of this.activeServices()) {
      smallest.cpus = Math.min(smallest.cpus, cpus || Infinity);
      smallest.memory = Math.min(smallest.memory, memory || Infinity);
    }
    return smallest;
  }

  /**
   * Return the slots that have had news, or a change between the last position and this one.
   * @param {number} position
   */
  #popStaleSlots(position) {
    const slots = this.arm.popChanged();
    if (this.#position === null) return [...this.arm.tracks.keys()];
    if (this.#position === position) return slots;
    const { changes } = this.arm;
    const from = Math.min(this.#position, position);
    const to = Math.max(this.#position, position) + POSITION_TOLERANCE;
    for (let index = bisect(changes, (change) => change.position <= to); index >= 0; index--) {
      const change = required(changes[index]);
      if (change.position < from) break;
      slots.push(change.slot);
    }
    return slots;
  }

  /** Return the slots whose node has begun or ceased to answer since they were counted. */
  #listSlotsOfChangedNodes() {
    if (this.#countedKey === this.factsKey) return [];
    this.#countedKey = this.factsKey;
    return [...this.byNode].flatMap(([node, { slots, unknown }]) =>
      unknown === (this.#isSilent(node) ? slots.size : 0) ? [] : [...slots],
    );
  }

  /** @param {string | null} node */
  #isSilent(node) {
    return node !== null && this.#findCurrent(this.arm.nodes.get(node))?.state === "silent";
  }

  /** @param {{position: number}} fact */
  #isPast = (fact) => fact.position <= this.#latest;

  /**
   * @template {{position: number}} Fact
   * @param {Fact[]} facts
   */
  #findCurrent(facts = []) {
    return facts[bisect(facts, this.#isPast)];
  }

  /** @param {string} slot */
  #countSlot(slot) {
    const counted = this.tasks.get(slot);
    if (counted) this.#addToTallies(counted, -1);
    const stop = this.arm.tracks.get(slot)?.findLast((each) => this.#isPast(each) && !each.isDrop);
    if (!stop || stop.gone) {
      this.tasks.delete(slot);
      return;
    }
    const { state, why, foundAt, cpus, memory, held, others } = this.#findCurrent(stop.conditions) ?? stop;
    const lastKnown = stop.node ? state || "runs" : "waits";
    const kind = this.#isSilent(stop.node) ? "unknown" : lastKnown;
    const service = this.#scene.service(serviceOf(slot));
    /** @type {Task} */
    const task = {
      slot,
      stop,
      service,
      why: stop.node ? stop.why : why,
      foundAt,
      cpus,
      memory,
      held,
      others,
      kind,
      matches: false,
    };
    task.matches = Boolean(this.#filter?.(task, this));
    this.tasks.set(slot, task);
    this.#addToTallies(task, 1);
  }

  /**
   * @param {Task} task
   * @param {1 | -1} sign
   */
  #addToTallies(task, sign) {
    for (const tally of this.#talliesOf(task)) {
      if (sign > 0) tally.slots.add(task.slot);
      else tally.slots.delete(task.slot);
      tally.cpus += sign * task.cpus;
      tally.memory += sign * task.memory;
      tally[task.kind] += sign;
      if (task.matches) tally.matching += sign;
    }
    for (const { node, cpus = 0, memory = 0 } of task.others) {
      const tally = getOrCreate(this.byNode, node, () => new Tally());
      tally.cpus += sign * cpus;
      tally.memory += sign * memory;
    }
    if (!this.ofService(task.service.name).slots.size) this.#byService.delete(task.service.name);
  }

  /** @param {Task} task */
  #talliesOf({ stop, service }) {
    const create = () => new Tally();
    return [
      this.total,
      getOrCreate(this.byNode, stop.node, create),
      getOrCreate(this.#byService, service.name, create),
    ];
  }
}
