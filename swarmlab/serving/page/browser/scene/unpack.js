// Restores the nodes and panels that packed_scene.py has packed.

import { required } from "page/basics/lookup.js";

/** @import { PackedPanel, PackedScene, PageNode, PageService, SlotState } from "page/scene/messages.js" */

/** @param {PackedScene} packed */
export function unpackScene(packed) {
  const nodes = packed.nodes.map(([id, name, shape]) => ({ ...packed.shapes[shape], id, name }));
  const panels = packed.panels.map((panel) => ({
    ...panel,
    start: unpackStart(panel, nodes, packed.services),
    changes: panel.changes.map(([slotEnd, node, shape]) => {
      const change = required(panel.shapes[shape]);
      return { ...change, slot: `${change.slot}.${slotEnd}`, to: nodes[node]?.id };
    }),
  }));
  return { nodes, panels };
}

/**
 * Return the place and state of each slot at the start of the scene, in the order of the services.
 * @param {PackedPanel} panel
 * @param {PageNode[]} nodes
 * @param {PageService[]} services
 */
function unpackStart(panel, nodes, services) {
  const ranks = new Map(services.map(({ name }, rank) => [name, rank]));
  const states = /** @type {SlotState[]} */ (Object.keys(panel.places));
  const runs = states.flatMap((state) =>
    Object.entries(panel.places[state] ?? {}).map(([service, places]) => ({ state, service, places })),
  );
  runs.sort((a, b) => (ranks.get(a.service) ?? 0) - (ranks.get(b.service) ?? 0));
  return runs.flatMap(({ state, service, places }) => {
    let previousEnd = "0";
    return places.map((place) => {
      const [slotEnd, node] = typeof place === "number" ? [String(Number(previousEnd) + 1), place] : place;
      previousEnd = slotEnd;
      return { slot: `${service}.${slotEnd}`, to: required(nodes[node]).id, state };
    });
  });
}
