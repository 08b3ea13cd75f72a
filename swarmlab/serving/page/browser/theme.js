// Light or dark colours.

import { findElement, setText } from "page/basics/elements.js";
import { getOrCreate } from "page/basics/lookup.js";

export class Theme {
  name = "";
  button = findElement("#theme", HTMLElement);
  /** @type {Map<string, string>} */
  #colours = new Map();
  #prefersDark = matchMedia("(prefers-color-scheme: dark)");
  #isChosen;

  /** @param {string | null} name Null: the one that the system prefers. */
  constructor(name) {
    this.#isChosen = name !== null;
    this.set(name ?? this.#systemName);
  }

  get #systemName() {
    return this.#prefersDark.matches ? "dark" : "light";
  }

  /**
   * Follow the changes of the system's theme, until the user chooses one.
   * @param {() => void} onChange
   */
  followSystem(onChange) {
    this.#prefersDark.onchange = () => {
      if (this.#isChosen) return;
      this.set(this.#systemName);
      onChange();
    };
  }

  /** Choose the other theme. */
  toggle() {
    this.#isChosen = true;
    this.set(this.isDark ? "light" : "dark");
  }

  get isDark() {
    return this.name === "dark";
  }

  /** @param {string} name */
  set(name) {
    this.name = name;
    this.#colours.clear();
    document.documentElement.dataset.theme = name;
    setText(this.button, this.isDark ? "Light" : "Dark");
  }

  /**
   * Return the colour of a variable of page.css for a canvas, which cannot use variables.
   * @param {string} role
   */
  colour(role) {
    return getOrCreate(this.#colours, role, () => {
      // `light-dark()` is resolved only in a property that takes a colour.
      document.body.style.outlineColor = `var(--${role})`;
      return getComputedStyle(document.body).outlineColor;
    });
  }
}
