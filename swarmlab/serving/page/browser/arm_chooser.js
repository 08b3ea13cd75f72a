// The arms of a saved scene. Two stand side by side; if there are more, a menu above each side chooses its arm.

import { createElement } from "page/basics/elements.js";
import { required } from "page/basics/lookup.js";
import { readScene } from "page/scene/scene.js";

/** @import { PackedScene } from "page/scene/messages.js" */

/** Their names in the address. */
export const SIDES = ["left", "right"];

export class ArmChooser {
  /** @type {HTMLSelectElement[]} One for each side; none if all arms are shown. */
  menus = [];
  /** @type {number[]} The index of each side's arm. */
  #shown;
  #packed;

  /** @param {PackedScene} packed Its first two arms are shown first. */
  constructor(packed) {
    this.#packed = packed;
    this.#shown = [...packed.panels.keys()].slice(0, SIDES.length);
    if (packed.panels.length <= SIDES.length) return;
    this.menus = SIDES.map((side, index) => {
      const options = packed.panels.map(({ strategy }) => createElement("option", {}, strategy));
      const menu = createElement("select", { ariaLabel: `Strategy on the ${side}` }, ...options);
      menu.selectedIndex = index;
      return menu;
    });
  }

  /** @param {(menu: HTMLSelectElement) => void} onChoice */
  subscribe(onChoice) {
    for (const [side, menu] of this.menus.entries()) {
      menu.onchange = () => {
        this.#put(side, menu.selectedIndex);
        onChoice(menu);
      };
    }
  }

  /**
   * Choose the arms with these names, and return whether that has changed a side.
   * @param {(string | null)[]} names One for each side. An unknown one changes nothing.
   */
  choose(names) {
    const before = this.#shown.join();
    for (const side of this.menus.keys()) {
      const arm = this.#packed.panels.findIndex(({ strategy }) => strategy === names[side]);
      if (arm >= 0) this.#put(side, arm);
    }
    return this.#shown.join() !== before;
  }

  /** Return the scene of the chosen arms. The others stay packed, and cost no time. */
  readScene() {
    /** @type {<Item>(items: Item[]) => Item[]} */
    const pick = (items) => this.#shown.map((arm) => required(items[arm]));
    const charts = this.#packed.charts.map((chart) => ({ ...chart, lines: pick(chart.lines ?? []) }));
    return readScene({ ...this.#packed, panels: pick(this.#packed.panels), charts }, false);
  }

  /**
   * Put an arm on a side. If it is on the other one, the two change places.
   * @param {number} side
   * @param {number} arm
   */
  #put(side, arm) {
    const replaced = required(this.#shown[side]);
    this.#shown = this.#shown.map((each) => (each === arm ? replaced : each)).with(side, arm);
    for (const [index, menu] of this.menus.entries()) menu.selectedIndex = required(this.#shown[index]);
  }
}
