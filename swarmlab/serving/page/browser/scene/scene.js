// A scene as the page plays it: nodes, services, events of nodes, and an arm for each strategy.
// A live scene grows with the news of its server.

import { getOrCreate, required } from "page/basics/lookup.js";
import { Arm } from "page/scene/arm.js";
import { DROP_SECONDS, stagger, TimeScale } from "page/scene/time_scale.js";
import { unpackScene } from "page/scene/unpack.js";

/** @import { SceneEvent } from "page/scene/arm.js" */
/** @import * as messages from "page/scene/messages.js" */

/** @typedef {Required<messages.PageNode> & {searchText: string}} SceneNode */
/** @typedef {messages.PageService & {cpus: number, memory: number, index: number, searchText: string}} SceneService */
/** @typedef {SceneEvent & {nodes: string[], state: string}} NodeEvent */
/**
 * @typedef {object} SceneGrowth What news have added to a scene.
 * @property {number} firstPosition That of their earliest change; infinite if there is none.
 * @property {boolean} hasNewNodes
 * @property {boolean} hasChangedNodes
 */

/** With more nodes, tasks at a time, or slots over all time, the picture is a map. */
const MOST_CRATES = 150;
const MOST_TASKS = 1500;
const MOST_TRACKS = 4000;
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
 * @param {{name: string, image?: string, stack?: string, group?: string, labels?: Record<string, string>}} object
 */
function toSearchText({ name, image = "", stack = "", group = "", labels = {} }) {
  const pairs = Object.entries(labels).map((pair) => pair.join("="));
  return [name, image, stack, group, ...pairs].join(" ").toLowerCase();
}

