// Turns a forecast into what the page draws: a spot for each task that would move, and a sentence.
// A forecast only counts the tasks of each service. Which of several equal tasks goes where is decided here.

import { getOrCreate } from "page/basics/lookup.js";
import { sum } from "page/basics/numbers.js";
import { compareNaturally, countOf } from "page/basics/text.js";
import { serviceOf } from "page/scene/arm.js";

/** @import { Question } from "page/forecast/questions.js" */
/** @import { Spot } from "page/scene/arm.js" */
/** @import { Census } from "page/scene/census.js" */
/** @import { Forecast } from "page/scene/messages.js" */
/** @import { Scene } from "page/scene/scene.js" */

/** @typedef {{forecast?: Forecast, error?: string}} ForecastResult */
/** @typedef {{slot: string, from: string, to: string}} PlannedMove */

/** The sentence names at most so many nodes, and so many reasons to wait. */
const MAX_TARGETS = 6;
const MAX_REASONS = 3;

export class Preview {
  /** @type {Map<string, Spot>} Where each slot that moves would be. */
  spots = new Map();
  /** @type {(Spot & {service: string})[]} Tasks that do not exist yet. */
  added = [];
  /** @type {Set<string>} Slots that would end for good. */
  ended = new Set();
  /** @type {PlannedMove[]} */
  moves = [];
  /** @type {Map<string | null, {arrivals: number, cpus: number, memory: number}>} By node; reservations are net. */
  gains = new Map();
  /** @type {[tasks: string, outcome: string][]} For the details. */
  rows = [];
  #scene;
  #census;
  /** The node that would be lost or drained. */
  #origin;

  /**
   * @param {Scene} scene
   * @param {Census} census
   * @param {Question} question
   * @param {ForecastResult} result
   */
  constructor(scene, census, question, { forecast = {}, error }) {
    const { shifts = [], unplaced = [], notes = [], settled = true, loses_quorum: losesQuorum } = forecast;
    this.#scene = scene;
    this.#census = census;
    this.#origin = question.change === "replica" ? null : question.name;
    this.question = question;
    this.notes = notes;
    const effects = [...this.#addShifts(shifts), ...this.#addUnplaced(unplaced), ...(error ? [] : this.#addEnded())];
    if (losesQuorum) effects.unshift("the quorum is lost, so nothing restarts");
    if (!settled) effects.push("the cluster would not converge");
    const condition = {
      loss: `If ${scene.nodeName(question.name)} is lost`,
      drain: `If ${scene.nodeName(question.name)} is drained`,
      replica: `If ${question.name} gets one more replica`,
    }[question.change];
    const outcome = effects.join("; ") || "no task moves";
    this.sentence = error ? `No forecast: ${error}.` : `${condition}, ${outcome}.`;
  }

  /**
   * Return whether the question causes a change of this service. A forecast also contains what is under way anyway,
   * such as the next start of a task that fails.
   * @param {string | null} source
   * @param {string} service
   */
  #isCaused(source, service) {
    return source !== null || service === this.question.name;
  }

