// The lists that the details can show: the status, services, pending tasks, the history, proposed moves and network
// problems.

import { getOrCreate, required } from "page/basics/lookup.js";
import { compareNaturally, countOf } from "page/basics/text.js";
import {
  commandsSection,
  linksSection,
  networkSections,
  rowsSection,
  sentencesSection,
  textSection,
  truncate,
  truncateRows,
} from "page/details/sections.js";
import { nameArm } from "page/details/subjects.js";
import { rebalanceCommand, waitingMoves } from "page/forecast/waiting_moves.js";
import { listSceneNotes, listStatus } from "page/scene/sentences.js";
import { describeServiceCounts, listServices } from "page/scene/service_counts.js";
import { describeTrouble } from "page/scene/troubles.js";

/** @import { Links, Row, Section } from "page/details/sections.js" */
/** @import { Census } from "page/scene/census.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */

/** @typedef {(view: SceneView, census: Census) => Section[]} DescribeList */

const MAX_SERVICES = 500;
const MAX_EVENTS = 200;
const MAX_PENDING_GROUPS = 50;
const MAX_TASKS_OF_GROUP = 60;

/** @type {DescribeList} All that the headline and the remarks abridge, for each arm. */
const describeStatus = (view) => {
  const { scene, censuses } = view;
  const sections = censuses.flatMap((census, armIndex) => {
    const arm = censuses.length > 1 ? nameArm(census) : "";
    const groups = [...Map.groupBy(view.troubles(census), ({ isDown }) => isDown)].map(([isDown, troubles]) => {
      /** @type {Row[]} */
      const rows = troubles.map((each) => [
        [{ kind: "service", name: each.service }],
        describeTrouble(scene, census, each),
      ]);
      const heading = isDown ? "Services that are down" : "Degraded services";
      return { ...rowsSection(heading, truncateRows(rows, MAX_SERVICES)), armIndex };
    });
    return [sentencesSection(arm, listStatus(view, census)), ...groups];
  });
  return [sentencesSection("", listSceneNotes(scene)), ...sections];
};

/** @type {DescribeList} */
const describeServices = (view) => {
  /** @type {Row[]} */
  const rows = listServices(view).map(({ name, counts }) => [
    [{ kind: "service", name }],
    describeServiceCounts(counts),
  ]);
  return [rowsSection("", truncateRows(rows, MAX_SERVICES))];
};

/**
 * Return a section for each service and reason, the largest first.
 * @param {Census} census
 */
function listPendingGroups(census) {
  /** @type {Map<string, Links>} By heading. */
  const groups = new Map();
  for (const name of [...census.onNode(null).slots].sort(compareNaturally)) {
    const { service, why } = required(census.tasks.get(name));
    getOrCreate(groups, `Service ${service.name}: ${why}`, () => []).push({ kind: "task", name });
  }
  if (!groups.size) return [textSection("", "None at this time.")];
  const sections = [...groups]
    .sort(([, a], [, b]) => b.length - a.length)
    .map(([heading, links]) => linksSection(heading, truncate(links, MAX_TASKS_OF_GROUP)));
  return truncate(sections, MAX_PENDING_GROUPS).map((each) =>
    typeof each === "string" ? textSection("", each) : each,
  );
}

/** @type {DescribeList} Those of the selected arm, then those of the others. */
const describePending = ({ censuses }, selected) => {
  const others = censuses.flatMap((census, armIndex) => {
    if (census === selected) return [];
    const count = textSection(nameArm(census), `${countOf(census.total.waits, "task is", "tasks are")} pending.`);
    const groups = census.total.waits ? listPendingGroups(census) : [];
    return [count, ...groups.map((section) => ({ ...section, armIndex }))];
  });
  return [...listPendingGroups(selected), ...others];
};

/** @type {DescribeList} */
const describeHistory = ({ scene }) => {
  const events = scene.markedEvents().slice(-MAX_EVENTS).reverse();
  const body = events.map(({ position, at, say }) => ({ position, clock: scene.toClock(at), say }));
  return [
    { heading: "", form: "events", body },
    textSection("Start", `The history begins at ${scene.toClock(scene.time.first.at)}.`),
  ];
};

/** @type {DescribeList} */
const describeMoves = (view, census) => {
  const { scene } = view;
  /** @type {Row[]} */
  const rows = waitingMoves(view, census).map(({ slot, source, target, why }) => [
    [{ kind: "task", name: slot }],
    `${scene.nodeName(source)} → ${scene.nodeName(target)}, because ${why}`,
  ]);
  if (!rows.length) return [textSection("", "None.")];
  return [
    commandsSection("Commands", [rebalanceCommand(scene, "plan"), rebalanceCommand(scene, "apply")]),
    rowsSection(countOf(scene.waiting.count ?? 0, "move"), rows),
  ];
};

/** @type {DescribeList} */
const describeNetworks = (view) => {
  const troubles = view.networkTroubles();
  if (!troubles.length) return [textSection("", view.isFollowing ? "None." : "They are known only for the present.")];
  const others = (view.scene.networks.count ?? 0) - troubles.length;
  return [
    ...troubles.flatMap(networkSections),
    commandsSection(others ? `To see ${countOf(others, "more problem")}` : "Commands", ["swarmlab doctor"]),
  ];
};

/** @type {ReadonlyMap<string, {title: string, describe: DescribeList, isOfAllArms?: true}>} By name in the address. */
export const LISTS = new Map([
  ["status", { title: "Status", describe: describeStatus, isOfAllArms: true }],
  ["services", { title: "Services", describe: describeServices, isOfAllArms: true }],
  ["pending", { title: "Pending tasks", describe: describePending }],
  ["history", { title: "History", describe: describeHistory, isOfAllArms: true }],
  ["moves", { title: "Proposed moves", describe: describeMoves }],
  ["networks", { title: "Network problems", describe: describeNetworks }],
]);
