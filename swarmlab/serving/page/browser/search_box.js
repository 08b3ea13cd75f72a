// The search for services, nodes and tasks: its field, its list of results, and the filter of the picture.

import { Container, createElement, findElement } from "page/basics/elements.js";
import { getOrCreate, required } from "page/basics/lookup.js";
import { compareNaturally, countOf } from "page/basics/text.js";
import { nameArm } from "page/details/subjects.js";
import { TASK_VERBS } from "page/scene/census.js";

/** @import { PageActions } from "page/actions.js" */
/** @import { Census, Task } from "page/scene/census.js" */
/** @import { SceneNode } from "page/scene/scene.js" */
/** @import { Filter, SceneView, SelectionKind } from "page/scene/scene_view.js" */

/** @typedef {{kind: SelectionKind, id: string, name: string, remark: string}} SearchResult */
/** @typedef {SearchResult & {census: Census}} ListedResult The census is that of the arm in which it opens. */
/** @typedef {{kind: SelectionKind, best: SearchResult[], count: number}} Matches Of one kind; `count` includes all. */

/** For each arm, the list has at most so many services, as many nodes, and so many tasks. */
const MAX_OBJECTS = 5;
const MAX_TASKS = 8;
/** Only so many tasks of each rank are sorted. */
const MAX_CANDIDATES = 100;

/**
 * Return the words by which a task is found without those of its service and node.
 * @param {Task} task
 */
function searchTextOf(task) {
  const { slot, kind } = task;
  task.searchText ??= `${slot.toLowerCase()} ${kind} ${TASK_VERBS[kind]}`;
  return task.searchText;
}

/**
 * Return what the list leaves out of an arm, and what its picture shows.
 * @param {Matches[]} matches
 * @param {Census} census
 */
function describeMatches(matches, census) {
  const unlisted = matches
    .filter(({ best, count }) => count > best.length)
    .map(({ kind, best, count }) => countOf(count - best.length, `more ${kind}`));
  const omission = unlisted.length ? `Not listed: ${unlisted.join(", ")}. Add a word to narrow the search. ` : "";
  return `${omission}${countOf(census.total.matching, "task in the picture matches", "tasks in the picture match")}.`;
}

/**
 * Return the text below the results. It names the arms if they differ.
 * @param {{census: Census, matches: Matches[]}[]} arms
 */
function describeSearch(arms) {
  if (arms.every(({ matches }) => matches.every(({ count }) => !count)))
    return "Nothing has this name, image or label.";
  const texts = arms.map(({ census, matches }) => describeMatches(matches, census));
  const named = arms.map(({ census }, index) => `${nameArm(census)}: ${texts[index]}`);
  return `${new Set(texts).size > 1 ? named.join(" ") : texts[0]} The others fade until Escape.`;
}

/**
 * Return the results of all arms, by kind. An object has one row if the arms agree on it, and else one for each arm.
 * @param {{census: Census, matches: Matches[]}[]} arms
 * @returns {ListedResult[]}
 */
function mergeResults(arms) {
  const all = arms.flatMap(({ census, matches }) =>
    matches.flatMap(({ best }, kindIndex) => best.map((result, rank) => ({ ...result, census, kindIndex, rank }))),
  );
  /** @type {Map<string, ListedResult[]>} */
  const byObject = new Map();
  for (const result of all.sort((a, b) => a.kindIndex - b.kindIndex || a.rank - b.rank)) {
    getOrCreate(byObject, `${result.kind} ${result.id}`, () => []).push(result);
  }
  return [...byObject.values()].flatMap((results) => {
    const inOrder = arms.flatMap(({ census }) => results.filter((result) => result.census === census));
    const first = required(inOrder[0]);
    if (inOrder.length === arms.length && inOrder.every(({ remark }) => remark === first.remark)) return first;
    return inOrder.map((result) => ({ ...result, remark: `${result.remark} (${result.census.arm.strategy})`.trim() }));
  });
}

export class SearchBox {
  field = findElement("#find", HTMLInputElement);
  #list = findElement("#found", HTMLElement);
  #results = new Container(this.#list);
  /** @type {string[]} */
  #words = [];
  /** @type {{censuses: Census[], key: string} | null} All that the list was last drawn from. */
  #drawn = null;
  #view;
  #actions;

  /**
   * @param {SceneView} view
   * @param {PageActions} actions
   */
  constructor(view, actions) {
    this.#view = view;
    this.#actions = actions;
    this.field.oninput = () => actions.find(this.field.value);
    // The list closes when the search loses the focus, and some browsers do not focus a button that is clicked.
    this.#list.onmousedown = (event) => event.preventDefault();
  }

  get isActive() {
    return this.#words.length > 0;
  }

