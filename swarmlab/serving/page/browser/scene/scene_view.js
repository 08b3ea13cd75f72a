// What the user looks at: a scene at one position, the selected object, and the filter.
// All parts of the page draw from a view, and it answers their questions about the cluster at that position.

import { bisect } from "page/basics/lookup.js";
import { percent } from "page/basics/numbers.js";
import { countOf } from "page/basics/text.js";
import { Census } from "page/scene/census.js";
import { POSITION_TOLERANCE } from "page/scene/time_scale.js";
import { rankTroubles } from "page/scene/troubles.js";

/** @import { Task } from "page/scene/census.js" */
/** @import { Scene, SceneNode } from "page/scene/scene.js" */

/** @typedef {"task" | "node" | "service" | "list"} SelectionKind */
/**
 * @typedef {object} Selected The object whose details are open.
 * @property {Census} census That of the arm in which it was selected.
 * @property {SelectionKind} kind
 * @property {string} name A slot, the id of a node, or the name of a service or list.
 * @property {string | null} [change] The change whose forecast stays in the picture.
 */
/**
 * @typedef {object} Filter What does not match it fades.
 * @property {string} key Equal for equal filters.
 * @property {(task: Task, census: Census) => boolean} matchesTask
 * @property {(node: SceneNode) => boolean} matchesNode
 */

/** @param {string} state */
export const isAway = (state) => ["silent", "lost", "stopped", "gone", "asleep", "booting"].includes(state);

/**
 * Return whether a node in this state has lost its tasks.
 * @param {string} state
 */
export const isDown = (state) => state === "lost" || state === "stopped";

export class SceneView {
  /** Seconds of playback. */
  position = 0;
  /** Whether a live scene shows the present, and moves on with it. */
  isFollowing = false;
  /** Whether each task that has set out is drawn where it will arrive, as after a step. */
  isSettled = false;
  /** Whether the server of a live scene does not answer. */
  isDisconnected = false;
  /** @type {Selected | null} */
  selected = null;
  /** @type {Filter | null} */
  filter = null;
  /** @type {Census[]} One for each arm. */
  censuses = [];
  /** The last second of the scene, and the browser's time in milliseconds at which it was first seen. */
  #lastNews = { at: Number.NaN, seenAt: 0 };

  /** @param {Scene} scene */
  constructor(scene) {
    this.scene = scene;
    this.setScene(scene);
  }

  /**
   * Turn to a scene, without a selection and a filter.
   * @param {Scene} scene
   */
  setScene(scene) {
    this.scene = scene;
    this.censuses = scene.arms.map((arm) => new Census(scene, arm));
    this.selected = null;
    this.filter = null;
  }

  /** @param {Filter | null} filter */
  setFilter(filter) {
    if (filter?.key === this.filter?.key) return;
    this.filter = filter;
    for (const census of this.censuses) census.setFilter(filter?.matchesTask);
  }

  /** The second in the cluster. */
  get second() {
    return this.scene.time.toSecond(this.position);
  }

  /** The second that a live cluster has reached. Unlike its scene, it goes on while nothing happens. */
  get presentSecond() {
    const { at } = this.scene.time.end;
    if (at !== this.#lastNews.at) this.#lastNews = { at, seenAt: Date.now() };
    return at + (Date.now() - this.#lastNews.seenAt) / 1000;
  }

  /** The arms that the texts above the pictures are about: all but the shadows of a live cluster. */
  get comparedCensuses() {
    return this.censuses.filter(({ isShadow }) => !isShadow);
  }

  /** Changes whenever a fact other than the place or state of a task may have changed. */
  get factsKey() {
    return [this.scene.revision, this.censuses.map((census) => census.factsKey)].join();
  }

  /** @param {{position: number}} event */
  isPast = (event) => event.position <= this.position + POSITION_TOLERANCE;

  /**
   * Return the name of the selected object if it is of this kind.
   * @param {SelectionKind} kind
   * @param {Census} [census] Only if it was selected in this arm.
   */
  selectedName(kind, census) {
    const { selected } = this;
    return selected?.kind === kind && (!census || selected.census === census) ? selected.name : undefined;
  }

  /**
   * Return the node that has a name at this time, or else the last one that had it.
   * @param {Census} census
   * @param {string} name
   */
  findNode(census, name) {
    const named = this.scene.nodes.filter((node) => node.name === name);
    return named.find((node) => census.hasNode(node.id)) ?? named.at(-1);
  }

  /** Return the troubles of an arm's services, the gravest first. */
  troubles(census = this.censuses[0]) {
    if (!census) return [];
    const current = [...census.arm.troubles.values()].flatMap((all) => all[bisect(all, this.isPast)] ?? []);
    const reported = current.filter((trouble) => trouble.say);
    return rankTroubles(census, reported);
  }

  /** Return the troubles of networks, the severe ones first. Only those of the present are known. */
  networkTroubles() {
    return (this.isFollowing && this.scene.networks.notices) || [];
  }

  /**
   * Return the state of a node, or "" if it is just ready. It is "full" if it has no room left for the smallest task.
   * @param {Census} census
   * @param {SceneNode} node
   */
  tagOf(census, node, smallest = census.smallestReservation()) {
    const { state, ...capacity } = census.node(node.id);
    const used = census.onNode(node.id);
    /** @param {"cpus" | "memory"} field */
    const lacks = (field) => smallest[field] <= capacity[field] && capacity[field] - used[field] < smallest[field];
    if ((state === "ready" || state === "back") && (lacks("cpus") || lacks("memory"))) return "full";
    return state === "ready" ? "" : state;
  }

  /**
   * @param {Census} census
   * @param {SceneNode} node
   */
  describeNode(census, node, smallest = census.smallestReservation()) {
    const { slots, cpus, memory, failed } = census.onNode(node.id);
    const tasks = countOf(slots.size, "task") + (failed ? `, ${failed} failing` : "");
    const capacity = census.node(node.id);
    const reserved = `CPU ${percent(cpus, capacity.cpus)} %, memory ${percent(memory, capacity.memory)} %`;
    return `node ${node.name}, ${this.tagOf(census, node, smallest) || "ready"}, ${tasks}, ${reserved}`;
  }

  /**
   * @param {Census} census
   * @param {SceneNode} node
   */
  isFilteredOut(census, node) {
    return this.filter !== null && !census.onNode(node.id).matching && !this.filter.matchesNode(census.node(node.id));
  }
}
