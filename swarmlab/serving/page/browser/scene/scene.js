// A scene as the page plays it: an arm with the facts of each strategy, and the nodes and services of all arms.
// A live scene grows with the news of its server.

import { getOrCreate, required } from "page/basics/lookup.js";
import { compareNaturally } from "page/basics/text.js";
import { Arm, BEFORE_START } from "page/scene/arm.js";
import { describeNodeEvent } from "page/scene/events.js";
import { StepFinder } from "page/scene/steps.js";
import { DROP_SECONDS, FLIGHT_SECONDS, stagger, TimeScale } from "page/scene/time_scale.js";
import { unpackPanels } from "page/scene/unpack.js";

/** @import { NodeEvent, NodeFact, SceneEvent } from "page/scene/arm.js" */
/** @import * as messages from "page/scene/messages.js" */

/** @typedef {NodeFact} SceneNode The latest fact about a node. A census has the one at its position. */
/** @typedef {messages.PageService & {cpus: number, memory: number, index: number, searchText: string}} SceneService */
/**
 * @typedef {object} SceneGrowth What news have added to a scene.
 * @property {number} firstPosition That of their earliest change; infinite if there is none.
 * @property {number} momentPosition That of their first moment; infinite if they add none.
 * @property {boolean} hasNewNodes
 * @property {boolean} hasNewServices
 * @property {boolean} hasChangedNodes
 */

/** With more nodes, tasks at a time, or slots over all time, the picture is a map. */
const MAX_CRATES = 150;
const MAX_TASKS = 1500;
const MAX_TRACKS = 4000;
const SERVICE_COLOURS = 6;

/**
 * @param {messages.PackedScene} packed
 * @param {boolean} isLive
 */
export function readScene(packed, isLive) {
  const scene = new Scene(packed, isLive, false);
  return scene.hasOutgrownCrates() ? new Scene(packed, isLive, true) : scene;
}

/**
 * Return all words by which a search finds a node or a service.
 * @param {{name: string} & Partial<messages.PageNode & messages.PageService>} object
 */
function toSearchText({ name, image = "", stack = "", group = "", labels = {}, label_names = [] }) {
  const pairs = Object.entries(labels).map((pair) => pair.join("="));
  return [name, image, stack, group, ...pairs, ...label_names].join(" ").toLowerCase();
}

export class Scene {
  /** @type {SceneNode[]} */
  nodes = [];
  /** @type {Map<string, SceneNode>} */
  nodesById = new Map();
  /** @type {Map<string, SceneService>} By name. */
  services = new Map();
  /** The last position. */
  length = 1;
  /** Grows with each change of the scene. */
  revision = 0;

  /**
   * @param {messages.PackedScene} packed
   * @param {boolean} isLive
   * @param {boolean} needsMap Whether the picture is a map even if the cluster is small at the start.
   */
  constructor(packed, isLive, needsMap) {
    const panels = unpackPanels(packed);
    this.isLive = isLive;
    this.isKubernetes = packed.kubernetes;
    this.isMap = needsMap || packed.nodes.length > MAX_CRATES || panels.some((panel) => panel.start.length > MAX_TASKS);
    /** Unix time of second 0; 0 in a simulation. */
    this.began = packed.began;
    /** The last second of a run that is played only in part. */
    this.runEnd = packed.run_end;
    this.notes = packed.notes;
    this.charts = packed.charts;
    this.waiting = packed.waiting;
    this.networks = packed.networks;
    this.time = new TimeScale(packed.start, packed.end, isLive);
    this.steps = new StepFinder(isLive);
    this.arms = panels.map((panel) => {
      const arm = new Arm(panel, !this.isMap, isLive);
      for (const place of panel.start) arm.addStop(place, BEFORE_START);
      return arm;
    });
    this.addNews({ panels });
    const ranks = new Map(packed.nodes.map(([id], rank) => [id, rank]));
    this.nodes.sort((a, b) => required(ranks.get(a.id)) - required(ranks.get(b.id)));
  }

  /** Return whether the scene has to be read again, as a map. */
  hasOutgrownCrates() {
    const hasLargeArm = this.arms.some(
      (arm) => !arm.hasPiles || (this.isLive ? arm.size : arm.largestSize) > MAX_TASKS || arm.tracks.size > MAX_TRACKS,
    );
    return !this.isMap && (this.nodes.length > MAX_CRATES || hasLargeArm);
  }

  /** @param {string} id */
  nodeName(id) {
    return this.nodesById.get(id)?.name ?? id;
  }

  /**
   * Return a service. One that the scene does not list reserves nothing.
   * @param {string} name
   * @returns {SceneService}
   */
  service(name) {
    return this.services.get(name) ?? { name, cpus: 0, memory: 0, index: 0, searchText: toSearchText({ name }) };
  }

