/* The keyboard reaches all that a pointer does. */

/* Index of the point nearest to `points[at]` in the direction of an arrow key. */
function nearest(event, points, at) {
  const [dx, dy] = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] }[event.key] ?? [];
  if (dx === undefined) return;
  event.preventDefault();
  const far = points.map(([x, y]) => {
    const ahead = (x - points[at][0]) * dx + (y - points[at][1]) * dy, aside = Math.abs((x - points[at][0]) * dy + (y - points[at][1]) * dx);
    return ahead > 1 ? ahead + 3 * aside : Infinity;
  });
  const least = Math.min(...far);
  return least < Infinity ? far.indexOf(least) : undefined;
}

/* One stop of the Tab key for each strategy; from there arrow keys go to nodes and tasks. A node is where its name is. */
function walk(arm, event) {
  const sideways = event.target.parts && ["ArrowLeft", "ArrowRight"].includes(event.key);  // From node to node.
  const all = [...arm.stage.querySelectorAll("button")].filter(button => !button.hidden && (button.parts || !sideways));
  const middles = all.map(button => { const box = button.getBoundingClientRect(); return [box.x + box.width / 2, button.parts ? box.bottom + 12 : box.y + box.height / 2] });
  const next = all[nearest(event, middles, all.indexOf(event.target))];
  if (next) { moveCursor(arm, next); next.focus() }
}
function moveCursor(arm, button) {
  if (arm.cursor) arm.cursor.tabIndex = -1;
  if (arm.cursor = button) button.tabIndex = 0;
}
function keepReachable(arm) { if (!arm.cursor || arm.cursor.hidden) moveCursor(arm, arm.nodes.values().next().value) }

document.onkeydown = event => {
  if (event.ctrlKey || event.metaKey || event.altKey && event.key !== "/") return;
  const finds = event.target.id === "find", rows = [...$("#found").querySelectorAll("button")], row = rows.indexOf(event.target);
  const action = {
    "/": !(finds && event.target.value) && (() => { $("#find").focus(); $("#find").select() }),
    " ": !finds && event.target.tagName !== "BUTTON" && togglePlay,
    Enter: finds && words.length && (() => rows[0]?.click()),
    ArrowDown: (finds || row >= 0) && (() => rows[row + 1]?.focus()),
    ArrowUp: row >= 0 && (() => (rows[row - 1] ?? $("#find")).focus()),
    Escape: open && !(words.length && (finds || row >= 0)) ? closeDetails : words.length && (() => { find(""); if (finds) event.target.blur() }),
  }[event.key];
  if (action) { event.preventDefault(); action() }
};
