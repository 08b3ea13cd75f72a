// The search for services, nodes and tasks: its field, its list of results, and the filter of the picture.

import { Container, createElement, findElement } from "page/basics/elements.js";
import { compareNaturally, countOf } from "page/basics/text.js";
import { TASK_VERBS } from "page/scene/census.js";

/** @import { PageActions } from "page/actions.js" */
/** @import { Census, Task } from "page/scene/census.js" */
/** @import { SceneNode } from "page/scene/scene.js" */
/** @import { Filter, SceneView } from "page/scene/scene_view.js" */

/** @typedef {{kind: string, name: string, remark: string}} SearchResult */

/** The list has at most so many services, as many nodes, and so many tasks. */
const MOST_OBJECTS = 5;
const MOST_TASKS = 8;
/** Only so many tasks of each rank are sorted. */
const MOST_CANDIDATES = 100;

/**
 * Return the words by which a task is found without those of its service and node.
 * @param {Task} task
 */
function searchTextOf(task) {
  const { slot, kind } = task;
  task.searchText ??= `${slot.toLowerCase()} ${kind} ${TASK_VERBS[kind]}`;
  return task.searchText;
}

export class SearchBox {
  field = findElement("#find", HTMLInputElement);
  #list = findElement("#found", HTMLElement);
  #results = new Container(this.#list);
  /** @type {string[]} */
  #words = [];
  /** @type {{census: Census, key: string} | null} All that the list was last drawn from. */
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
        matchesTask: (task) => this.#matchesTask(task),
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
    const [census] = this.#view.censuses;
    this.#list.hidden = !this.isActive || !census;
    if (!this.isActive || !census) return;
    const key = [this.#words, census.revision].join();
    if (this.#drawn?.census === census && this.#drawn.key === key) return;
    this.#drawn = { census, key };
    const results = this.#findResults(census);
    const status = results.length
      ? `${countOf(census.total.matching, "task matches", "tasks match")}. The others fade until Escape.`
      : "Nothing has this name, image or label.";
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
    return this.#hasAllWords(node.searchText, this.#view.stateOf(node.id));
  }

  /** @param {Task} task */
  #matchesTask(task) {
    const node = task.stop.node ? this.#view.scene.nodesById.get(task.stop.node) : undefined;
    return this.#hasAllWords(searchTextOf(task), task.service.searchText, node?.searchText ?? "");
  }

  /**
   * @param {Census} census
   * @returns {SearchResult[]}
   */
  #findResults(census) {
    const view = this.#view;
    const services = [...view.scene.services.values()].filter(
      ({ name, replicas, searchText }) =>
        this.#hasAllWords(searchText) && (census.ofService(name).slots.size || replicas === 0),
    );
    const nodes = view.scene.nodes.filter((node) => this.#matchesNode(node));
    return [
      ...this.#bestObjects(services).map(({ name, image = "" }) => ({ kind: "service", name, remark: image })),
      ...this.#bestObjects(nodes).map(({ id, name }) => ({ kind: "node", name, remark: view.stateOf(id) })),
      ...this.#bestTasks(census).map(({ slot, stop, kind }) => {
        const where = stop.node ? `on ${view.scene.nodeName(stop.node)}, ` : "";
        return { kind: "task", name: slot, remark: where + TASK_VERBS[kind] };
      }),
    ];
  }

  /**
   * Return the first objects, beginning with one whose name is the first word.
   * @template {{name: string}} Named
   * @param {Named[]} objects
   */
  #bestObjects(objects) {
    /** @param {Named} object */
    const rank = ({ name }) => (name.toLowerCase() === this.#words[0] ? 0 : 1);
    return objects.toSorted((a, b) => rank(a) - rank(b)).slice(0, MOST_OBJECTS);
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
      if (rank.length < MOST_CANDIDATES) rank.push(task);
    }
    return ranks.flatMap((tasks) => tasks.sort((a, b) => compareNaturally(a.slot, b.slot))).slice(0, MOST_TASKS);
  }

  /** @param {SearchResult} result */
  #createResultButton({ kind, name, remark }) {
    const onclick = () => {
      this.#actions.find("");
      this.#actions.openNamed(kind, name, this.field);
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