  /**
   * Return the number of a service's colour in page.css.
   * @param {string} name
   */
  colourOf(name) {
    return this.service(name).index % SERVICE_COLOURS;
  }

  /**
   * Return the CSS variables of a service. When the colours are used up, they come again with a corner cut off.
   * @param {string} name
   */
  styleOf(name) {
    const colour = this.colourOf(name);
    const isCut = this.service(name).index % (2 * SERVICE_COLOURS) >= SERVICE_COLOURS;
    return `--s:var(--s${colour});--t:var(--t${colour});--cut:${isCut ? 18 : 0}%`;
  }

  /**
   * Return the time of day, or in a simulation the time since its start.
   * @param {number} at
   */
  toClock(at) {
    if (this.began) return new Date((this.began + at) * 1000).toLocaleTimeString("en-GB");
    /** @param {number} value */
    const twoDigits = (value) => String(Math.floor(value % 60)).padStart(2, "0");
    if (at < 3600) return `${Math.floor(at / 60)}:${twoDigits(at)}`;
    return `${Math.floor(at / 3600)}:${twoDigits(at / 60)}:${twoDigits(at)}`;
  }

  /**
   * Return the events that have a mark on the line of time, in their order. One that some arms lack names its arm.
   * @returns {SceneEvent[]}
   */
  markedEvents() {
    const arms = this.isLive ? this.arms.slice(0, 1) : this.arms;
    /** @type {Map<string, {event: SceneEvent, owners: Set<Arm>}>} */
    const found = new Map();
    for (const arm of arms) {
      const ofNodes = arm.nodeEvents.map((event) => ({ ...event, ...this.describeEvent(arm, event) }));
      for (const event of [...ofNodes, ...arm.events].filter(({ mark }) => mark)) {
        const key = `${this.time.momentAt(event.at).at} ${event.mark}`;
        getOrCreate(found, key, () => ({ event, owners: new Set() })).owners.add(arm);
      }
    }
    const events = [...found.values()].map(({ event, owners }) => {
      const names = owners.size < arms.length ? ` (${[...owners].map((arm) => arm.strategy).join(", ")})` : "";
      return { ...event, mark: event.mark + names, say: event.say + names };
    });
    return events.sort((a, b) => a.at - b.at);
  }

  /**
   * Return the sentence about an event of nodes, and its short form.
   * @param {Arm} arm
   * @param {NodeEvent} event
   * @param {string[]} ids Those of its nodes that it has reached.
   */
  describeEvent(arm, { kind, facts }, ids = facts.map((fact) => fact.id)) {
    const { group } = required(facts[0]);
    const reached = facts.slice(0, ids.length);
    const isWhole =
      Boolean(group) &&
      ids.length > 1 &&
      reached.every((fact) => fact.group === group) &&
      arm.listMembers(group, required(reached.at(-1)).position).every((id) => ids.includes(id));
    const names = ids.map((id) => this.nodeName(id)).sort(compareNaturally);
    return describeNodeEvent(kind, names, isWhole ? group : "");
  }

  /**
   * @param {messages.SceneNews} news
   * @returns {SceneGrowth}
   */
  addNews({ panels = [], waiting = this.waiting, networks = this.networks }) {
    const nodeCount = this.nodes.length;
    const serviceCount = this.services.size;
    const momentCount = this.time.moments.length;
    this.waiting = waiting;
    this.networks = networks;
    const turns = panels.flatMap((panel, armIndex) => this.#findTurns(panel, armIndex));
    const slotChanges = panels.map((panel) => panel.changes ?? []);
    this.time.addMoments(turns);
    this.steps.add(turns, slotChanges);
    let firstPosition = Infinity;
    let lastPosition = this.length;
    for (const [armIndex, panel] of panels.entries()) {
      for (const { at, position, duration = DROP_SECONDS } of this.#addFacts(panel, armIndex)) {
        if (position < 0) continue;
        firstPosition = Math.min(firstPosition, position);
        lastPosition = Math.max(lastPosition, position + duration);
        if (this.isLive) this.time.extendTo(at);
      }
    }
    this.length = this.isLive ? Math.max(this.time.restPosition, lastPosition) : this.time.end.position;
    this.revision++;
    const hasChangedNodes = panels.some((panel) => panel.nodes?.length);
    const momentPosition = this.time.moments[momentCount]?.position ?? Infinity;
    const hasNewNodes = this.nodes.length > nodeCount;
    const hasNewServices = this.services.size > serviceCount;
    return { firstPosition, momentPosition, hasNewNodes, hasNewServices, hasChangedNodes };
  }

  /** @param {NodeFact} fact */
  #putNode(fact) {
    const existing = this.nodesById.get(fact.id);
    if (existing) {
      Object.assign(existing, fact);
    } else {
      const added = { ...fact };
      this.nodes.push(added);
      this.nodesById.set(fact.id, added);
    }
  }

