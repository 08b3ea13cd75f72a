// Moves the position of a view: with the frames of the browser, by a jump, or behind the news of a live cluster.

import { prefersReducedMotion } from "page/basics/elements.js";
import { clamp } from "page/basics/numbers.js";
import { POSITION_TOLERANCE } from "page/scene/time_scale.js";

/** @import { SceneView } from "page/scene/scene_view.js" */

/** A view that follows a live cluster is at most this many seconds of playback behind. */
const MOST_LAG_SECONDS = 4;
/** A recorded scene with many events plays faster, so that it takes at most this long. */
const LONGEST_SECONDS = 300;
/** The step of the slider. A position that near to the end counts as the end. */
const POSITION_STEP = 0.01;

export class Playback {
  #isPlaying = false;
  #lastFrameTime = 0;
  #frameRequest = 0;
  #view;
  #onMove;

  /**
   * @param {SceneView} view
   * @param {() => void} onMove
   */
  constructor(view, onMove) {
    this.#view = view;
    this.#onMove = onMove;
  }

  /** Whether the view moves on by itself. */
  get isRunning() {
    return this.#isPlaying || this.#view.isFollowing;
  }

  /**
   * Begin with the view's scene: a live one at its end, another one from its start.
   * @param {number} [pausedAt] A position of a live scene at which to stay instead.
   */
  begin(pausedAt) {
    const view = this.#view;
    const isStill = view.scene.isLive || prefersReducedMotion();
    view.position = isStill ? Math.min(view.scene.length, pausedAt ?? Infinity) : 0;
    view.isFollowing = view.scene.isLive && pausedAt === undefined;
    this.#setPlaying(!isStill);
  }

  /** @param {number} position */
  goTo(position, isSettled = false) {
    const view = this.#view;
    this.#setPlaying(false);
    view.isSettled = isSettled;
    view.position = clamp(position, 0, view.scene.length);
    view.isFollowing = view.scene.isLive && view.position >= view.scene.length - POSITION_STEP;
    this.#onMove();
  }

  /** @param {number} position That of an event. */
  goToEvent(position) {
    this.goTo(Math.max(position, this.#endOfMoment(this.#momentIndexAt(position))), true);
  }

  /**
   * Pause at the end of the next moment or of the previous one. A moment that is under way is the next one.
   * @param {1 | -1} direction
   */
  step(direction) {
    const { position } = this.#view;
    const index = this.#momentIndexAt(position);
    const isUnderWay = position < this.#endOfMoment(index) - POSITION_STEP;
    this.goTo(this.#endOfMoment(direction > 0 && isUnderWay ? index : index + direction), true);
  }

  toggle() {
    const wasRunning = this.isRunning;
    this.#view.isFollowing = false;
    this.#setPlaying(!wasRunning);
    this.#onMove();
  }

  /**
   * Play the news of a live scene, if the view follows it.
   * @param {number} firstPosition That of their earliest change.
   */
  followNews(firstPosition) {
    const view = this.#view;
    const { length } = view.scene;
    if (!view.isFollowing) return;
    const earliest = this.#isPlaying ? 0 : Math.min(firstPosition, length);
    const isStill = prefersReducedMotion() || document.hidden;
    view.position = isStill ? length : Math.max(view.position, length - MOST_LAG_SECONDS, earliest);
    if (!this.#isPlaying && view.position < length) this.#setPlaying(true);
  }

  /** @param {number} position */
  #momentIndexAt(position) {
    return this.#view.scene.time.moments.findLastIndex((moment) => moment.position <= position + POSITION_TOLERANCE);
  }

  /**
   * Return the position at which the last change of a moment is complete, but one before the next moment begins.
   * Before the first moment it is the start of the scene, and after the last one its end.
   * @param {number} index
   */
  #endOfMoment(index) {
    const { time, arms, length } = this.#view.scene;
    const moment = time.moments[index];
    if (!moment) return index < 0 ? 0 : length;
    const next = time.moments[index + 1]?.position ?? Infinity;
    const ends = arms.map(({ changes }) => {
      const last = changes.findLast((change) => change.position < next - POSITION_TOLERANCE);
      return last ? last.position + (last.stop?.duration ?? 0) : 0;
    });
    // A moment has the events of one second. The first one is the start of the scene, and no event.
    const least = index ? time.toPosition(moment.at + 1) : 0;
    return Math.min(Math.max(least, ...ends), next - 2 * POSITION_TOLERANCE);
  }

  /** @param {boolean} isPlaying */
  #setPlaying(isPlaying) {
    const view = this.#view;
    this.#isPlaying = isPlaying;
    cancelAnimationFrame(this.#frameRequest);
    if (!isPlaying) return;
    view.isSettled = false;
    if (view.position >= view.scene.length && !view.scene.isLive) view.position = 0;
    this.#lastFrameTime = performance.now();
    this.#frameRequest = requestAnimationFrame((time) => this.#onFrame(time));
  }

  /** @param {number} time */
  #onFrame(time) {
    const view = this.#view;
    const speed = view.scene.isLive ? 1 : Math.max(1, view.scene.length / LONGEST_SECONDS);
    const seconds = Math.max(0, time - this.#lastFrameTime) / 1000;
    view.position = Math.min(view.scene.length, view.position + speed * seconds);
    this.#lastFrameTime = time;
    if (view.position < view.scene.length) {
      this.#frameRequest = requestAnimationFrame((next) => this.#onFrame(next));
    } else {
      this.#isPlaying = false;
      view.isFollowing = view.scene.isLive;
    }
    this.#onMove();
  }
}
