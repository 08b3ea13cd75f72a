// The history of one strategy in a scene: its nodes, its services and their troubles, and where each task was.
//
// The track of a slot lists all its stops, each with the position at which the task set out for it. The picture
// follows from the tracks and one position alone, so time can be dragged in both directions.

import { bisect, getOrCreate, required } from "page/basics/lookup.js";
import { describeControlChange, describeTurn, describeUpdate, kindOfChange } from "page/scene/events.js";
import { DROP_SECONDS, FLIGHT_SECONDS, RISE_SECONDS } from "page/scene/time_scale.js";

/** @import { ControlStatus, PageNode, PageService, ServiceTrouble } from "page/scene/messages.js" */
/** @import { OtherTask, SlotChange, SlotState } from "page/scene/messages.js" */
/** @import { Moment } from "page/scene/time_scale.js" */

/**
 * @typedef {object} Spot
 * @property {string | null} node Null: among the tasks that wait.
 * @property {number} place The index in the pile of that node, from the bottom.
 */
/**
 * @typedef {object} Journey
 * @property {string} slot
 * @property {number} at
 * @property {number} position
 * @property {number} causePosition That of the change that it follows from. A drop begins a little after that.
 * @property {number} delay Seconds of playback until its square sets out. It counts at the stop before that.
 * @property {number} duration Seconds of playback from then until the square has arrived.
 * @property {string | null} from The last node that the slot had before.
 * @property {Condition[]} conditions Those after the first, while the task stays at this stop.
 * @property {boolean} moved Whether the rebalancer moved the task.
 * @property {boolean} gone Whether the slot no longer exists.
 * @property {boolean} isFirst Whether the slot has had no node yet.
 * @property {boolean} travels Whether the task comes from a node, and not by a restart after a failure.
 * @property {boolean} isDrop Whether the task only drops into a gap of its pile.
 */
/**
 * @typedef {object} Condition
 * @property {number} at
 * @property {number} position
 * @property {SlotState} state
 * @property {string} why
 * @property {number | null} foundAt The second of a reason that is not kept up to date.
 * @property {number} cpus
 * @property {number} memory
 * @property {string} held Why the task has a node, but may not start yet.
 * @property {OtherTask[]} others
 */
/** @typedef {Spot & Journey & Condition} Stop */
/** @typedef {Partial<Stop> & {slot: string, position: number, restarts?: boolean}} Arrival */
/**
 * @typedef {Required<Omit<ServiceTrouble, "removed" | "wanted">> & {wanted: number | undefined, position: number,
 *   firstPosition: number}} Trouble
 */
/** @typedef {{position: number, at: number, mark: string, say: string, state?: string}} SceneEvent */
/** @typedef {Required<PageNode> & {position: number, searchText: string}} NodeFact */
/** @typedef {PageService & {cpus: number, memory: number, position: number, searchText: string}} ServiceFact */
/**
 * @typedef {object} NodeEvent Nodes that change alike within one second.
 * @property {number} position
 * @property {number} at
 * @property {string} kind As `kindOfChange` returns it.
 * @property {string} state
 * @property {NodeFact[]} facts
 */

/** The position of everything that was there before the scene began. */
export const BEFORE_START = -9;
/** With more drops of tasks in their piles, a recorded scene is too large for crates. */
const MAX_DROPS = 200_000;

/** @param {string} slot */
export const serviceOf = (slot) => slot.slice(0, slot.lastIndexOf("."));

/** @type {(change: SlotChange, position: number) => Condition} */
const toCondition = (change, position) => {
  const { at, state = "", why = "", is_dated = false, cpus = 0, memory = 0, held = "", others = [] } = change;
  return { at, position, state, why, foundAt: is_dated ? (change.found_at ?? at) : null, cpus, memory, held, others };
};

/**
 * Return the nodes of the tasks that are to take over a slot.
 * @param {OtherTask[]} others
 */
export const listNextNodes = (others) => others.filter((other) => other.is_next).map((other) => other.node);

