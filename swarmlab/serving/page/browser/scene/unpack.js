// Restores the panels that packed_scene.py has packed.

import { required } from "page/basics/lookup.js";

/** @import { PackedPanel, PackedScene, PageService } from "page/scene/messages.js" */

/** @param {PackedScene} packed */
export function unpackPanels({ nodes, panels }) {
  return panels.map((panel) => {
    /** @param {number | undefined} index */
    const nameAt = (index = -1) => required(panel.names[index]);
    const services = unpackFacts(panel.services, 3, panel.shapes, ([name]) => ({ name: nameAt(name) }));
    return {
      ...panel,
      start: unpackStart(panel, nodes, services),
      nodes: unpackFacts(panel.nodes, 3, panel.shapes, ([node = -1]) => {
        const [id, name] = required(nodes[node]);
        return { id, name };
      }),
      services,
      changes: unpackFacts(panel.changes, 4, panel.shapes, ([slot, node = -1]) => ({
        slot: nameAt(slot),
        to: nodes[node]?.[0],
      })),
    };
  });
}

/**
 * Return the facts of a flat list. Each has milliseconds, the indexes of its subject, and the index of its shape.
 * @template Subject
 * @param {number[]} numbers
 * @param {number} width The numbers of one fact.
 * @param {object[]} shapes
 * @param {(indexes: number[]) => Subject} readSubject
 * @returns {(Subject & {at: number})[]}
 */
function unpackFacts(numbers, width, shapes, readSubject) {
  const facts = [];
  let milliseconds = 0;
  for (let first = 0; first < numbers.length; first += width) {
    const last = first + width - 1;
    milliseconds += required(numbers[first]);
    const shape = shapes[required(numbers[last])];
    facts.push({ ...shape, ...readSubject(numbers.slice(first + 1, last)), at: milliseconds / 1000 });
  }
  return facts;
}

/**
 * Return the place, state and reservation of each slot at the start of the scene, in the order of the services.
 * @param {PackedPanel} panel
 * @param {PackedScene["nodes"]} nodes
 * @param {PageService[]} services
 */
function unpackStart(panel, nodes, services) {
  const ranks = new Map([...new Set(services.map(({ name }) => name))].map((name, rank) => [name, rank]));
  const runs = panel.places.toSorted(([a], [b]) => (ranks.get(a) ?? 0) - (ranks.get(b) ?? 0));
  return runs.flatMap(([service, state, cpus, memory, places]) => {
    let previousEnd = "0";
    return places.map((place) => {
      const [slotEnd, node] = typeof place === "number" ? [String(Number(previousEnd) + 1), place] : place;
      previousEnd = slotEnd;
      return { at: 0, slot: `${service}.${slotEnd}`, to: required(nodes[node])[0], state, cpus, memory };
    });
  });
}
