// The moves of a rebalance plan that waits for approval.

import { quoteForShell } from "page/basics/text.js";
import { selectedQuestions } from "page/forecast/questions.js";
import { isAway } from "page/scene/scene_view.js";

/** @import { PlannedMove, Preview } from "page/forecast/preview.js" */
/** @import { Census } from "page/scene/census.js" */
/** @import { Scene } from "page/scene/scene.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */

/**
 * Return the moves that wait, as long as all their tasks are where the plan saw them.
 * @param {SceneView} view
 * @param {Census} census
 */
export function waitingMoves(view, census) {
  if (!view.isFollowing || census.isShadow || census.control.outage) return [];
  const { moves = [] } = view.scene.waiting;
  const isCurrent = moves.every(
    ({ slot, source, target }) =>
      census.tasks.get(slot)?.stop.node === source && census.hasNode(target) && !isAway(census.node(target).state),
  );
  return isCurrent ? moves : [];
}

/**
 * Return the moves that get a dashed path: those of the preview, else those that wait.
 * @param {SceneView} view
 * @param {Census} census
 * @param {Preview | undefined} preview
 * @returns {PlannedMove[]}
 */
export function plannedMoves(view, census, preview) {
  if (preview) return preview.moves;
  // Beside a forecast in the details, the moves that wait would look like a part of it.
  if (selectedQuestions(view).length) return [];
  return waitingMoves(view, census).map(({ slot, source, target }) => ({ slot, from: source, to: target }));
}

/**
 * @param {Scene} scene
 * @param {"plan" | "apply"} verb
 */
export function rebalanceCommand(scene, verb) {
  const flags = (scene.waiting.services ?? []).map((name) => `--service ${quoteForShell(name)}`);
  return ["swarmlab rebalance", verb, ...flags].join(" ");
}
