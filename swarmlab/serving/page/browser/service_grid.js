// The size of the list of services. It depends only on the scene and the window, so that the pictures stay in place.

import { findElement } from "page/basics/elements.js";

/** @import { Scene } from "page/scene/scene.js" */

/**
 * Make the cells wide enough for any service of the scene, and reserve the rows for as many as may be listed.
 * @param {Scene} scene
 */
export function layOutServices({ services, arms }) {
  const list = findElement("#services", HTMLElement);
  const letters = [...services.keys()].reduce((longest, name) => Math.max(longest, name.length), 0);
  list.style.setProperty("--letters", String(letters));
  list.style.setProperty("--arms", String(arms.length));
  const style = getComputedStyle(list);
  const columns = style.gridTemplateColumns.split(" ").length;
  const cells = Math.min(services.size, Number(style.getPropertyValue("--max-cells")));
  list.style.gridTemplateRows = "1lh ".repeat(Math.ceil(cells / columns));
}