export class Arm {
  /** @type {Map<string, Stop[]>} By slot. */
  tracks = new Map();
  /** @type {Map<string, NodeFact[]>} By id. */
  nodes = new Map();
  /** @type {Map<string, ServiceFact[]>} By name. */
  services = new Map();
  /** @type {(Required<ControlStatus> & {position: number})[]} */
  controls;
  /** @type {number[]} The positions of all facts about nodes, services, troubles and the control plane, sorted. */
  factPositions = [];
  /** @type {NodeEvent[]} */
  nodeEvents = [];
  /** @type {Map<string, Stop[]>} By node: the stops for which tasks left it. */
  departures = new Map();
  /** @type {{position: number, slot: string, stop?: Stop}[]} All stops and conditions, sorted by position. */
  changes = [];
  /** @type {Map<Moment, Arrival[]>} The tasks that got a node, or restarted after a failure. */
  arrivals = new Map();
  /** @type {Map<string, (Spot & {position: number, slot: string})[]>} By node: the spots that tasks have left. */
  vacated = new Map();
  /** @type {{position: number, at: number}[]} When a slot got its first node or was removed. */
  resizes = [];
  /** @type {Map<string, Trouble[]>} By service. */
  troubles = new Map();
  /** @type {SceneEvent[]} Those of services and the control plane. */
  events = [];
  /** The number of slots at the end. */
  size = 0;
  /** The most slots at a time. */
  largestSize = 0;
  /** The longest delay of a stop. */
  longestDelay = 0;
  /** The most tasks that a node has ever had. */
  highestPile = 1;
  /** @type {string[]} */
  #changedSlots = [];
  #drops = 0;
  /** @type {Map<string, string[]>} By slot: `listNextNodes` at the end, unless it is empty. */
  #nextNodes = new Map();
  #mostDrops;
  /** @type {Map<string | null, string[]> | null} The slots on each node at the end. A map draws no piles. */
  #piles;

  /**
   * @param {{strategy: string, rule: string, since: number, until: number | null}} panel
   * @param {boolean} hasPiles
   * @param {boolean} isLive
   */
  constructor({ strategy, rule, since, until }, hasPiles, isLive) {
    /** The name of the arm. A census has the strategy at its position. */
    this.strategy = strategy;
    this.since = since;
    this.until = until ?? Infinity;
    this.controls = [{ at: 0, position: BEFORE_START, strategy, rule, outage: "" }];
    this.#piles = hasPiles ? new Map() : null;
    this.#mostDrops = isLive ? Infinity : MAX_DROPS;
  }

  get hasPiles() {
    return this.#piles !== null;
  }

  /** Return the slots that have had news since the last call. */
  popChanged() {
    return this.#changedSlots.splice(0);
  }

  /**
   * Return the ids of the nodes in a group at a position.
   * @param {string} group
   * @param {number} position
   */
  listMembers(group, position) {
    return [...this.nodes.values()].flatMap((facts) => {
      const fact = facts[bisect(facts, (each) => each.position <= position)];
      return fact?.group === group && !["absent", "gone"].includes(fact.state) ? fact.id : [];
    });
  }

  /** @param {NodeFact} fact */
  addNode(fact) {
    const { id, at, position, state } = fact;
    const facts = getOrCreate(this.nodes, id, () => []);
    const before = facts.at(-1)?.state ?? "absent";
    facts.push(fact);
    if (position < 0) return;
    this.#addFactPosition(position);
    if (state === before) return;
    const kind = kindOfChange(before, state);
    const last = this.nodeEvents.at(-1);
    if (last?.kind === kind && last.state === state && at - last.at <= 1) last.facts.push(fact);
    else this.nodeEvents.push({ position, at, kind, state, facts: [fact] });
  }

  /**
   * @param {PageService & {searchText: string}} service
   * @param {number} position
   */
  addService(service, position) {
    const facts = getOrCreate(this.services, service.name, () => []);
    const texts = position >= 0 && service.update !== facts.at(-1)?.update && describeUpdate(service);
    if (texts) this.events.push({ position, at: service.at ?? 0, ...texts });
    facts.push({ cpus: 0, memory: 0, ...service, position });
    if (position >= 0) this.#addFactPosition(position);
  }

  /**
   * @param {ControlStatus} status
   * @param {number} position
   */
  addControl({ at, strategy, rule = "", outage = "" }, position) {
    const first = required(this.controls[0]);
    const control = { at, position, strategy: strategy ?? first.strategy, rule: strategy ? rule : first.rule, outage };
    if (position >= 0)
      this.events.push({ position, at, ...describeControlChange(required(this.controls.at(-1)), control) });
    this.controls.push(control);
    this.#addFactPosition(position);
  }

