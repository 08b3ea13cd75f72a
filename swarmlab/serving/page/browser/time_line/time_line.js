// The line of time at the foot of the page, with its slider and buttons.

import { findElement, setText } from "page/basics/elements.js";
import { TimeAxis } from "page/time_line/axis.js";
import { createLanes } from "page/time_line/lanes.js";
import { MetricChart } from "page/time_line/metric_chart.js";

/** @import { SceneView } from "page/scene/scene_view.js" */
/** @import { Playback } from "page/time_line/playback.js" */

const ARROW_KEY_SECONDS = 0.25;

export class TimeLine {
  #lanes = findElement("#lanes", HTMLElement);
  #overlay = findElement("#over", HTMLElement);
  #cursor = findElement("#now", HTMLElement);
  #clock = findElement("#clock", HTMLElement);
  #slider = findElement("#seek", HTMLInputElement);
  #playButton = findElement("#play", HTMLElement);
  #backButton = findElement("#back", HTMLElement);
  #forwardButton = findElement("#forward", HTMLElement);
  #presentButton = findElement("#present", HTMLElement);
  #axis = new TimeAxis();
  /** @type {{element: HTMLElement, middle: number}[]} */
  #ticks = [];
  /** @type {MetricChart[]} */
  #charts = [];
  #view;
  #playback;

  /**
   * @param {SceneView} view
   * @param {Playback} playback
   */
  constructor(view, playback) {
    this.#view = view;
    this.#playback = playback;
    this.#slider.oninput = () => playback.dragTo(Number(this.#slider.value));
    this.#slider.onchange = () => playback.settle();
    // A drag that ends where it began is no change.
    this.#slider.onpointerup = () => playback.settle();
    this.#slider.onkeydown = (event) => this.#onKey(event);
    this.#playButton.onclick = () => playback.toggle();
    this.#backButton.onclick = () => playback.step(-1);
    this.#forwardButton.onclick = () => playback.step(1);
    this.#presentButton.onclick = () => {
      playback.goTo(view.scene.length);
      this.#playButton.focus();
    };
  }

  layOut() {
    this.#axis.width = this.#overlay.clientWidth;
    this.rebuildLanes();
  }

  /** Create the lanes for the scene as it is now, at the width of the last layout. */
  rebuildLanes() {
    const { scene } = this.#view;
    this.#axis.setLength(scene.length);
    const { lanes, clockLane, ticks } = createLanes(scene, this.#axis);
    this.#ticks = ticks;
    this.#charts = scene.charts.map((chart) => new MetricChart(scene, this.#axis, chart));
    this.#lanes.replaceChildren(...lanes, ...this.#charts.flatMap((chart) => chart.elements), clockLane);
    this.#slider.max = String(Math.ceil(100 * scene.length) / 100);
  }

  /** @param {string} headline Screen readers speak it with the time. */
  draw(headline) {
    const view = this.#view;
    const clock = view.isFollowing ? "now" : view.scene.toClock(view.second);
    const x = this.#axis.toX(view.position);
    this.#cursor.style.left = `${x}px`;
    this.#cursor.style.setProperty("--to-end", `${this.#axis.width - x}px`);
    this.#cursor.dataset.clock = clock;
    setText(this.#clock, clock);
    for (const { element, middle } of this.#ticks) element.hidden = Math.abs(middle - x) < 8 * clock.length + 22;
    this.#slider.value = String(view.position);
    this.#slider.ariaValueText = `${clock}, ${headline}`;
    this.#presentButton.hidden = !view.scene.isLive || view.isFollowing;
    // A button that is disabled outright would lose the focus.
    this.#backButton.ariaDisabled = String(view.position <= 0);
    this.#forwardButton.ariaDisabled = String(view.isFollowing || view.position >= view.scene.length);
    this.#playButton.className = this.#playback.isRunning ? "on" : "";
    this.#playButton.ariaLabel = this.#playback.isRunning ? "Pause" : "Play";
    for (const chart of this.#charts) chart.draw(view);
  }

  /**
   * Arrow keys take a small step.
   * @param {KeyboardEvent} event
   */
  #onKey(event) {
    const { position } = this.#view;
    const target = {
      ArrowLeft: position - ARROW_KEY_SECONDS,
      ArrowDown: position - ARROW_KEY_SECONDS,
      ArrowRight: position + ARROW_KEY_SECONDS,
      ArrowUp: position + ARROW_KEY_SECONDS,
    }[event.key];
    if (target === undefined) return;
    event.preventDefault();
    this.#playback.goTo(target);
  }
}
