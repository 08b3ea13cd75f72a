// Moves through a picture with the arrow keys.

/** @import { Point } from "page/basics/numbers.js" */

/** @type {Readonly<Record<string, Point>>} */
const DIRECTIONS = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };
/** A pixel beside the direction counts as this many along it. */
const SIDEWAYS_WEIGHT = 3;

/**
 * Handle an arrow key: return the index of the nearest point in its direction, if there is one.
 * @param {KeyboardEvent} event
 * @param {Point[]} points
 * @param {number} current The index to start from.
 */
export function followArrowKey(event, points, current) {
  const direction = DIRECTIONS[event.key];
  const origin = points[current];
  if (!direction || !origin) return undefined;
  event.preventDefault();
  const [right, down] = direction;
  const distances = points.map(([x, y]) => {
    const ahead = (x - origin[0]) * right + (y - origin[1]) * down;
    const aside = Math.abs((x - origin[0]) * down + (y - origin[1]) * right);
    return ahead > 1 ? ahead + SIDEWAYS_WEIGHT * aside : Infinity;
  });
  const least = Math.min(...distances);
  return least < Infinity ? distances.indexOf(least) : undefined;
}
