// How far a task has come on its way, and which ways get a path in the picture.

import { prefersReducedMotion } from "page/basics/elements.js";
import { clamp } from "page/basics/numbers.js";

/** @import { Stop } from "page/scene/arm.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */

/** Up to this number, each task has a path of its own. */
const MAX_SINGLE_PATHS = 4;
/** More paths of one kind cannot be distinguished. The squares keep their rings. */
const MAX_PATHS = 16;

/**
 * Return a function that gives the share of a stop's duration that has passed at the position of a view.
 * @param {SceneView} view
 * @returns {(stop: Stop) => number}
 */
export function progressAt({ position, isSettled }) {
  if (isSettled || prefersReducedMotion()) return () => 1;
  return (stop) => {
    const elapsed = position - stop.position - stop.delay;
    return elapsed >= stop.duration ? 1 : clamp(elapsed / stop.duration);
  };
}

/**
 * Return the paths to draw. If there are many, all tasks between the same two nodes share one.
 * @template {{from: string, to: string}} Path
 * @param {Path[]} paths
 */
export function thinPaths(paths) {
  if (paths.length <= MAX_SINGLE_PATHS) return paths;
  const byPair = new Map(paths.map((path) => [`${path.from} ${path.to}`, path]));
  return byPair.size > MAX_PATHS ? [] : [...byPair.values()];
}
