// The horizontal axis that all lanes of the line of time share, and the room that their labels take.

import { required } from "page/basics/lookup.js";

const MIN_LABEL_GAP = 10;

/** @type {(left: {x: number, width: number}, right: {x: number}) => boolean} */
const endsBefore = (left, right) => left.x + left.width + MIN_LABEL_GAP <= right.x;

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
   * Return the labels moved into the axis, from left to right. Of two that would overlap, the later in the list stays.
   * @template {{x: number, width: number}} Label
   * @param {Label[]} labels
   */
  thinLabels(labels) {
    /** @type {Label[]} */
    const remaining = [];
    for (const label of labels.toReversed()) {
      const moved = { ...label, x: Math.min(label.x, this.width - label.width) };
      const hasRoom = remaining.every((other) => endsBefore(moved, other) || endsBefore(other, moved));
      if (hasRoom && moved.x >= -40) remaining.push(moved);
    }
    return remaining.sort((a, b) => a.x - b.x);
  }
}