  /**
   * @param {SlotChange} change
   * @param {number} position
   */
  addStop(change, position, delay = 0) {
    const { slot, at, to, moved = false, gone = false, restarts = false } = change;
    const node = to ?? null;
    const track = getOrCreate(this.tracks, slot, () => []);
    const previous = track.at(-1);
    const existed = previous !== undefined && !previous.gone;
    if (existed) this.#leavePile(previous, position);
    const pile = gone || !this.#piles ? [] : getOrCreate(this.#piles, node, () => []);
    // A slot that was gone and is used again comes from nowhere.
    const from = track.findLast((stop) => stop.node || stop.gone)?.node ?? null;
    const isFirst = !from || !existed;
    const travelSeconds = node ? FLIGHT_SECONDS : RISE_SECONDS;
    /** @type {Stop} */
    const stop = {
      slot,
      ...toCondition(change, position),
      conditions: [],
      causePosition: position,
      delay,
      duration: position < 0 || gone ? 0 : travelSeconds,
      node,
      place: pile.length,
      from,
      moved,
      gone,
      isFirst,
      travels: node !== null && !isFirst && !restarts,
      isDrop: false,
    };
    pile.push(slot);
    track.push(stop);
    this.size += Number(!gone) - Number(existed);
    this.longestDelay = Math.max(this.longestDelay, delay);
    this.largestSize = Math.max(this.largestSize, this.size);
    if (existed && previous.node) getOrCreate(this.departures, previous.node, () => []).push(stop);
    this.#makeRoom(change);
    this.#changedSlots.push(slot);
    if (position >= 0) {
      if ((isFirst && node) || gone) this.resizes.push({ position, at });
      this.#insertChange({ position, slot, stop });
    }
    return stop;
  }

  /**
   * Add a change of a task that keeps its place.
   * @param {SlotChange} change
   * @param {number} position
   */
  addCondition(change, position) {
    const { slot } = change;
    required(this.tracks.get(slot)?.at(-1)).conditions.push(toCondition(change, position));
    this.#makeRoom(change);
    this.#changedSlots.push(slot);
    this.#insertChange({ position, slot });
  }

  /**
   * @param {ServiceTrouble} news
   * @param {number} position
   */
  addTrouble(news, position) {
    const { at, service, wanted, severe = false, slots = [], failures = 0, removed = false } = news;
    // Scenes of earlier releases have a finished rollback as a trouble. It is a state of the service's update.
    const say = news.say?.startsWith("update rolled back") ? "" : (news.say ?? "");
    const troubles = getOrCreate(this.troubles, service, () => []);
    const previous = troubles.at(-1);
    const firstPosition = previous?.say ? previous.firstPosition : position;
    const trouble = { position, at, service, say, wanted, severe, slots, failures, firstPosition };
    troubles.push(trouble);
    this.#addFactPosition(position);
    if (Boolean(previous?.say) !== Boolean(say)) this.events.push({ position, at, ...describeTurn(trouble, removed) });
  }

  /**
   * Raise `highestPile` for the tasks of a slot. Its next task lies on top of a pile.
   * @param {SlotChange} change
   */
  #makeRoom({ slot, to, others = [] }) {
    if (!this.#piles) return;
    const nodes = listNextNodes(others);
    if (nodes.length) this.#nextNodes.set(slot, nodes);
    else this.#nextNodes.delete(slot);
    const allNodes = [...this.#nextNodes.values()].flat();
    for (const node of to ? [to, ...nodes] : nodes) {
      const onTop = allNodes.filter((other) => other === node).length;
      this.highestPile = Math.max(this.highestPile, (this.#piles.get(node)?.length ?? 0) + onTop);
    }
  }

  /** @param {number} position */
  #addFactPosition(position) {
    this.factPositions.splice(bisect(this.factPositions, (other) => other <= position) + 1, 0, position);
  }

  /**
   * Take a task from its pile, and let those above it drop into the gap.
   * @param {Stop} stop
   * @param {number} position
   */
  #leavePile({ slot, node }, position) {
    const pile = this.#piles?.get(node);
    if (!pile) return;
    pile.splice(pile.indexOf(slot), 1);
    if (node) getOrCreate(this.vacated, node, () => []).push({ position, slot, node, place: pile.length });
    pile.forEach((other, place) => {
      const track = required(this.tracks.get(other));
      const stop = required(track.at(-1));
      if (stop.place === place) return;
      const dropPosition = Math.max(stop.position + stop.delay, position + DROP_SECONDS);
      const times = { position: dropPosition, causePosition: position, delay: 0, duration: DROP_SECONDS };
      track.push({ ...stop, ...times, place, isDrop: true });
      this.#drops++;
    });
    if (this.#drops > this.#mostDrops) this.#piles = null;
  }

  /** @param {Arm["changes"][number]} change */
  #insertChange(change) {
    const before = bisect(this.changes, (other) => other.position <= change.position);
    this.changes.splice(before + 1, 0, change);
  }
}
