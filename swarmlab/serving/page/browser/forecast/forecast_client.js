// Requests the forecasts of `swarmlab plan` for the node that is pointed at and for the open details.
// A forecast takes time from the manager, so there is one request at a time, and it is repeated only after news.

import { required } from "page/basics/lookup.js";
import { clamp } from "page/basics/numbers.js";
import { sleep } from "page/basics/sleep.js";
import { Preview } from "page/forecast/preview.js";
import { hasForecast, selectedQuestions } from "page/forecast/questions.js";

/** @import { ForecastResult } from "page/forecast/preview.js" */
/** @import { Question } from "page/forecast/questions.js" */
/** @import { Census } from "page/scene/census.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */

/**
 * @typedef {object} Answer
 * @property {ForecastResult} result
 * @property {number} sceneRevision That of the scene at the time of the request.
 * @property {number} expires The `performance.now()` before which the request is not repeated.
 * @property {{census: Census, revision: number, preview: Preview}} [cache]
 */

/** A pointer that passes a node in less time requests nothing. */
const HOVER_MILLISECONDS = 300;
const POLL_MILLISECONDS = 50;
/** An answer holds for this multiple of the time that it took, within the two limits. */
const BACKOFF_FACTOR = 20;
const MIN_BACKOFF_MILLISECONDS = 2000;
const MAX_BACKOFF_MILLISECONDS = 30_000;

/** @param {Question} question */
const pathOf = ({ change, name }) => `/page/${change}/${encodeURIComponent(name)}`;

/**
 * @param {string} path
 * @returns {Promise<ForecastResult>}
 */
async function fetchForecast(path) {
  try {
    const response = await fetch(path);
    return response.ok ? { forecast: await response.json() } : { error: (await response.text()).trim() };
  } catch {
    return { error: "the cluster does not answer" };
  }
}

export class ForecastClient {
  /** @type {{question: Question, hasRested: boolean} | null} */
  #pointer = null;
  /** @type {Map<string, Answer>} By path. */
  #answers = new Map();
  #isPolling = false;
  #view;
  #onChange;

  /**
   * @param {SceneView} view
   * @param {() => void} onChange Called when there may be another preview to draw.
   */
  constructor(view, onChange) {
    this.#view = view;
    this.#onChange = onChange;
  }

  /** Changes with each answer for the open details. */
  get answersKey() {
    return selectedQuestions(this.#view)
      .map((question) => this.#answers.get(pathOf(question))?.expires)
      .join();
  }

  /**
   * @param {Census} census
   * @param {string | null} node
   */
  async pointAt(census, node) {
    /** @type {Question | null} */
    const question = node === null ? null : { change: "loss", name: node };
    const pointer = question && hasForecast(this.#view, census, question) ? { question, hasRested: false } : null;
    if (pointer?.question.name === this.#pointer?.question.name) return;
    this.#pointer = pointer;
    this.#onChange();
    if (!pointer) return;
    await sleep(HOVER_MILLISECONDS);
    pointer.hasRested = true;
    if (this.#pointer === pointer) this.#onChange();
  }

  clearPointer() {
    this.#pointer = null;
  }

  /** Begin to request answers, if there are questions. */
  refresh() {
    if (!this.#isPolling && this.#questions().length) void this.#poll();
  }

  /** Return the preview for the picture: that of the node pointed at, else the one chosen in the details. */
  shownPreview() {
    const chosen = this.#view.selected?.change;
    const question = this.#pointedQuestion() ?? selectedQuestions(this.#view).find(({ change }) => change === chosen);
    return question && this.previewOf(question);
  }

  /**
   * Return undefined until the question has an answer.
   * @param {Question} question
   */
  previewOf(question) {
    const answer = this.#answers.get(pathOf(question));
    if (!answer) return undefined;
    const census = required(this.#view.censuses[0]);
    if (answer.cache?.census !== census || answer.cache.revision !== census.revision) {
      const preview = new Preview(this.#view.scene, census, question, answer.result);
      answer.cache = { census, revision: census.revision, preview };
    }
    return answer.cache.preview;
  }

  #pointedQuestion() {
    return this.#pointer?.hasRested && this.#view.isFollowing ? this.#pointer.question : undefined;
  }

  #questions() {
    const pointed = this.#pointedQuestion();
    return [...(pointed ? [pointed] : []), ...selectedQuestions(this.#view)];
  }

  async #poll() {
    this.#isPolling = true;
    while (this.#questions().length) {
      const paths = this.#questions().map(pathOf);
      for (const path of this.#answers.keys()) if (!paths.includes(path)) this.#answers.delete(path);
      const next = paths.find((path) => !this.#answers.has(path)) ?? paths.find((path) => this.#isStale(path));
      if (next) await this.#request(next);
      await sleep(POLL_MILLISECONDS);
    }
    this.#answers.clear();
    this.#isPolling = false;
  }

  /** @param {string} path */
  #isStale(path) {
    const { result, sceneRevision, expires } = required(this.#answers.get(path));
    return (!result.forecast || sceneRevision !== this.#view.scene.revision) && expires < performance.now();
  }

  /** @param {string} path */
  async #request(path) {
    const start = performance.now();
    const sceneRevision = this.#view.scene.revision;
    const result = await fetchForecast(path);
    const end = performance.now();
    const backoff = clamp(BACKOFF_FACTOR * (end - start), MIN_BACKOFF_MILLISECONDS, MAX_BACKOFF_MILLISECONDS);
    this.#answers.set(path, { result, sceneRevision, expires: end + backoff });
    this.#onChange();
  }
}
