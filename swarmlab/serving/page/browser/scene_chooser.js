// The two buttons of a live page that choose between the cluster and a simulated story.

import { createElement, findElement, setText } from "page/basics/elements.js";
import { required } from "page/basics/lookup.js";
import { readScene } from "page/scene/scene.js";

/** @import { LiveFeed } from "page/live_feed.js" */
/** @import { Scene } from "page/scene/scene.js" */

const STORY_LABEL = "Rejoin demo";
const STORY_FAILURE = "The demo could not be loaded: the cluster simulates it. Try again once the cluster answers.";

export class SceneChooser {
  #liveButton = createElement("button", { value: "live" }, "Live cluster");
  #storyButton = createElement("button", { value: "story" }, STORY_LABEL);
  #failure = findElement("#failure", HTMLElement);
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
   * Press the button of a scene, and return the scene. If the story cannot be loaded, that is the live cluster.
   * @param {string | null} name "story"; anything else is the live cluster.
   */
  async choose(name) {
    setText(this.#failure, "");
    const story = name === "story" ? await this.#loadStory() : null;
    this.#liveButton.ariaPressed = String(!story);
    this.#storyButton.ariaPressed = String(Boolean(story));
    return story ?? required(this.#feed.scene);
  }

  async #loadStory() {
    if (this.#story) return this.#story;
    setText(this.#storyButton, "Simulating the demo…");
    const packed = await fetch("/page/story")
      .then((response) => response.json())
      .catch(() => setText(this.#failure, STORY_FAILURE));
    setText(this.#storyButton, STORY_LABEL);
    if (packed) this.#story = readScene(packed, false);
    return this.#story;
  }
}
