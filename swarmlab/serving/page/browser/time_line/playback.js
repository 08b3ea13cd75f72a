// Moves the position of a view: with the frames of the browser, by a jump, or behind the news of a live cluster.

import { prefersReducedMotion } from "page/basics/elements.js";
import { clamp } from "page/basics/numbers.js";
import { POSITION_TOLERANCE } from "page/scene/time_scale.js";

/** @import { SceneGrowth } from "page/scene/scene.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */

/** A view that follows a live cluster is at most this many seconds of playback behind. */
const MAX_LAG_SECONDS = 4;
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

  /**
   * Pause at a position, with each task in its place.
   * @param {number} position
   */
  goTo(position) {
    this.#pauseAt(position);
    this.#onMove();
  }

  /**
   * Follow the slider. Tasks are shown on their way until `settle` is called.
   * @param {number} position
   */
  dragTo(position) {
    this.#pauseAt(position);
    this.#view.isSettled = false;
    this.#onMove();
  }

  /** Draw each task that has set out in its place. */
  settle() {
    this.#view.isSettled = true;
    this.#onMove();
  }

  /**
   * Pause after the last change at which the clock still shows the time of an event.
   * @param {number} position That of the event.
   */
  goToEvent(position) {
    const { time, steps, began } = this.#view.scene;
    const nextTick = Math.floor(began + time.toSecond(position)) + 1 - began;
    this.goTo(Math.max(position, time.toPosition(steps.findLastBefore(nextTick))));
  }

  /**
   * Pause at the next or previous state that lasted, or else at that end of the scene.
   * @param {1 | -1} direction
   */
  step(direction) {
    const { position, scene } = this.#view;
    const positions = scene.steps.list().map((at) => scene.time.toPosition(at));
    const next = positions.find((each) => each > position + POSITION_TOLERANCE) ?? scene.length;
    const previous = positions.findLast((each) => each < position - POSITION_TOLERANCE) ?? 0;
    this.goTo(direction > 0 ? next : previous);
  }

  toggle() {
    const wasRunning = this.isRunning;
    this.#view.isFollowing = false;
    this.#setPlaying(!wasRunning);
    this.#onMove();
  }

  /**
   * Play the news of a live scene, if the view follows it.
   * @param {SceneGrowth} growth
   */
  followNews({ firstPosition, momentPosition }) {
    const view = this.#view;
    const { length } = view.scene;
    if (!view.isFollowing) return;
    if (!this.#isPlaying) {
      // The flights of the last moment may have ended after the position at which the new one begins.
      view.position = Math.min(momentPosition, clamp(firstPosition, view.position, length));
    }
    const isStill = prefersReducedMotion() || document.hidden;
    view.position = isStill ? length : clamp(view.position, length - MAX_LAG_SECONDS, length);
    if (!this.#isPlaying) this.#setPlaying(view.position < length);
  }

  /** @param {number} position */
  #pauseAt(position) {
    const view = this.#view;
    view.position = clamp(position, 0, view.scene.length);
    view.isFollowing = view.scene.isLive && view.position >= view.scene.length - POSITION_STEP;
    this.#setPlaying(false);
  }

  /** @param {boolean} isPlaying */
  #setPlaying(isPlaying) {
    const view = this.#view;
    this.#isPlaying = isPlaying;
    cancelAnimationFrame(this.#frameRequest);
    view.isSettled = !isPlaying;
    if (!isPlaying) return;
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
      this.#setPlaying(false);
      view.isFollowing = view.scene.isLive;
    }
    this.#onMove();
  }
}
