// The history of one strategy in a scene: where each task was, in which state, and which services were in trouble.
//
// The track of a slot lists all its stops, each with the position at which the task set out for it. The picture
// follows from the tracks and one position alone, so time can be dragged in both directions.

import { getOrCreate, required } from "page/basics/lookup.js";
import { DROP_SECONDS, FLIGHT_SECONDS, RISE_SECONDS } from "page/scene/time_scale.js";

/** @import { ServiceTrouble, SlotChange, SlotState } from "page/scene/messages.js" */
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
 * @property {number} duration Seconds of playback until the task has arrived.
 * @property {string | null} from The last node that the slot had before.
 * @property {string} why
 * @property {boolean} moved Whether the rebalancer moved the task.
 * @property {boolean} gone Whether the slot no longer exists.
 * @property {boolean} isFirst Whether the slot has had no node yet.
 * @property {boolean} travels Whether the task comes from a node, and not by a restart after a failure.
 * @property {boolean} isDrop Whether the task only drops into a gap of its pile.
 */
/** @typedef {Spot & Journey} Stop */
/** @typedef {{position: number, state: SlotState, keepsFailing: boolean}} Condition */
/** @typedef {Required<Omit<ServiceTrouble, "removed">> & {position: number, firstPosition: number}} Trouble */
/** @typedef {{position: number, at: number, mark: string, say: string, state?: string}} SceneEvent */

/** The position of everything that was there before the scene began. */
const BEFORE_START = -9;

/** @param {string} slot */
export const serviceOf = (slot) => slot.slice(0, slot.lastIndexOf("."));

export class Arm {
  /** @type {Map<string, Stop[]>} By slot. */
  tracks = new Map();
  /** @type {Map<string, Condition[]>} By slot. A slot that always ran has none. */
  conditions = new Map();
  /** @type {{position: number, slot: string, stop?: Stop}[]} All stops and conditions, sorted by position. */
  changes = [];
  /** @type {Map<Moment, Stop[]>} The tasks that got a node. */
  arrivals = new Map();
  /** @type {(Spot & {position: number, slot: string})[]} The spots that tasks left in order to wait. */
  vacated = [];
  /** @type {{position: number, at: number}[]} When a slot got its first node or was removed. */
  resizes = [];
  /** @type {{position: number, say: string}[]} What the strategy made of each event of a node. */
  verdicts = [];
  /** @type {Map<string, Trouble[]>} By service. */
  troubles = new Map();
  /** @type {SceneEvent[]} The beginning and end of each trouble. */
  troubleEvents = [];
  /** The number of slots at the end. */
  size = 0;
  /** The most tasks that a node has ever had. */
  highestPile = 1;
  /** @type {string[]} */
  #changedSlots = [];
  /** @type {string[]} */
  #changedServices = [];
  /** @type {Map<string | null, string[]> | null} The slots on each node at the end. A map draws no piles. */
  #piles;

  /**
   * @param {{strategy: string, rule: string, since: number}} panel
   * @param {boolean} hasPiles
   */
  constructor({ strategy, rule, since }, hasPiles) {
    this.strategy = strategy;
    this.rule = rule;
    this.since = since;
    this.#piles = hasPiles ? new Map() : null;
  }

