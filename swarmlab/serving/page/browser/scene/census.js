// Counts the tasks of one arm at one position. Pictures, sentences and details all read this count, so they agree.
//
// A task on its way counts where it will arrive. Each count looks only at the slots that changed since the last one,
// which keeps playback smooth in large clusters.

import { getOrCreate, required } from "page/basics/lookup.js";
import { serviceOf } from "page/scene/arm.js";
import { POSITION_TOLERANCE } from "page/scene/time_scale.js";

/** @import { Arm, Stop } from "page/scene/arm.js" */
/** @import { Scene, SceneService } from "page/scene/scene.js" */

/** For each kind of task, what such a task does. */
export const TASK_VERBS = Object.freeze({
  runs: "running",
  starting: "starting",
  stopping: "stopping",
  failed: "failing",
  waits: "pending",
});

/**
 * @typedef {object} Task
 * @property {string} slot
 * @property {Stop} stop
 * @property {SceneService} service
 * @property {keyof typeof TASK_VERBS} kind
 * @property {boolean} matches Whether the filter selects it; false without a filter.
 * @property {string} [searchText] Set by the first search.
 */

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
  /** @type {((task: Task) => boolean) | undefined} */
  #filter;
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
    for (const slot of slots) this.#countSlot(slot, position);
    if (slots.length) this.revision++;
    this.#position = position;
  }

  /** @param {((task: Task) => boolean) | undefined} filter */
  setFilter(filter) {
    this.#filter = filter;
    for (const task of this.tasks.values()) {
      if (task.matches === Boolean(filter?.(task))) continue;
      task.matches = !task.matches;
      for (const tally of this.#talliesOf(task)) tally.matching += task.matches ? 1 : -1;
    }
    this.revision++;
  }

  /** Return the smallest reservations among the services that have tasks. */
  smallestReservation() {
    const smallest = { cpus: Infinity, memory: Infinity };
    for (const { name, cpus, memory } of this.#scene.services.values()) {
      if (!this.ofService(name).slots.size) continue;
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
    const { slots, services } = this.arm.popChanged();
    if (this.#position === null) return [...this.arm.tracks.keys()];
    for (const service of services) for (const slot of this.ofService(service).slots) slots.push(slot);
    if (this.#position === position) return slots;
    const { changes } = this.arm;
    const from = Math.min(this.#position, position);
    const to = Math.max(this.#position, position) + POSITION_TOLERANCE;
    for (let index = changes.findLastIndex((change) => change.position <= to); index >= 0; index--) {
      const change = required(changes[index]);
      if (change.position < from) break;
      slots.push(change.slot);
    }
    return slots;
  }

  /**
   * @param {string} slot
   * @param {number} position
   */
  #countSlot(slot, position) {
    const counted = this.tasks.get(slot);
    if (counted) this.#addToTallies(counted, -1);
    const latest = position + POSITION_TOLERANCE;
    const stop = this.arm.tracks.get(slot)?.findLast((each) => each.position <= latest && !each.isDrop);
    if (!stop || stop.gone) {
      this.tasks.delete(slot);
      return;
    }
    const condition = this.arm.conditions.get(slot)?.findLast((each) => each.position <= latest);
    const kindOnNode = condition?.keepsFailing ? "failed" : condition?.state || "runs";
    const service = this.#scene.service(serviceOf(slot));
    /** @type {Task} */
    const task = { slot, stop, service, kind: stop.node ? kindOnNode : "waits", matches: false };
    task.matches = Boolean(this.#filter?.(task));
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
      tally.cpus += sign * task.service.cpus;
      tally.memory += sign * task.service.memory;
      tally[task.kind] += sign;
      if (task.matches) tally.matching += sign;
    }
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
