// Follows a live cluster: reads its scene so far, then adds the news that the server sends.
// It reads the scene again whenever the server requests that, the connection was lost, or the cluster needs a map.

import { findElement, setText } from "page/basics/elements.js";
import { sleep } from "page/basics/sleep.js";
import { readScene } from "page/scene/scene.js";

/** @import { PackedScene, SceneNews } from "page/scene/messages.js" */
/** @import { Scene, SceneGrowth } from "page/scene/scene.js" */

/**
 * @typedef {object} FeedSubscriber
 * @property {(scene: Scene) => void} onLiveScene The scene was read again, and replaces the previous one.
 * @property {(scene: Scene, growth: SceneGrowth) => void} onNews
 * @property {(isDisconnected: boolean) => void} onConnection
 */

/** The server sends a sign of life every 15 seconds. */
const TIMEOUT_MILLISECONDS = 40_000;
const RETRY_MILLISECONDS = 2000;

/** Pages read the scene again after different pauses, so that they do not all load the server at once. */
const randomPause = () => 300 + 700 * Math.random();

/**
 * Return null if the server has no scene or does not answer.
 * @returns {Promise<PackedScene | null>}
 */
async function fetchScene() {
  try {
    const response = await fetch("/page/state?packed", { signal: AbortSignal.timeout(TIMEOUT_MILLISECONDS) });
    return await response.json();
  } catch {
    return null;
  }
}

export class LiveFeed {
  /** @type {Scene | null} Null until `start` has returned. */
  scene = null;
  #banner = findElement("#lost", HTMLElement);
  #lastAnswer = new Date();
  #isDisconnected = false;
  /** @type {FeedSubscriber | null} */
  #subscriber = null;

  /**
   * Follow the cluster for as long as the page is open. Return once there is a scene.
   * @returns {Promise<void>}
   */
  start() {
    return new Promise((resolve) => void this.#follow(resolve));
  }

  /** @param {FeedSubscriber} subscriber */
  subscribe(subscriber) {
    this.#subscriber = subscriber;
    subscriber.onConnection(this.#isDisconnected);
  }

  /** @param {() => void} onRead */
  async #follow(onRead) {
    for (;;) {
      const packed = await fetchScene();
      if (packed) {
        this.#lastAnswer = new Date();
        this.#setDisconnected(false);
        this.scene = readScene(packed, true);
        this.#subscriber?.onLiveScene(this.scene);
        onRead();
        if ((await this.#receiveNews(this.scene, packed.version)) === "lost") this.#setDisconnected(true);
      } else {
        this.#setDisconnected(true);
      }
      await sleep(this.#isDisconnected ? RETRY_MILLISECONDS : randomPause());
    }
  }

  /**
   * Add news to the scene until it has to be read again or the connection is lost, and return which it was.
   * @param {Scene} scene
   * @param {number} version
   * @returns {Promise<"outdated" | "lost">}
   */
  #receiveNews(scene, version) {
    return new Promise((resolve) => {
      const source = new EventSource(`/page/changes?after=${version}`);
      /** @param {"outdated" | "lost"} reason */
      const end = (reason) => {
        clearTimeout(timer);
        source.close();
        resolve(reason);
      };
      const startTimer = () => setTimeout(() => end("lost"), TIMEOUT_MILLISECONDS);
      let timer = startTimer();
      source.onerror = () => end("lost");
      source.onmessage = (message) => {
        /** @type {SceneNews} */
        const news = JSON.parse(message.data);
        clearTimeout(timer);
        timer = startTimer();
        this.#lastAnswer = new Date();
        if (news.version && !news.again) {
          const growth = scene.addNews(news);
          this.#subscriber?.onNews(scene, growth);
        } else {
          // A headline grows old without news, too.
          this.#subscriber?.onConnection(false);
        }
        if (news.again || scene.hasOutgrownCrates()) end("outdated");
      };
    });
  }

  /** @param {boolean} isDisconnected */
  #setDisconnected(isDisconnected) {
    this.#isDisconnected = isDisconnected;
    const since = this.#lastAnswer.toLocaleTimeString("en-GB");
    const text = `The cluster has not answered since ${since}. This is its last known state. Reconnecting…`;
    setText(this.#banner, isDisconnected ? text : "");
    this.#subscriber?.onConnection(isDisconnected);
  }
}
