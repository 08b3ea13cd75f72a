// The fragment of the page's address. It holds what is open and searched for, so that a link shows others the same:
//
//     #open=task:api.6&if=drain&find=nginx&u=9.5&theme=dark&scene=story
//
// `u` is the position to start at. `key` is the key for log lines. `arm` is the strategy in whose panel the object is
// open, unless that is the first. `left` and `right` are the strategies that are shown, if a page has more than two.

import { SIDES } from "page/arm_chooser.js";
import { storeLogKey } from "page/basics/log_key.js";

/** @import { SceneView } from "page/scene/scene_view.js" */

const readFragment = () => new URLSearchParams(location.hash.slice(1));

export class Address {
  #parameters = readFragment();

  constructor() {
    this.#takeLogKey(this.#parameters);
    const position = this.#parameters.get("u");
    this.position = position === null ? null : Number(position) || 0;
    this.theme = this.#parameters.get("theme");
    this.scene = this.#parameters.get("scene");
  }

  /** Return what the address says now. The user may have edited it. */
  read() {
    const parameters = readFragment();
    this.#takeLogKey(parameters);
    const [kind = "", ...nameParts] = (parameters.get("open") ?? "").split(":");
    const object = { kind, name: nameParts.join(":"), arm: parameters.get("arm"), change: parameters.get("if") };
    return {
      open: nameParts.length ? object : null,
      searchText: parameters.get("find") ?? "",
      sides: SIDES.map((side) => parameters.get(side)),
    };
  }

  /**
   * @param {SceneView} view
   * @param {string} searchText
   * @param {boolean} hasChoice Whether the page has more arms than it shows.
   */
  write({ scene, selected, censuses }, searchText, hasChoice) {
    const name = selected?.kind === "node" ? scene.nodeName(selected.name) : selected?.name;
    const values = {
      ...Object.fromEntries(SIDES.map((side, index) => [side, hasChoice ? scene.arms[index]?.strategy : ""])),
      open: selected && `${selected.kind}:${name}`,
      arm: selected?.census === censuses[0] ? "" : selected?.census.arm.strategy,
      if: selected?.change,
      find: searchText,
    };
    for (const [parameter, value] of Object.entries(values)) {
      if (value) this.#parameters.set(parameter, value);
      else this.#parameters.delete(parameter);
    }
    this.#replaceFragment();
  }

  /**
   * Store the theme that the user has chosen, so that it outlasts a reload.
   * @param {string} name
   */
  writeTheme(name) {
    this.#parameters.set("theme", name);
    this.#replaceFragment();
  }

  /**
   * Move the key from the address into the tab's storage, so that a copied link does not have it.
   * @param {URLSearchParams} parameters
   */
  #takeLogKey(parameters) {
    const key = parameters.get("key");
    if (key === null) return;
    storeLogKey(key);
    this.#parameters.delete("key");
    this.#replaceFragment();
  }

  #replaceFragment() {
    // A page in the frame of a report has no address.
    if (location.protocol !== "about:") history.replaceState(null, "", `#${this.#parameters}`);
  }
}
