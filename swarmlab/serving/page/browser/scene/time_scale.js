// Converts between the two times of a scene.
//
// `at` is a second in the cluster. A `position` is a second of playback, in which quiet times are shortened so that
// every event can be seen. Events within one second form a moment. Positions follow from the events alone, not from
// when the page received them, so all pages of a cluster show the same history.
//
// A fact takes effect at the position of its second, so each position shows the cluster at the time on the clock. The
// first second of a moment passes slowly, while its tasks fly.

import { bisect, required } from "page/basics/lookup.js";
import { clamp } from "page/basics/numbers.js";

/** Seconds of playback in which a task flies to a node, rises to those that wait, and drops into a gap. */
export const FLIGHT_SECONDS = 0.9;
export const RISE_SECONDS = 0.6;
export const DROP_SECONDS = 0.3;
/** Positions that differ by less are equal. */
export const POSITION_TOLERANCE = 1e-6;
/** A recorded scene goes on for this long after its last moment. */
const TAIL_SECONDS = 3;
/** The next moment begins at least this long after the last task has set out, and later still in a live scene. */
const GAP_SECONDS = 0.3;
const LIVE_GAP_SECONDS = 0.6;

/**
 * @typedef {object} Moment
 * @property {number} at
 * @property {number} position
 * @property {Map<number, number>} arrivals For the index of each arm, how many tasks get a node.
 * @property {Map<number, number>} departures How many of these have been given their delay.
 */

/**
 * Return the seconds between the first task of a moment setting out and a later one.
 * @param {number} rank
 */
export const stagger = (rank) => 0.36 * Math.log1p(rank);

/** @param {Moment} moment */
const durationOf = (moment) => stagger(Math.max(1, ...moment.arrivals.values()) - 1) + GAP_SECONDS;

/**
 * Return the seconds of playback that the first second of a moment takes in a recorded scene.
 * @param {Moment} moment
 */
const paceOf = (moment) => Math.max(1, durationOf(moment) - GAP_SECONDS + FLIGHT_SECONDS);

/** @param {number} seconds A quiet time in the cluster. */
const compress = (seconds) => (seconds < 1 ? seconds : 1 + 0.1 * Math.log2(seconds));

/** @param {number} seconds A quiet time in playback. */
const expand = (seconds) => (seconds < 1 ? seconds : 2 ** ((seconds - 1) / 0.1));

/** @type {(at: number, position: number) => Moment} */
const createMoment = (at, position) => ({ at, position, arrivals: new Map(), departures: new Map() });

export class TimeScale {
  #isLive;

  /**
   * @param {number} start The first second of the scene.
   * @param {number} end Its last second.
   * @param {boolean} isLive
   */
  constructor(start, end, isLive) {
    this.#isLive = isLive;
    this.first = createMoment(start, 0);
    this.last = this.first;
    this.moments = [this.first];
    this.end = { at: end, position: 0 };
  }

  /** The position at which the last task has landed. */
  get restPosition() {
    return this.last.position + durationOf(this.last) - GAP_SECONDS + FLIGHT_SECONDS;
  }

  /**
   * Add a moment for each event that comes more than a second after the last moment.
   * @param {{at: number, arrivesIn?: number | undefined}[]} events `arrivesIn` is the arm in which a task gets a node.
   */
  addMoments(events) {
    for (const { at, arrivesIn } of events.toSorted((a, b) => a.at - b.at)) {
      const { last } = this;
      if (at - last.at > 1) {
        const quiet = compress(at - last.at);
        const gap = this.#isLive ? Math.max(quiet, durationOf(last) + LIVE_GAP_SECONDS) : paceOf(last) + quiet - 1;
        this.last = createMoment(at, last.position + gap);
        this.moments.push(this.last);
      }
      const { arrivals } = this.momentAt(at);
      if (arrivesIn !== undefined) arrivals.set(arrivesIn, (arrivals.get(arrivesIn) ?? 0) + 1);
    }
    this.extendTo(this.last.at);
    this.end.position = this.last.position + paceOf(this.last) + TAIL_SECONDS;
  }

  /** @param {number} at */
  extendTo(at) {
    this.end.at = Math.max(this.end.at, at);
  }

  /** @param {number} at */
  momentAt(at) {
    return this.moments[bisect(this.moments, (moment) => moment.at <= at)] ?? this.first;
  }

  /**
   * After the first second of a moment, time passes evenly until the next one. In a live scene that one is unknown, so
   * it passes ever faster.
   * @param {number} at
   */
  toPosition(at) {
    const { before, after } = this.#neighbours((moment) => moment.at <= at);
    const elapsed = Math.max(0, at - before.at);
    if (this.#isLive) return before.position + compress(elapsed);
    const pace = paceOf(before);
    if (elapsed <= 1) return before.position + elapsed * pace;
    const share = after.at > at ? (elapsed - 1) / (after.at - before.at - 1) : 1;
    return before.position + pace + share * (after.position - before.position - pace);
  }

  /**
   * The result is rounded to microseconds, so that the position of second 25 does not give 24.999….
   * @param {number} position
   */
  toSecond(position) {
    return Math.round(this.#toExactSecond(position) * 1e6) / 1e6;
  }

  /** @param {number} position */
  #toExactSecond(position) {
    const { before, after } = this.#neighbours((moment) => moment.position <= position + POSITION_TOLERANCE);
    const elapsed = Math.max(0, position - before.position);
    if (this.#isLive) return Math.min(before.at + expand(elapsed), after.at);
    const pace = paceOf(before);
    if (elapsed <= pace) return Math.min(before.at + elapsed / pace, after.at);
    const share = clamp((elapsed - pace) / (after.position - before.position - pace));
    return Math.min(before.at + 1 + share * Math.max(0, after.at - before.at - 1), after.at);
  }

  /** @param {(moment: Moment) => boolean} isPast */
  #neighbours(isPast) {
    const index = Math.max(0, bisect(this.moments, isPast));
    return { before: required(this.moments[index]), after: this.moments[index + 1] ?? this.end };
  }
}