  /** Return the slots and services that have had news since the last call. */
  popChanged() {
    return { slots: this.#changedSlots.splice(0), services: this.#changedServices.splice(0) };
  }

  /** @param {string} service */
  markServiceChanged(service) {
    this.#changedServices.push(service);
  }

  /** @param {{slot: string, to: string, state: SlotState}} place */
  addInitialTask({ slot, to, state }) {
    this.addStop({ slot, to, at: 0 }, BEFORE_START);
    if (state) this.conditions.set(slot, [{ position: BEFORE_START, state, keepsFailing: false }]);
  }

  /**
   * @param {SlotChange} change
   * @param {number} position
   */
  addStop({ slot, at, to, why = "", moved = false, gone = false, restarts = false }, position) {
    const node = to ?? null;
    const track = getOrCreate(this.tracks, slot, () => []);
    const previous = track.at(-1);
    const existed = previous !== undefined && !previous.gone;
    if (existed) this.#leavePile(previous, position, !node && !gone);
    const pile = gone || !this.#piles ? [] : getOrCreate(this.#piles, node, () => []);
    // A slot that was gone and is used again comes from nowhere.
    const from = track.findLast((stop) => stop.node || stop.gone)?.node ?? null;
    const isFirst = !from || !existed;
    const travelSeconds = node ? FLIGHT_SECONDS : RISE_SECONDS;
    /** @type {Stop} */
    const stop = {
      slot,
      at,
      position,
      duration: position < 0 || gone ? 0 : travelSeconds,
      node,
      place: pile.length,
      from,
      why,
      moved,
      gone,
      isFirst,
      travels: node !== null && !isFirst && !restarts,
      isDrop: false,
    };
    pile.push(slot);
    track.push(stop);
    this.size += Number(!gone) - Number(existed);
    if (node) this.highestPile = Math.max(this.highestPile, pile.length);
    this.#changedSlots.push(slot);
    if (position >= 0) {
      if ((isFirst && node) || gone) this.resizes.push({ position, at });
      this.#insertChange({ position, slot, stop });
    }
    return stop;
  }

  /**
   * @param {string} slot
   * @param {number} position
   * @param {Partial<Condition>} news
   */
  addCondition(slot, position, news) {
    this.#changedSlots.push(slot);
    if (!this.conditions.has(slot) && !news.state && !news.keepsFailing) return;
    const conditions = getOrCreate(this.conditions, slot, () => []);
    conditions.push({ state: "", keepsFailing: false, ...conditions.at(-1), ...news, position });
    this.#insertChange({ position, slot });
  }

  /**
   * @param {ServiceTrouble} trouble
   * @param {number} position
   */
  addTrouble({ at, service, say = "", severe = false, slots = [], failures = 0, removed = false }, position) {
    const troubles = getOrCreate(this.troubles, service, () => []);
    const previous = troubles.at(-1);
    const firstPosition = previous?.say ? previous.firstPosition : position;
    troubles.push({ position, at, service, say, severe, slots, failures, firstPosition });
    if (Boolean(previous?.say) !== Boolean(say)) {
      let verb = slots.length ? "fails" : "degraded";
      if (removed) verb = "was removed";
      else if (!say) verb = "recovers";
      const ending = `${service} ${removed ? "was removed" : "is no longer degraded"}.`;
      this.troubleEvents.push({ position, at, mark: `${service} ${verb}`, say: say || ending });
    }
    const failedBefore = previous?.slots ?? [];
    for (const slot of failedBefore) {
      if (!slots.includes(slot)) this.addCondition(slot, position, { keepsFailing: false });
    }
    for (const slot of slots) {
      if (!failedBefore.includes(slot)) this.addCondition(slot, position, { keepsFailing: true });
    }
  }

  /**
   * Take a task from its pile, and let those above it drop into the gap.
   * @param {Stop} stop
   * @param {number} position
   * @param {boolean} willWait
   */
  #leavePile({ slot, node }, position, willWait) {
    const pile = this.#piles?.get(node);
    if (!pile) return;
    pile.splice(pile.indexOf(slot), 1);
    if (willWait && node) this.vacated.push({ position, slot, node, place: pile.length });
    pile.forEach((other, place) => {
      const track = required(this.tracks.get(other));
      const stop = required(track.at(-1));
      if (stop.place === place) return;
      const dropPosition = Math.max(stop.position, position + DROP_SECONDS);
      track.push({ ...stop, position: dropPosition, duration: DROP_SECONDS, place, isDrop: true });
    });
  }

  /** @param {Arm["changes"][number]} change */
  #insertChange(change) {
    const before = this.changes.findLastIndex((other) => other.position <= change.position);
    this.changes.splice(before + 1, 0, change);
  }
}
