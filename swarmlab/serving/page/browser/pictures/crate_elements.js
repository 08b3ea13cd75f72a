// The elements of one node and of one task in the picture of a small cluster.

import { createElement, setText } from "page/basics/elements.js";
import { clamp, percent } from "page/basics/numbers.js";
import { shorten, shortenAmong } from "page/basics/text.js";
import { serviceOf } from "page/scene/arm.js";
import { isAway } from "page/scene/scene_view.js";

/** @import { Preview } from "page/forecast/preview.js" */
/** @import { Census } from "page/scene/census.js" */
/** @import { Scene, SceneNode, SceneService } from "page/scene/scene.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */

/** The width of a letter of the monospaced font, as a share of its size. */
const LETTER_WIDTH = 0.605;

/** A node: a box whose walls are the gauges of CPU and memory, with its name below. */
export class Crate {
  #cpuGauge = createElement("i");
  #memoryGauge = createElement("i");
  #name = createElement("bdi");
  /** @type {string[]} */
  #names = [];
  #letters = Infinity;
  #tag = createElement("em");
  #cpuText = createElement("span");
  #memoryText = createElement("span");
  button = createElement(
    "button",
    { className: "node", tabIndex: -1 },
    createElement("span", { className: "gauge" }, this.#cpuGauge),
    createElement("span", { className: "gauge" }, this.#memoryGauge),
    createElement(
      "span",
      { className: "name" },
      createElement("span", {}, this.#name),
      this.#tag,
      createElement("small", {}, this.#cpuText, this.#memoryText),
    ),
  );

  /** @param {SceneNode} node */
  constructor(node) {
    this.node = node;
  }

  /**
   * @param {string[]} names Those of all nodes.
   * @param {number} room The width for the name, in font sizes.
   */
  fitLabel(names, room) {
    this.#names = names;
    this.#letters = Math.floor(room / LETTER_WIDTH);
  }

  /**
   * @param {SceneView} view
   * @param {Census} census
   * @param {Preview | undefined} preview
   * @param {{smallest: {cpus: number, memory: number}, hasRoomForNumbers: boolean}} shared Equal for all crates.
   */
  draw(view, census, preview, { smallest, hasRoomForNumbers }) {
    const { node, button } = this;
    const state = view.stateOf(node.id);
    const used = census.onNode(node.id);
    const gain = preview?.gains.get(node.id);
    const change = preview?.question.name === node.id ? preview.question.change : "replica";
    const supposedTag = { loss: "if lost", drain: "if drained", replica: "" }[change];
    const looksAway = isAway(state) || change === "loss";
    const hasNumbers = hasRoomForNumbers && !looksAway;
    const cpu = percent(used.cpus + (gain?.cpus ?? 0), node.cpus);
    const memory = percent(used.memory + (gain?.memory ?? 0), node.memory);
    this.#cpuGauge.style.height = `${clamp(cpu, 0, 100)}%`;
    this.#memoryGauge.style.height = `${clamp(memory, 0, 100)}%`;
    setText(this.#name, shortenAmong(node.name, this.#names, this.#letters));
    setText(this.#tag, supposedTag || view.tagOf(census, node, smallest));
    setText(this.#cpuText, hasNumbers ? `CPU ${cpu} %` : "");
    setText(this.#memoryText, hasNumbers ? `mem ${memory} %` : "");
    button.classList.toggle("away", looksAway);
    button.classList.toggle("dim", view.isFilteredOut(census, node) && !gain);
    button.classList.toggle("topic", Boolean(view.lastNodeEvent()?.nodes.includes(node.id)) || state === "silent");
    button.classList.toggle("open", view.selectedName("node", census) === node.id);
    const label = view.describeNode(census, node, smallest);
    if (button.title !== label) {
      button.title = label;
      button.ariaLabel = label;
      button.dataset.node = node.name;
    }
  }
}

/** A task: a square in the colour of its service. */
export class Square {
  #serviceText = createElement("b");
  #slotText = createElement("span");
  #scene;
  #slot;

  /**
   * @param {Scene} scene
   * @param {string} slot
   */
  constructor(scene, slot) {
    this.#scene = scene;
    this.#slot = slot;
    const properties = { className: "task", style: scene.styleOf(serviceOf(slot)), tabIndex: -1 };
    this.button = createElement("button", properties, this.#serviceText, this.#slotText);
    this.button.dataset.task = slot;
  }

  /**
   * Write as much of the name as there is room for: smaller, in two lines, shortened, or only its first letters.
   * @param {number} side
   * @param {string[]} names The short names of all services.
   */
  fitLabel(side, names) {
    const service = serviceOf(this.#slot);
    const name = shortServiceName(this.#scene, service);
    const room = side - (side > 40 ? 8 : 3);
    const largest = largestFontSize(side);
    const smallest = Math.min(largest, side > 70 ? 12 : 10);
    const fontSize = clamp(Math.floor(room / name.length / LETTER_WIDTH), smallest, largest);
    const letters = Math.floor(room / fontSize / LETTER_WIDTH);
    const lines = name.length > letters && side > 4.6 * fontSize ? 2 : 1;
    setText(this.#serviceText, letters < 5 ? name.slice(0, letters) : shortenAmong(name, names, lines * letters));
    setText(this.#slotText, side < 27 ? "" : shorten(this.#slot.slice(service.length + 1), letters));
    this.button.style.fontSize = `${fontSize}px`;
  }
}

/** @param {number} side */
function largestFontSize(side) {
  if (side > 50) return 15;
  if (side > 40) return 12;
  return side > 14 ? 10 : 9;
}

/** @param {SceneService} service */
const withoutStack = ({ name, stack }) => (stack && name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name);

/**
 * Return the name of a service without that of its stack, unless another service would then have the same name.
 * @param {Scene} scene
 * @param {string} name
 */
export function shortServiceName(scene, name) {
  const short = withoutStack(scene.service(name));
  if (short === name) return name;
  const isShared = [...scene.services.values()].some((other) => other.name !== name && withoutStack(other) === short);
  return isShared ? name : short;
}
