// The "what if" questions that the page can put to a live cluster. They change nothing in it.

import { isAway } from "page/scene/scene_view.js";

/** @import { Census } from "page/scene/census.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */

/**
 * @typedef {object} Question
 * @property {"loss" | "drain" | "replica"} change
 * @property {string} name The id of a node; for "replica", the name of a service.
 */

/**
 * @param {SceneView} view
 * @param {Census} census
 * @param {Question} question
 */
export function hasForecast(view, census, { change, name }) {
  if (!view.isFollowing || view.isDisconnected || census.isShadow || view.scene.isKubernetes) return false;
  if (census.control.outage) return false;
  if (change === "replica") return view.scene.service(name).replicas !== undefined;
  const state = census.node(name).state;
  return !isAway(state) && (change === "loss" || state !== "drained");
}

/**
 * Return the questions that the open details answer.
 * @param {SceneView} view
 * @returns {Question[]}
 */
export function selectedQuestions(view) {
  if (!view.selected) return [];
  const { census, kind, name } = view.selected;
  /** @type {Record<typeof kind, Question["change"][]>} */
  const changes = { node: ["loss", "drain"], service: ["replica"], task: [], list: [] };
  return changes[kind].map((change) => ({ change, name })).filter((question) => hasForecast(view, census, question));
}