  resultButtons() {
    return [...this.#list.querySelectorAll("button")];
  }

  /** @param {string} text */
  setText(text) {
    this.field.value = text;
    this.#words = text.toLowerCase().split(/\s+/).filter(Boolean);
  }

  /**
   * Return the filter of the search. Without a search, it is that of the selected service, if there is one.
   * @returns {Filter | null}
   */
  createFilter() {
    if (this.isActive) {
      return {
        key: `search ${this.#words.join(" ")}`,
        matchesTask: (task, census) => this.#matchesTask(task, census),
        matchesNode: (node) => this.#matchesNode(node),
      };
    }
    const service = this.#view.selectedName("service");
    if (service === undefined) return null;
    return {
      key: `service ${service}`,
      matchesTask: (task) => task.service.name === service,
      matchesNode: () => false,
    };
  }

  draw() {
    const { censuses, factsKey } = this.#view;
    this.#list.hidden = !this.isActive || !censuses.length;
    if (this.#list.hidden) return;
    const key = [this.#words, censuses.map(({ revision }) => revision), factsKey].join();
    if (this.#drawn?.censuses === censuses && this.#drawn.key === key) return;
    this.#drawn = { censuses, key };
    const arms = censuses.map((census) => ({
      census,
      matches: [this.#findServices(census), this.#findNodes(census), this.#findTasks(census)],
    }));
    const results = mergeResults(arms).map(({ census, ...result }) => ({
      ...result,
      armIndex: censuses.indexOf(census),
    }));
    const status = describeSearch(arms);
    this.#results.update([results, status], () => [
      ...results.map((result) => this.#createResultButton(result)),
      createElement("p", { role: "status" }, status),
    ]);
  }

  /** @param {string[]} texts */
  #hasAllWords(...texts) {
    return this.#words.every((word) => texts.some((text) => text.includes(word)));
  }

  /** @param {SceneNode} node */
  #matchesNode(node) {
    return this.#hasAllWords(node.searchText, node.state);
  }

  /**
   * @param {Task} task
   * @param {Census} census
   */
  #matchesTask(task, census) {
    const node = task.stop.node ? census.node(task.stop.node) : undefined;
    const service = census.service(task.service.name) ?? task.service;
    return this.#hasAllWords(searchTextOf(task), service.searchText, node?.searchText ?? "");
  }

  /**
   * A service without tasks is found too, such as a job that has finished.
   * @param {Census} census
   * @returns {Matches}
   */
  #findServices(census) {
    /** @param {{name: string}} service */
    const hasTasks = ({ name }) => census.ofService(name).slots.size > 0;
    const created = [...census.arm.services.keys()].flatMap((name) => census.service(name) ?? []);
    const services = created.filter(({ searchText }) => this.#hasAllWords(searchText));
    /** @type {SearchResult[]} */
    const best = this.#bestObjects(services, hasTasks).map(({ name, image = "" }) => {
      const remarks = [image, hasTasks({ name }) ? "" : "no tasks at this time"];
      return { kind: "service", id: name, name, remark: remarks.filter(Boolean).join(", ") };
    });
    return { kind: "service", best, count: services.length };
  }

  /**
   * @param {Census} census
   * @returns {Matches}
   */
  #findNodes(census) {
    const joined = this.#view.scene.nodes.map(({ id }) => census.node(id)).filter(({ state }) => state !== "absent");
    const nodes = joined.filter((node) => this.#matchesNode(node));
    /** @type {SearchResult[]} */
    const best = this.#bestObjects(nodes, ({ id }) => census.hasNode(id)).map(({ id, name, state }) => {
      return { kind: "node", id, name, remark: state };
    });
    return { kind: "node", best, count: nodes.length };
  }

  /**
   * Tasks that have ended are listed only if no present one matches.
   * @param {Census} census
   * @returns {Matches}
   */
  #findTasks(census) {
    const { scene, isPast } = this.#view;
    /** @type {(slot: string, remark: string) => SearchResult} */
    const toResult = (slot, remark) => ({ kind: "task", id: slot, name: slot, remark });
    if (census.total.matching) {
      const best = this.#bestTasks(census).map(({ slot, stop, kind }) => {
        const where = stop.node ? `on ${scene.nodeName(stop.node)}, ` : "";
        return toResult(slot, where + TASK_VERBS[kind]);
      });
      return { kind: "task", best, count: census.total.matching };
    }
    const ended = [...census.arm.tracks]
      .filter(([slot, stops]) => this.#hasAllWords(slot.toLowerCase()) && !census.tasks.has(slot) && stops.some(isPast))
      .map(([slot]) => slot)
      .sort(compareNaturally);
    const best = ended.slice(0, MAX_TASKS).map((slot) => toResult(slot, "ended"));
    return { kind: "task", best, count: ended.length };
  }

  /**
   * Return the first objects: those whose name is the first word, then the others. Among both, present ones lead.
   * @template {{name: string}} Named
   * @param {Named[]} objects
   * @param {(object: Named) => boolean} isPresent
   */
  #bestObjects(objects, isPresent) {
    /** @param {Named} object */
    const rank = (object) => (object.name.toLowerCase() === this.#words[0] ? 0 : 2) + (isPresent(object) ? 0 : 1);
    return objects.toSorted((a, b) => rank(a) - rank(b)).slice(0, MAX_OBJECTS);
  }

  /**
   * Return the first tasks: that with this very name, those that match by themselves, then those that match through
   * their service or node.
   * @param {Census} census
   */
  #bestTasks(census) {
    const [firstWord = ""] = this.#words;
    /** @type {[Task[], Task[], Task[]]} */
    const ranks = [[], [], []];
    const [named, direct, indirect] = ranks;
    for (const task of census.tasks.values()) {
      if (!task.matches) continue;
      const text = searchTextOf(task);
      let rank = indirect;
      if (task.slot.length === firstWord.length && text.startsWith(firstWord)) rank = named;
      else if (this.#hasAllWords(text)) rank = direct;
      if (rank.length < MAX_CANDIDATES) rank.push(task);
    }
    return ranks.flatMap((tasks) => tasks.sort((a, b) => compareNaturally(a.slot, b.slot))).slice(0, MAX_TASKS);
  }

  /** @param {SearchResult & {armIndex: number}} result */
  #createResultButton({ kind, id, name, remark, armIndex }) {
    const onclick = () => {
      this.#actions.find("");
      this.#actions.open({ census: required(this.#view.censuses[armIndex]), kind, name: id }, this.field);
    };
    return createElement(
      "button",
      { onclick },
      createElement("small", {}, `${kind} `),
      createElement("b", {}, name),
      createElement("small", {}, ` ${remark}`),
    );
  }
}
