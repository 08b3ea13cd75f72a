// The services of a scene with their counts in each arm, for the chips below the headline and the list of services.

import { required } from "page/basics/lookup.js";
import { countOf, formatNumber } from "page/basics/text.js";
import { compareTroubles } from "page/scene/troubles.js";

/** @import { SceneView } from "page/scene/scene_view.js" */

/** @typedef {{strategy: string, running: number, tasks: number, isTroubled: boolean}} ServiceCount */

/**
 * Return the services that have tasks or troubles in some arm, those with the gravest troubles first. A service has
 * one count if the arms agree, and else one for each.
 * @param {SceneView} view
 */
export function listServices(view) {
  const arms = view.comparedCensuses.map((census) => {
    const troubles = view.troubles(census);
    return { census, troubles, troubled: new Set(troubles.map(({ service }) => service)) };
  });
  const gravestFirst = arms.flatMap(({ troubles }) => troubles).sort(compareTroubles);
  const names = new Set([...gravestFirst.map(({ service }) => service), ...view.scene.services.keys()]);
  return [...names].flatMap((name) => {
    const counts = arms.map(({ census, troubled }) => {
      const { runs, slots } = census.ofService(name);
      return { strategy: census.arm.strategy, running: runs, tasks: slots.size, isTroubled: troubled.has(name) };
    });
    if (!counts.some(({ tasks, isTroubled }) => tasks || isTroubled)) return [];
    const first = required(counts[0]);
    const differs = counts.some(
      (count) =>
        count.running !== first.running || count.tasks !== first.tasks || count.isTroubled !== first.isTroubled,
    );
    return { name, counts: differs ? counts : [first] };
  });
}

/**
 * Return a text like "2 of 3 tasks running, degraded", with the name of each arm if there are several.
 * @param {ServiceCount[]} counts
 */
export function describeServiceCounts(counts) {
  const texts = counts.map(({ strategy, running, tasks, isTroubled }) => {
    const arm = counts.length > 1 ? `with ${strategy}: ` : "";
    return `${arm}${formatNumber(running)} of ${countOf(tasks, "task")} running${isTroubled ? ", degraded" : ""}`;
  });
  return texts.join("; ");
}