  /**
   * Add the tasks that would get a node, and return the clauses about them.
   * @param {NonNullable<Forecast["shifts"]>} shifts
   */
  #addShifts(shifts) {
    const scene = this.#scene;
    /** @type {Map<string, number>} */
    const targets = new Map();
    for (const { service_name: service, from_node: from, to_node: to = "", tasks = 0 } of shifts) {
      const source = from ?? this.#origin;
      if (!scene.nodesById.has(to) || source === to || !this.#isCaused(source, service)) continue;
      const count = this.#send(service, source, to, tasks);
      if (!count) continue;
      const otherSource = source && source !== this.#origin ? `${scene.nodeName(source)} ` : "";
      this.rows.push([`${service} ×${count}`, `${otherSource}→ ${scene.nodeName(to)}`]);
      if (source === this.#origin) targets.set(to, (targets.get(to) ?? 0) + count);
    }
    const total = sum([...targets.values()]);
    if (!total) return [];
    const subject = this.#origin ? countOf(total, "task restarts", "tasks restart") : "it starts";
    return [`${subject} ${this.#describeTargets(targets)}`];
  }

  /** @param {Map<string, number>} targets */
  #describeTargets(targets) {
    const [first] = targets.keys();
    if (first && targets.size === 1) return `on ${this.#scene.nodeName(first)}`;
    if (targets.size > MAX_TARGETS) return `on ${targets.size} nodes`;
    return `elsewhere: ${[...targets].map(([node, count]) => `${count} on ${this.#scene.nodeName(node)}`).join(", ")}`;
  }

  /**
   * Add the tasks that would wait, and return the clauses about them.
   * @param {NonNullable<Forecast["unplaced"]>} unplaced
   */
  #addUnplaced(unplaced) {
    /** @type {Map<string, {services: string[], count: number}>} */
    const byReason = new Map();
    for (const { service_name: service, tasks, before = 0, reason = "" } of unplaced) {
      const count = this.#isCaused(this.#origin, service) ? this.#send(service, this.#origin, null, tasks - before) : 0;
      if (!count) continue;
      const group = getOrCreate(byReason, reason, () => ({ services: [], count: 0 }));
      group.services.push(service);
      group.count += count;
      this.rows.push([`${service} ×${count}`, "would wait"]);
    }
    const clauses = [...byReason].map(([reason, { services, count }]) => {
      const whose = services.length > 1 ? `tasks of ${services.length} services` : `of ${services[0]}`;
      return `${this.#origin ? `${count} ${whose}` : "it"} would wait: ${reason}`;
    });
    if (clauses.length <= MAX_REASONS) return clauses;
    return [...clauses.slice(0, MAX_REASONS), "more would wait for other reasons"];
  }

  /** Add the tasks that would end with the node, and return the clauses about them. */
  #addEnded() {
    if (!this.#origin) return [];
    // The task of a global service ends with its node, even while it waits for that node.
    const slotEnd = this.#scene.nodeName(this.#origin).replaceAll(".", "·");
    const waitingForNode = this.#unmovedSlots(null).filter((slot) => {
      const { name, replicas } = this.#scene.service(serviceOf(slot));
      return slot === `${name}.${slotEnd}` && replicas === undefined;
    });
    this.ended = new Set([...this.#unmovedSlots(this.#origin), ...waitingForNode]);
    return this.ended.size ? [`${countOf(this.ended.size, "task ends", "tasks end")} for good`] : [];
  }

  /**
   * Give spots to at most `count` tasks of a service, and return how many there were.
   * @param {string} service
   * @param {string | null} from Null: the tasks are new.
   * @param {string | null} to Null: they would wait.
   * @param {number} count
   */
  #send(service, from, to, count) {
    if (!from) {
      for (let index = 0; index < count; index++) this.added.push({ ...this.#takeSpot(to, service), service });
      return count;
    }
    const slots = this.#unmovedSlots(from, service).slice(0, count);
    for (const slot of slots) {
      this.#reserve(from, service, -1);
      this.spots.set(slot, this.#takeSpot(to, service));
      if (to) this.moves.push({ slot, from, to });
    }
    return slots.length;
  }

  /**
   * @param {string | null} node
   * @param {string} [service]
   */
  #unmovedSlots(node, service) {
    return [...this.#census.onNode(node).slots]
      .filter((slot) => !this.spots.has(slot) && (!service || serviceOf(slot) === service))
      .sort(compareNaturally);
  }

  /**
   * @param {string | null} node
   * @param {string} service
   * @returns {Spot}
   */
  #takeSpot(node, service) {
    const gain = this.#reserve(node, service, 1);
    return { node, place: this.#census.onNode(node).slots.size + gain.arrivals++ };
  }

  /**
   * @param {string | null} node
   * @param {string} service
   * @param {1 | -1} sign
   */
  #reserve(node, service, sign) {
    const gain = getOrCreate(this.gains, node, () => ({ arrivals: 0, cpus: 0, memory: 0 }));
    const { cpus, memory } = this.#scene.service(service);
    gain.cpus += sign * cpus;
    gain.memory += sign * memory;
    return gain;
  }
}
