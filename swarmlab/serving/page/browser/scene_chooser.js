// The two buttons of a live page that choose between the cluster and a simulated story.

import { createElement, findElement, setText } from "page/basics/elements.js";
import { required } from "page/basics/lookup.js";
import { readScene } from "page/scene/scene.js";

/** @import { LiveFeed } from "page/live_feed.js" */
/** @import { Scene } from "page/scene/scene.js" */

const STORY_LABEL = "Rejoin demo";

export class SceneChooser {
  #liveButton = createElement("button", { value: "live" }, "Live cluster");
  #storyButton = createElement("button", { value: "story" }, STORY_LABEL);
  /** @type {Scene | null} */
  #story = null;
  #feed;

  /** @param {LiveFeed} feed One that has a scene. */
  constructor(feed) {
    this.#feed = feed;
    findElement("#scenes", HTMLElement).append(this.#liveButton, this.#storyButton);
  }

  /** @param {(scene: Scene) => void} onChoice */
  subscribe(onChoice) {
    for (const button of [this.#liveButton, this.#storyButton]) {
      button.onclick = async () => onChoice(await this.choose(button.value));
    }
  }

  /**
   * Press the button of a scene, and return the scene.
   * @param {string | null} name "story"; anything else is the live cluster.
   */
  async choose(name) {
    const isStory = name === "story";
    const scene = isStory ? await this.#loadStory() : required(this.#feed.scene);
    this.#liveButton.ariaPressed = String(!isStory);
    this.#storyButton.ariaPressed = String(isStory);
    return scene;
  }

  async #loadStory() {
    if (this.#story) return this.#story;
    setText(this.#storyButton, "Simulating the demo…");
    try {
      const response = await fetch("/page/story");
      this.#story = readScene(await response.json(), false);
      return this.#story;
    } finally {
      setText(this.#storyButton, STORY_LABEL);
    }
  }
}
