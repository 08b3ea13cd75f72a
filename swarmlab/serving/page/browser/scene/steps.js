// The seconds at which a step through the history stops: one for each state that lasted.
// Both directions use the same list, so they visit the same states.

import { bisect } from "page/basics/lookup.js";

/** @import { SlotChange } from "page/scene/messages.js" */

/** A state has lasted if nothing changed for longer than this. Its step is that far into it, after the flights. */
const MIN_STATE_SECONDS = 1;
/** The times of a scene are whole milliseconds. */
const ROUNDING_SECONDS = 0.0005;
/** In a cluster that changes all the time, a step ends after this long. */
const MAX_STEP_SECONDS = 30;
/** A task that restarts twice within this time is in a crash loop, until it has not restarted for as long. */
const LOOP_SECONDS = 60;

export class StepFinder {
  /** @type {number[]} The seconds of all changes, sorted. */
  #seconds = [];
  /** @type {Map<string, {at: number, isRepeated: boolean}>} The last restart of each slot of each arm. */
  #restarts = new Map();
  #isLive;

  /** @param {boolean} isLive */
  constructor(isLive) {
    this.#isLive = isLive;
  }

  /**
   * @param {{at: number}[]} turns The facts that make moments.
   * @param {SlotChange[][]} changes Those of each arm. A live scene has no steps for a crash loop, which has no end.
   */
  add(turns, changes) {
    const counted = changes.flatMap((ofArm, armIndex) =>
      this.#isLive ? ofArm.filter((change) => !this.#trackCrashLoop(change, armIndex)) : ofArm,
    );
    for (const at of new Float64Array(new Set([...turns, ...counted].map((fact) => fact.at))).sort()) {
      this.#seconds.splice(bisect(this.#seconds, (other) => other <= at) + 1, 0, at);
    }
  }

  /** Return the seconds of the steps. The last state of a live scene is the present, and not among them. */
  list() {
    const steps = [];
    let begun;
    for (const [index, at] of this.#seconds.entries()) {
      const next = this.#seconds[index + 1] ?? Infinity;
      begun ??= at;
      const hasLasted = next - at > MIN_STATE_SECONDS + ROUNDING_SECONDS;
      if (!hasLasted && next - begun <= MAX_STEP_SECONDS) continue;
      steps.push(hasLasted ? at + MIN_STATE_SECONDS : at);
      begun = undefined;
    }
    return this.#isLive ? steps.slice(0, -1) : steps;
  }

  /**
   * Return the second of the last change before a limit; minus infinity if there is none.
   * @param {number} limit
   */
  findLastBefore(limit) {
    return this.#seconds[bisect(this.#seconds, (at) => at < limit)] ?? -Infinity;
  }

  /**
   * Note a restart, and return whether the change is part of a crash loop.
   * @param {SlotChange} change
   * @param {number} armIndex
   */
  #trackCrashLoop({ at, slot, stays, restarts }, armIndex) {
    const key = `${armIndex} ${slot}`;
    const last = this.#restarts.get(key);
    const isSoon = last !== undefined && at - last.at <= LOOP_SECONDS;
    if (restarts) this.#restarts.set(key, { at, isRepeated: isSoon });
    return isSoon && Boolean(restarts || (stays && last.isRepeated));
  }
}
