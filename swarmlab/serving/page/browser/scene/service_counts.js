// The services of a scene with their counts in each arm, for the chips below the headline and the list of services.

import { required } from "page/basics/lookup.js";
import { countOf, formatNumber } from "page/basics/text.js";
import { compareTroubles, nameEffect } from "page/scene/troubles.js";

/** @import { SceneView } from "page/scene/scene_view.js" */

/**
 * @typedef {object} ServiceCount
 * @property {string} strategy
 * @property {number} running
 * @property {number} unknown The tasks on nodes that do not answer.
 * @property {number} tasks
 * @property {string} effect "down", "degraded", or "" without a trouble.
 */

/**
 * Return the services that have tasks or troubles in some arm, those with the gravest troubles first. A service has
 * one count if the arms agree, and else one for each.
 * @param {SceneView} view
 */
export function listServices(view) {
  const arms = view.comparedCensuses.map((census) => {
    const troubles = view.troubles(census);
    return { census, troubles, effects: new Map(troubles.map((trouble) => [trouble.service, nameEffect(trouble)])) };
  });
  const gravestFirst = arms.flatMap(({ troubles }) => troubles).sort(compareTroubles);
  const names = new Set([...gravestFirst.map(({ service }) => service), ...view.scene.services.keys()]);
  return [...names].flatMap((name) => {
    const counts = arms.map(({ census, effects }) => {
      const { runs, unknown, slots } = census.ofService(name);
      return {
        strategy: census.arm.strategy,
        running: runs,
        unknown,
        tasks: slots.size,
        effect: effects.get(name) ?? "",
      };
    });
    if (!counts.some(({ tasks, effect }) => tasks || effect)) return [];
    const first = required(counts[0]);
    const differs = counts.slice(1).some((count) => describeCount(count) !== describeCount(first));
    return { name, counts: differs ? counts : [first] };
  });
}

/**
 * Return a text like "2 of 3 tasks running, degraded".
 * @param {Omit<ServiceCount, "strategy">} count
 */
export function describeCount({ running, unknown, tasks, effect }) {
  const clauses = [`${formatNumber(running)} of ${countOf(tasks, "task")} running`];
  if (unknown) clauses.push(`${formatNumber(unknown)} unknown`);
  if (effect) clauses.push(effect);
  return clauses.join(", ");
}

/**
 * Return the counts of a service as a text, with the name of each arm if there are several.
 * @param {ServiceCount[]} counts
 */
export function describeServiceCounts(counts) {
  const texts = counts.map((count) => {
    const arm = counts.length > 1 ? `with ${count.strategy}: ` : "";
    return `${arm}${describeCount(count)}`;
  });
  return texts.join("; ");
}
