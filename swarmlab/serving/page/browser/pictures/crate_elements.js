// The elements of one node and of one task in the picture of a small cluster.

import { createElement, setText } from "page/basics/elements.js";
import { getOrCreate } from "page/basics/lookup.js";
import { abbreviateAmong, shortenAmong } from "page/basics/names.js";
import { clamp, percent } from "page/basics/numbers.js";
import { serviceOf } from "page/scene/arm.js";
import { isAway } from "page/scene/scene_view.js";

/** @import { Preview } from "page/forecast/preview.js" */
/** @import { Census } from "page/scene/census.js" */
/** @import { Scene, SceneNode, SceneService } from "page/scene/scene.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */

/** The width of a letter of the monospaced font, as a share of its size. */
const LETTER_WIDTH = 0.605;

/** @param {string} slot */
const endOf = (slot) => slot.slice(serviceOf(slot).length + 1);

/** @param {string} text */
const isNumber = (text) => /^\d+$/.test(text);

/** A node: a box whose walls are the gauges of CPU and memory, with its name below. */
export class Crate {
  #cpuGauge = createElement("i");
  #memoryGauge = createElement("i");
  #name = createElement("bdi");
  #labels = { alone: "", withTag: "" };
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
   * @param {number} tagRoom The part of it that a tag takes.
   */
  fitLabel(names, room, tagRoom) {
    /** @param {number} width */
    const fit = (width) => shortenAmong(this.node.name, names, Math.floor(width / LETTER_WIDTH));
    this.#labels = { alone: fit(room), withTag: fit(room - tagRoom) };
  }

  /**
   * @param {SceneView} view
   * @param {Census} census
   * @param {Preview | undefined} preview
   * @param {{smallest: {cpus: number, memory: number}, hasRoomForNumbers: boolean}} shared Equal for all crates.
   */
  draw(view, census, preview, { smallest, hasRoomForNumbers }) {
    const { button } = this;
    const node = census.node(this.node.id);
    const { state } = node;
    button.hidden = !census.showsNode(node.id);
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
    const tag = supposedTag || view.tagOf(census, node, smallest);
    setText(this.#name, tag ? this.#labels.withTag : this.#labels.alone);
    setText(this.#tag, tag);
    setText(this.#cpuText, hasNumbers ? `CPU ${cpu} %` : "");
    setText(this.#memoryText, hasNumbers ? `mem ${memory} %` : "");
    button.classList.toggle("away", looksAway);
    button.classList.toggle("dim", view.isFilteredOut(census, node) && !gain);
    button.classList.toggle("topic", Boolean(census.lastNodeEvent()?.nodes.includes(node.id)) || state === "silent");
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
  #slot;

  /**
   * @param {Scene} scene
   * @param {string} slot
   */
  constructor(scene, slot) {
    this.#slot = slot;
    const properties = { className: "task", style: scene.styleOf(serviceOf(slot)), tabIndex: -1 };
    this.button = createElement("button", properties, this.#serviceText, this.#slotText);
    this.button.dataset.task = slot;
  }

  /** @param {SquareLabels} labels */
  fitLabel(labels) {
    const { text, fontSize, letters } = labels.ofService(serviceOf(this.#slot));
    setText(this.#serviceText, text);
    setText(this.#slotText, labels.ofSlot(this.#slot, letters));
    this.button.style.fontSize = `${fontSize}px`;
  }
}

/** The texts on squares of one size. */
export class SquareLabels {
  /** @type {Map<string, {text: string, fontSize: number, letters: number}>} By service. */
  #cache = new Map();
  #side;
  #shortNames;
  #slotNames;
  #shortSlots;

  /**
   * @param {Scene} scene
   * @param {string[]} slots
   * @param {number} side
   */
  constructor(scene, slots, side) {
    this.#side = side;
    this.#shortNames = new Map([...scene.services.keys()].map((name) => [name, shortServiceName(scene, name)]));
    this.#slotNames = [...new Set(slots.map(endOf))].filter((end) => !isNumber(end));
    /** @param {string} slot */
    const shorten = (slot) => `${this.#shortNames.get(serviceOf(slot)) ?? serviceOf(slot)}.${endOf(slot)}`;
    this.#shortSlots = new Map(slots.map((slot) => [slot, shorten(slot)]));
  }

  /**
   * Return the name of a slot in the one line of an outline, whose font size is as in page.css.
   * @param {string} slot
   */
  ofGhost(slot) {
    const letters = Math.floor((this.#side - 4) / clamp(this.#side * 0.2, 9, 13) / LETTER_WIDTH);
    return shortenAmong(this.#shortSlots.get(slot) ?? slot, [...this.#shortSlots.values()], letters);
  }

  /**
   * Return as much of a name as there is room for: smaller, in two lines, shortened, or only a few letters.
   * @param {string} service
   */
  ofService(service) {
    return getOrCreate(this.#cache, service, () => {
      const side = this.#side;
      const name = this.#shortNames.get(service) ?? service;
      const room = side - (side > 40 ? 8 : 3);
      const largest = largestFontSize(side);
      const smallest = Math.min(largest, side > 70 ? 12 : 10);
      const fontSize = clamp(Math.floor(room / name.length / LETTER_WIDTH), smallest, largest);
      const letters = Math.floor(room / fontSize / LETTER_WIDTH);
      const hasWords = /[-_.]/.test(name);
      const lines = hasWords && name.length > letters && side > 4.6 * fontSize ? 2 : 1;
      return { text: fitName(name, [...this.#shortNames.values()], lines * letters), fontSize, letters };
    });
  }

  /**
   * Return the number of a slot, or the name of its node.
   * @param {string} slot
   * @param {number} letters
   */
  ofSlot(slot, letters) {
    if (this.#side < 27) return "";
    const end = endOf(slot);
    if (end.length <= letters) return end;
    return isNumber(end) ? `…${end.slice(end.length + 1 - letters)}` : fitName(end, this.#slotNames, letters);
  }
}

/** @type {typeof shortenAmong} On a small square, ellipses would take the place of most letters. */
function fitName(name, names, letters) {
  const text = shortenAmong(name, names, letters);
  const ellipses = text.split("…").length - 1;
  return letters < 4 * ellipses ? abbreviateAmong(name, names, letters) : text;
}

/** @param {number} side */
function largestFontSize(side) {
  if (side > 50) return 15;
  if (side > 40) return 12;
  return side > 15 ? 10 : 9;
}

/** @param {SceneService} service */
const withoutStack = ({ name, stack }) => (stack && name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name);

/**
 * Return the name of a service without that of its stack, unless another service would then have the same name.
 * @param {Scene} scene
 * @param {string} name
 */
function shortServiceName(scene, name) {
  const short = withoutStack(scene.service(name));
  if (short === name) return name;
  const isShared = [...scene.services.values()].some((other) => other.name !== name && withoutStack(other) === short);
  return isShared ? name : short;
}