  /** @param {messages.PageService} service */
  #putService(service) {
    const index = this.services.get(service.name)?.index ?? this.services.size;
    this.services.set(service.name, { cpus: 0, memory: 0, ...service, index, searchText: toSearchText(service) });
  }

  /**
   * Return the facts that make moments: those about nodes, updates and the control plane, new places, and the beginning
   * and end of a trouble. A live scene adds none for a crash loop, which has no end.
   * @param {messages.StrategyPanel} panel
   * @param {number} armIndex
   * @returns {{at: number, arrivesIn?: number | undefined}[]}
   */
  #findTurns({ nodes = [], services = [], controls = [], changes = [], troubles = [] }, armIndex) {
    const arm = required(this.arms[armIndex]);
    /** @type {Map<string, boolean>} */
    const troubled = new Map();
    const turns = troubles.filter(({ service, say }) => {
      const before = troubled.get(service) ?? Boolean(arm.troubles.get(service)?.at(-1)?.say);
      troubled.set(service, Boolean(say));
      return before !== Boolean(say);
    });
    const others = [...nodes, ...services.filter((service) => service.update), ...controls, ...turns];
    const moves = changes.filter(({ stays, restarts, state }) =>
      this.isLive ? !stays && !restarts : !stays || restarts || state === "failed" || state === "stopping",
    );
    return [
      ...others.map(({ at = 0 }) => ({ at })),
      ...moves.map(({ at, to, stays, restarts }) => ({
        at,
        arrivesIn: to && !stays && !restarts ? armIndex : undefined,
      })),
    ];
  }

  /**
   * Add the facts of a panel to its arm, and yield both times of each.
   * @param {messages.StrategyPanel} panel
   * @param {number} armIndex
   * @returns {Generator<{at: number, position: number, duration?: number}>} `duration` is that of a task's motion.
   */
  *#addFacts({ nodes = [], services = [], controls = [], changes = [], troubles = [] }, armIndex) {
    const arm = required(this.arms[armIndex]);
    /** @type {(at: number) => {at: number, position: number}} What holds at the start of an arm is no event. */
    const locate = (at) => ({
      at,
      position: at > Math.max(this.time.first.at, arm.since) ? this.time.toPosition(at) : BEFORE_START,
    });
    for (const node of nodes) {
      const defaults = { group: "", cpus: 0, memory: 0, labels: {}, state: "ready" };
      const fact = { ...defaults, ...node, ...locate(node.at ?? 0), searchText: toSearchText(node) };
      this.#putNode(fact);
      arm.addNode(fact);
      yield fact;
    }
    for (const service of services) {
      const times = locate(service.at ?? 0);
      this.#putService(service);
      arm.addService({ ...service, searchText: toSearchText(service) }, times.position);
      yield times;
    }
    for (const control of controls) {
      const times = locate(control.at);
      arm.addControl(control, times.position);
      yield times;
    }
    for (const change of [...changes, ...troubles].sort((a, b) => a.at - b.at)) {
      const position = this.time.toPosition(change.at);
      if ("slot" in change) {
        yield { at: change.at, position, duration: this.#addSlotChange(armIndex, change, position) };
      } else {
        arm.addTrouble(change, position);
        yield { at: change.at, position };
      }
    }
  }

  /**
   * Add a change to its arm, and return the seconds of playback until all squares are at rest after it.
   * The squares of one moment set out one after the other.
   * @param {number} armIndex
   * @param {messages.SlotChange} change
   * @param {number} position
   */
  #addSlotChange(armIndex, change, position) {
    const arm = required(this.arms[armIndex]);
    const { slot, to, stays, restarts } = change;
    const moment = this.time.momentAt(change.at);
    // A live scene has no moments for a crash loop.
    if (to && restarts && !this.isLive) getOrCreate(arm.arrivals, moment, () => []).push({ slot, position, restarts });
    if (stays) {
      arm.addCondition(change, position);
      return DROP_SECONDS;
    }
    if (!to || restarts) {
      arm.addStop(change, position);
      return FLIGHT_SECONDS;
    }
    const rank = moment.departures.get(armIndex) ?? 0;
    moment.departures.set(armIndex, rank + 1);
    const stop = arm.addStop(change, position, Math.max(0, moment.position + stagger(rank) - position));
    getOrCreate(arm.arrivals, moment, () => []).push(stop);
    return stop.delay + FLIGHT_SECONDS;
  }
}
