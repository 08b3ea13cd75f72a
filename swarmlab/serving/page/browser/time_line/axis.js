// The horizontal axis that all lanes of the line of time share, and the room that their labels take.

import { required } from "page/basics/lookup.js";

export class TimeAxis {
  width = 0;
  #length = 1;
  #ruler = required(document.createElement("canvas").getContext("2d"));

  constructor() {
    this.#ruler.font = `600 13px ${getComputedStyle(document.body).fontFamily}`;
  }

  /** @param {number} length The position at the right end. */
  setLength(length) {
    this.#length = length;
  }

  /** @param {number} position */
  toX(position) {
    return (this.width * position) / this.#length;
  }

  /** @param {string} text */
  textWidth(text) {
    return this.#ruler.measureText(text).width;
  }

  /**
   * Return the labels moved into the axis. Of two that would overlap, the later one stays.
   * @template {{x: number, width: number}} Label
   * @param {Label[]} labels
   */
  thinLabels(labels) {
    /** @type {Label[]} */
    const remaining = [];
    for (const label of labels.toReversed()) {
      const x = Math.min(label.x, this.width - label.width);
      const nextX = remaining[0]?.x ?? this.width + 12;
      if (x + label.width + 10 <= nextX && x >= -40) remaining.unshift({ ...label, x });
    }
    return remaining;
  }
}