export class Scene {
  /** @type {SceneNode[]} */
  nodes = [];
  /** @type {Map<string, SceneNode>} */
  nodesById = new Map();
  /** @type {Map<string, SceneService>} By name. */
  services = new Map();
  /** @type {NodeEvent[]} */
  nodeEvents = [];
  /** @type {Map<string, NodeEvent[]>} */
  eventsByNode = new Map();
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
    const { nodes, panels } = unpackScene(packed);
    this.isLive = isLive;
    this.isKubernetes = packed.kubernetes;
    this.isMap = needsMap || nodes.length > MOST_CRATES || panels.some((panel) => panel.start.length > MOST_TASKS);
    /** Unix time of second 0; 0 in a simulation. */
    this.began = packed.began;
    this.charts = packed.charts;
    this.waiting = packed.waiting;
    this.networks = packed.networks;
    this.time = new TimeScale(packed.start, packed.end, isLive);
    this.arms = panels.map((panel) => {
      const arm = new Arm(panel, !this.isMap);
      for (const place of panel.start) arm.addInitialTask(place);
      return arm;
    });
    this.addNews({ nodes, services: packed.services, beats: packed.beats, panels });
  }

  /** Return whether the scene has to be read again, as a map. */
  hasOutgrownCrates() {
    const hasLargeArm = this.arms.some((arm) => arm.size > MOST_TASKS || arm.tracks.size > MOST_TRACKS);
    return !this.isMap && (this.nodes.length > MOST_CRATES || hasLargeArm);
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
   * Return the events of nodes and services that have a mark on the line of time, in their order.
   * @returns {SceneEvent[]}
   */
  markedEvents() {
    const events = [...this.nodeEvents.filter((event) => event.mark), ...(this.arms[0]?.troubleEvents ?? [])];
    return events.sort((a, b) => a.at - b.at);
  }

  /**
   * @param {messages.SceneNews} news
   * @returns {SceneGrowth}
   */
  addNews({ nodes = [], services = [], beats = [], panels = [], waiting = this.waiting, networks = this.networks }) {
    const nodeCount = this.nodes.length;
    for (const node of nodes) this.#putNode(node);
    for (const service of services) this.#putService(service);
    this.waiting = waiting;
    this.networks = networks;
    this.#addMoments(beats, panels);
    let firstPosition = Infinity;
    let lastPosition = this.length;
    for (const { at, position } of this.#addChanges(beats, panels)) {
      firstPosition = Math.min(firstPosition, position);
      lastPosition = Math.max(lastPosition, position);
      this.time.extendTo(at);
    }
    this.length = this.isLive ? Math.max(this.time.restPosition, lastPosition + DROP_SECONDS) : this.time.end.position;
    this.revision++;
    return { firstPosition, hasNewNodes: this.nodes.length > nodeCount, hasChangedNodes: nodes.length > 0 };
  }

  /** @param {messages.PageNode} node */
  #putNode(node) {
    const fields = { group: "", cpus: 0, memory: 0, labels: {}, ...node, searchText: toSearchText(node) };
    const existing = this.nodesById.get(node.id);
    if (existing) {
      Object.assign(existing, fields);
    } else {
      const added = { state: "", ...fields };
      this.nodes.push(added);
      this.nodesById.set(node.id, added);
    }
  }

  /** @param {messages.PageService} service */
  #putService(service) {
    const index = this.services.get(service.name)?.index ?? this.services.size;
    this.services.set(service.name, { cpus: 0, memory: 0, ...service, index, searchText: toSearchText(service) });
    for (const arm of this.arms) arm.markServiceChanged(service.name);
  }

  /**
   * Events of nodes, new places, and the beginning and end of a trouble make moments. A crash loop adds none.
   * @param {messages.Beat[]} beats
   * @param {messages.StrategyPanel[]} panels
   */
  #addMoments(beats, panels) {
    const troubled = new Set();
    for (const [service, troubles] of this.arms[0]?.troubles ?? []) if (troubles.at(-1)?.say) troubled.add(service);
    const turns = [];
    for (const { at, service, say } of panels[0]?.troubles ?? []) {
      if (troubled.has(service) !== Boolean(say)) turns.push({ at });
      if (say) troubled.add(service);
      else troubled.delete(service);
    }
    const moves = panels.flatMap(({ changes = [] }, armIndex) =>
      changes
        .filter((change) => !change.stays && !change.restarts)
        .map(({ at, to }) => ({ at, arrivesIn: to ? armIndex : undefined })),
    );
    this.time.addMoments([...beats, ...moves, ...turns]);
  }

  /**
   * Add events of nodes, changes of slots, troubles and verdicts, and yield both times of each.
   * @param {messages.Beat[]} beats
   * @param {messages.StrategyPanel[]} panels
   */
  *#addChanges(beats, panels) {
    for (const beat of beats) yield this.#addNodeEvent(beat);
    for (const [armIndex, { changes = [], troubles = [], says = [] }] of panels.entries()) {
      const arm = required(this.arms[armIndex]);
      for (const change of [...changes, ...troubles].sort((a, b) => a.at - b.at)) {
        const { at } = change;
        if ("slot" in change) {
          yield { at, position: this.#addSlotChange(armIndex, change) };
        } else {
          const position = this.time.toPosition(at);
          arm.addTrouble(change, position);
          yield { at, position };
        }
      }
      for (const { at, say } of says) {
        const position = this.time.toPosition(at);
        arm.verdicts.push({ position, say });
        yield { at, position };
      }
    }
  }

  /** @param {messages.Beat} beat */
  #addNodeEvent({ at, say, nodes = [], state = "", mark = "", replaces }) {
    if (replaces) for (const node of required(this.nodeEvents.pop()).nodes) this.eventsByNode.get(node)?.pop();
    const event = { position: this.time.momentAt(at).position, at, say, nodes, state, mark };
    this.nodeEvents.push(event);
    for (const node of nodes) getOrCreate(this.eventsByNode, node, () => []).push(event);
    return event;
  }

  /**
   * Add a change to its arm, and return its position. The tasks of one moment set out one after the other.
   * @param {number} armIndex
   * @param {messages.SlotChange} change
   */
  #addSlotChange(armIndex, change) {
    const { at, slot, to, stays, restarts, state = "", why = "" } = change;
    const arm = required(this.arms[armIndex]);
    const track = arm.tracks.get(slot) ?? [];
    const moment = this.time.momentAt(at);
    const rank = moment.departures.get(armIndex) ?? 0;
    const earliest = stays || restarts ? this.time.toPosition(at) : moment.position + (to ? stagger(rank) : 0);
    const position = Math.max(earliest, track.findLast((stop) => !stop.isDrop)?.position ?? 0);
    if (!stays) {
      const stop = arm.addStop(change, position);
      if (to && !restarts) {
        moment.departures.set(armIndex, rank + 1);
        getOrCreate(arm.arrivals, moment, () => []).push(stop);
      }
    } else if (!to) {
      required(track.at(-1)).why = why;
    }
    arm.addCondition(slot, position, { state });
    return position;
  }
}
