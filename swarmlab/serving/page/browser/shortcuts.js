// Keys that work on the whole page: "/" searches, the space bar plays and pauses, Page Up and Page Down step through
// events, and Escape closes. In the search, Enter and the arrow keys reach the results.

/** @import { PageActions } from "page/actions.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */
/** @import { SearchBox } from "page/search_box.js" */

/**
 * @param {SceneView} view
 * @param {SearchBox} search
 * @param {PageActions} actions
 */
export function installShortcuts(view, search, actions) {
  document.onkeydown = (event) => {
    // Some keyboards need Alt for the slash.
    if (event.ctrlKey || event.metaKey || (event.altKey && event.key !== "/")) return;
    const action = findAction(event, view, search, actions);
    if (!action) return;
    event.preventDefault();
    action();
  };
}

/**
 * Return what a key does where the focus is, or null if the browser should handle it.
 * @param {KeyboardEvent} event
 * @param {SceneView} view
 * @param {SearchBox} search
 * @param {PageActions} actions
 * @returns {(() => void) | null}
 */
function findAction({ key, target }, view, search, actions) {
  const { field } = search;
  const results = search.resultButtons();
  const isInField = target === field;
  const isOnButton = target instanceof HTMLButtonElement;
  const resultIndex = isOnButton ? results.indexOf(target) : -1;
  const isInSearch = isInField || resultIndex >= 0;
  const beginSearch = () => {
    field.focus();
    field.select();
  };
  const endSearch = () => {
    actions.find("");
    if (isInField) field.blur();
  };
  switch (key) {
    case "/":
      return isInField && field.value ? null : beginSearch;
    case " ":
      return isInField || isOnButton ? null : () => actions.togglePlay();
    case "PageUp":
      return () => actions.step(1);
    case "PageDown":
      return () => actions.step(-1);
    case "Enter":
      return isInField && search.isActive ? () => results[0]?.click() : null;
    case "ArrowDown":
      return isInSearch ? () => results[resultIndex + 1]?.focus() : null;
    case "ArrowUp":
      return resultIndex >= 0 ? () => (results[resultIndex - 1] ?? field).focus() : null;
    case "Escape":
      if (view.selected && !(search.isActive && isInSearch)) return () => actions.closeDetails();
      return search.isActive ? endSearch : null;
    default:
      return null;
  }
}
