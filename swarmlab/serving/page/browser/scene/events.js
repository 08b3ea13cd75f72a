// The words for events: nodes that change their state together, updates, troubles and changes of the control plane.

/** @import { ControlStatus } from "page/scene/messages.js" */

/** @typedef {{mark: string, say: string}} EventTexts The short form for the line of time, and the sentence. */

/** @type {Readonly<Record<string, [mark: string, verb: string]>>} By the state of a service's update. */
const UPDATE_WORDS = {
  updating: ["updates", "is being updated"],
  paused: ["update paused", "has a paused update"],
  completed: ["updated", "was updated"],
  rollback_started: ["rolls back", "is being rolled back"],
  rollback_paused: ["rollback paused", "has a paused rollback"],
  rollback_completed: ["rolled back", "was rolled back"],
};

/**
 * Return the kind of a node's change: its new state, or a word that also depends on the state before.
 * @param {string} before
 * @param {string} state
 */
export function kindOfChange(before, state) {
  if (before === "absent" && state !== "asleep" && state !== "booting") return "joined";
  if (before === "silent" && ["back", "drained", "paused", "agentless"].includes(state)) return "answers";
  if (state === "back") return before === "stopped" ? "restarted" : "back";
  if (state !== "ready") return state;
  return { flapping: "stable", asleep: "booted", booting: "booted" }[before] ?? "active";
}

/**
 * @param {string} kind As `kindOfChange` returns it.
 * @param {string[]} names
 * @param {string} group The group that consists of these nodes, or "".
 * @param {number} maxNames More nodes are only counted.
 * @returns {EventTexts}
 */
export function describeNodeEvent(kind, names, group, maxNames = 3) {
  const isMany = names.length > 1;
  const [s, are, were, have] = isMany ? ["", "are", "were", "have"] : ["s", "is", "was", "has"];
  /** @type {Record<string, [predicate: string, mark: string]>} */
  const words = {
    silent: [`stop${s} answering`, ""],
    answers: [`answer${s} again`, "back"],
    stopped: [`${were} stopped`, "stopped"],
    restarted: [`${were} stopped, and ${are} back`, "back"],
    back: ["died and came back", "back"],
    gone: [`${were} removed`, "gone"],
    flapping: [`come${s} and ${isMany ? "go" : "goes"} again and again`, "flapping"],
    stable: [`${are} stable again`, "stable"],
    joined: [`${have} joined`, "joined"],
    booted: [`${have} booted`, "booted"],
    active: [`take${s} tasks again`, "active"],
  };
  const [predicate, mark] = words[kind] ?? [`${are} ${kind}`, kind];
  const short = group || (isMany ? `${names.length} nodes` : names[0]);
  let subject = isMany ? `Nodes ${names.slice(0, -1).join(", ")} and ${names.at(-1)}` : `Node ${names[0]}`;
  if (group) subject = `All nodes of ${group}`;
  else if (names.length > maxNames) subject = `${names.length} nodes`;
  return { say: `${subject} ${predicate}.`, mark: mark && `${short} ${mark}` };
}

/**
 * Return the texts about the last update of a service; undefined if it has had none.
 * @param {{name: string, update?: string}} service
 * @returns {EventTexts | undefined}
 */
export function describeUpdate({ name, update = "" }) {
  const words = UPDATE_WORDS[update];
  return words && { mark: `service ${name} ${words[0]}`, say: `Service ${name} ${words[1]}.` };
}

/**
 * @param {{service: string, say: string, slots: string[]}} trouble The first of a service, or the end of its last.
 * @param {boolean} isRemoved
 * @returns {EventTexts}
 */
export function describeTurn({ service, say, slots }, isRemoved) {
  /** @param {string} predicate */
  const toMark = (predicate) => `service ${service} ${predicate}`;
  if (say) return { mark: toMark(slots.length ? "fails" : "in trouble"), say: `Service ${service}: ${say}` };
  if (isRemoved) return { mark: toMark("was removed"), say: `Service ${service} was removed.` };
  return { mark: toMark("recovers"), say: `Service ${service} has recovered.` };
}

/**
 * @param {Required<ControlStatus>} before
 * @param {Required<ControlStatus>} status
 * @returns {EventTexts}
 */
export function describeControlChange(before, { strategy, outage }) {
  if (outage !== before.outage) {
    return outage
      ? { mark: "outage", say: `${outage}.` }
      : { mark: "outage ends", say: "The picture is current again." };
  }
  return { mark: strategy === before.strategy ? "" : `strategy ${strategy}`, say: `The strategy is now ${strategy}.` };
}
