/* The picture of a small cluster: nodes are crates, tasks are squares. */

/* Least height for paths above the first row, least width for the name and state of a node, and for the text in an empty place. */
const LANES = 28, NARROWEST = 56, LABELLED = 34;
/* In a narrower picture, the reason why tasks wait has more lines. */
const NARROW = 500;

function buildCrates(arm) {
  arm.svg = svgEl("svg", { "aria-hidden": true });
  arm.nodes = new Map(scene.nodes.map(({ id }) => {
    const parts = { cpu: el("i"), memory: el("i"), name: el("bdi"), tag: el("em"), cpuText: el("span"), memoryText: el("span") };
    const crate = el("button", { className: "node", tabIndex: -1 }, el("span", { className: "gauge" }, parts.cpu), el("span", { className: "gauge" }, parts.memory),
      el("span", { className: "name" }, el("span", {}, parts.name), parts.tag, el("small", {}, parts.cpuText, parts.memoryText)));
    crate.onclick = () => openDetails({ node: id, arm }, crate);
    crate.onpointerenter = () => pointAt(arm, "loss", id);
    crate.onfocus = () => { if (crate.matches(":focus-visible")) pointAt(arm, "loss", id) };
    crate.onpointerleave = crate.onblur = () => pointAt(null);
    return [id, Object.assign(crate, { parts })];
  }));
  Object.assign(arm, { squares: new Map(), shades: el("div"), cursor: null });
  arm.stage.append(...arm.nodes.values(), arm.shades, arm.svg, arm.note);
  arm.stage.onkeydown = event => walk(arm, event);
}

function buildSquare(arm, slot) {
  const square = el("button", { className: "task", style: paint(serviceOf(slot)), tabIndex: -1 }, el("b"), el("span"));
  square.dataset.task = slot;
  square.onclick = () => openDetails({ task: slot, arm }, square);
  return arm.stage.appendChild(square);
}

const withoutStack = ({ name, stack }) => stack && name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name;
/* The name of a service without that of its stack, unless another service would then have the same one. */
function shortName(name) {
  const short = withoutStack(scene.services.get(name) ?? { name });
  return short === name || [...scene.services.values()].some(other => other.name !== name && withoutStack(other) === short) ? name : short;
}

/* As much of its name as a square has room for: smaller, in two lines, shortened, or its first letters. */
function labelSquare(square, slot, side) {
  const service = serviceOf(slot), inner = side - (side > 40 ? 8 : 3), small = side < 27;
  const name = shortName(service), largest = side > 50 ? 15 : side > 40 ? 12 : side > 14 ? 10 : 9;
  const type = clamp(Math.floor(inner / name.length / .605), Math.min(largest, side > 70 ? 12 : 10), largest), letters = Math.floor(inner / type / .605);
  const lines = name.length > letters && side > 4.6 * type ? 2 : 1;
  write(square.firstChild, letters < 5 ? name.slice(0, letters) : shorten(name, lines * letters));
  write(square.lastChild, small ? "" : shorten(slot.slice(service.length + 1), letters));
  square.style.fontSize = `${type}px`;
}

/* Of all numbers of rows of nodes and of tasks side by side, those that allow the largest squares. Fewer are easier to read,
   so more must be clearly better. `short` is the height that the smallest squares lack. */
function bestGrid(width, height, count, most) {
  const smallest = count * most <= 40 ? 34 : 12;  // The page grows instead.
  const grids = range(Math.min(Math.max(count, 1), 32)).flatMap(row => range(most > 6 || count > 12 || scene.live ? 12 : 1).map(column => {
    const rows = row + 1, columns = column + 1, perRow = Math.ceil(Math.max(count, 1) / rows), deep = Math.ceil(most / columns), pitch = width / perRow, roomy = count <= 8 && pitch > 104;
    const [wall, pad, gap] = roomy ? [9, 8, 10] : pitch > 70 ? [6, 3, 5] : [3, 2, 2], label = roomy && pitch > 134 ? 54 : 42, lane = rows > 1 ? 14 : 8, shelf = width < NARROW ? 60 : 36;
    const across = (pitch - 2 * (wall + pad) - 14 + gap) / columns - gap, fixed = LANES + rows * (label + pad + deep * gap + lane), piled = rows * (deep + .2);
    const down = Math.min((height - fixed) / (1 + piled), (height - fixed - shelf) / piled), side = Math.floor(Math.min(count > 1 && scene.live ? 96 : 120, across, Math.max(smallest, down)));
    const short = Math.max(0, Math.ceil(fixed + Math.max(shelf, side) + piled * side - height));
    return { rows, columns, perRow, deep, pitch, roomy, wall, pad, gap, label, lane, shelf, side, short, width, worth: side * (rows > 1 ? .8 : 1) * (columns > 1 ? .85 : 1) };
  }));
  const fault = grid => (Math.max(0, smallest - grid.side) + Math.max(0, NARROWEST - grid.pitch)) * 1e4 + grid.short;
  return grids.reduce((best, grid) => (fault(best) - fault(grid) || grid.worth - best.worth) > 0 ? grid : best);
}

/* In a live cluster the sizes do not change with each task. */
const roundedUp = count => [4, 6, 9, 12, 16, 24, 36, 48, 64, 96].find(step => count <= step) ?? count;

function layOutCrates(arm) {
  arm.stage.style.minHeight = "";
  const box = arm.stage.getBoundingClientRect(), fullest = Math.max(...scene.arms.map(each => each.most));
  const grid = arm.grid = bestGrid(box.width, box.height, scene.nodes.length, scene.live ? roundedUp(fullest) : fullest), { side, gap, wall, pad, pitch, label } = grid;
  const height = box.height + grid.short, wide = grid.columns * (side + gap) - gap + 2 * (wall + pad), high = grid.high = grid.deep * (side + gap) + pad + side * .2;
  const step = high + label + grid.lane, spare = Math.max(0, height - grid.rows * step - Math.max(side, grid.shelf) - LANES) * .6;
  const sizes = { wall, side, ring: side > 50 ? 2 : 1, edge: side > 40 ? 3 : side > 20 ? 2 : 1.5, label: grid.roomy ? 15 : pitch > 70 ? 13 : 11, pitch: pitch - 10 };
  for (const [name, size] of Object.entries(sizes)) arm.stage.style.setProperty(`--${name}`, `${size}px`);
  if (grid.short) arm.stage.style.minHeight = `${height}px`;
  arm.stage.classList.toggle("tight", label < 50);
  arm.stage.classList.toggle("narrow", box.width < NARROW);
  grid.cells = new Map(scene.nodes.map(({ id }, index) => {
    const x = pitch * (index % grid.perRow + .5), floor = height - spare - label - step * (grid.rows - 1 - Math.floor(index / grid.perRow));
    arm.nodes.get(id).style.cssText = `width:${wide}px;height:${high}px;transform:translate(${x - wide / 2}px,${floor - high}px)`;
    return [id, { x, floor, left: x - wide / 2 + wall + pad }];
  }));
  grid.air = (grid.cells.values().next().value?.floor ?? height) - high;  // Height above the first row, where tasks wait and fly.
  for (const slot of arm.tracks.keys()) labelSquare(entry(arm.squares, slot, () => buildSquare(arm, slot)), slot, side);
}

/* From one waiting task to the next. They leave room for their reason; if there are many, they overlap. */
const shelfStep = ({ grid: { side, gap, width }, crowds }) => Math.min(side + gap, (Math.max(2 * side, .4 * width, width - 400) - side) / Math.max(1, crowds.get(null) - 1));
/* The corner of a square. More than a crate holds overlap. */
function spot(arm, { node, place }) {
  const { side, gap, pad, width, columns, deep, cells, air, shelf } = arm.grid, count = arm.crowds.get(node);
  if (!node) return [width - side - 4 - Math.min(place * shelfStep(arm), width - side), Math.max(0, (air - LANES - Math.max(side, shelf)) / 2) + Math.max(0, shelf - side) / 2];
  const { left, floor } = cells.get(node), step = (side + gap) * Math.min(1, (deep - .8) / Math.max(.1, Math.ceil(count / columns) - 1));
  return [left + place % columns * (side + gap), floor - pad - side - Math.floor(place / columns) * step];
}

/* In one row of nodes a task goes up, across and down, never through another node; in several rows it flies straight. */
function position(arm, track, index) {
  const stop = track[index], [x, y] = spot(arm, stop), p = progress(stop.u, stop.took);
  if (p === 1) return [x, y, 1];
  const [fromX, fromY] = spot(arm, !index || track[index - 1].gone ? { node: null, place: 0 } : track[index - 1]);
  if (stop.slide || !stop.node || arm.grid.rows > 1) return [fromX + (x - fromX) * ease(p), fromY + (y - fromY) * ease(p), p];
  const top = Math.max(0, arm.grid.air - arm.grid.side - 6);
  const rise = ease(clamp(p / .45)), across = ease(clamp((p - .15) / .65)), fall = ease(clamp((p - .5) / .5));
  return [fromX + (x - fromX) * across, fromY + (top - fromY) * rise * (1 - fall) + (y - fromY) * fall, p];
}

const translate = ([x, y]) => `translate(${x.toFixed(1)}px,${y.toFixed(1)}px)`;

function drawCrates(arm, preview) {
  const since = lastEvent()?.at ?? 0, would = plannedPaths(arm, preview), paths = [], shades = [], least = smallestTask(arm), waiting = waitingMoves(arm).length;
  arm.crowds = new Map([null, ...scene.byId.keys()].map(node => [node, tasksOn(arm, node).slots.size + (preview?.gains.get(node)?.tasks ?? 0)]));
  for (const [slot, square] of arm.squares) {
    const task = arm.tasks.get(slot), track = arm.tracks.get(slot);
    square.hidden = !task;
    if (!task) continue;
    const { stop, kind } = task, index = track.findLastIndex(isPast), planned = preview?.spots.get(slot), where = planned ? spot(arm, planned) : position(arm, track, index);
    const moved = !preview && !waiting && stop.travels && stop.at >= since, label = `${slot}${stop.node ? ` on ${nameOf(stop.node)}` : ""}: ${KINDS[kind]}`;
    const looks = {
      task: true, moved, planned, flies: where[2] < 1 && !track[index].slide, proposed: would.some(path => path.slot === slot),
      covered: !(planned ?? stop).node && shelfStep(arm) < .85 * arm.grid.side,
      dim: filter && !task.matched || preview?.ends.has(slot), unsure: stateOf(stop.node) === "silent", open: open?.arm === arm && open.task === slot,
    };
    square.className = Object.keys(looks).filter(name => looks[name]).join(" ");
    square.style.transform = translate(where);
    if (square.title !== label) { square.title = square.ariaLabel = label; square.dataset.kind = kind }
    if (planned) shades.push([track[index], slot]);
    if (moved && stop.from !== stop.node && (!filter || task.matched)) paths.push({ from: stop.from, to: stop.node, opacity: clamp(progress(stop.u, stop.took) * 5 - 4) });
  }
  for (const node of scene.nodes) drawNode(arm, node, least, preview);
  shades.push(...lostPlaces(arm).map(ghost => [ghost, `had\n${ghost.slot}`]), ...(preview?.added ?? []).map(added => [added, "+1"]));
  const ghosts = shades.map(([place, text]) => [translate(spot(arm, place)), text, place.service]);
  fill(arm.shades, ghosts, () => ghosts.map(([place, text, service]) => el("div", { className: service ? "ghost new" : "ghost", style: `transform:${place};${paint(service)}` },
    service || arm.grid.side >= LABELLED ? el("span", {}, text) : "")));
  drawPaths(arm, paths, would.filter(path => preview || !filter || arm.tasks.get(path.slot).matched), shades.map(([place]) => place));
  drawNote(arm);
  keepReachable(arm);
}

/* The places of the tasks that nodes have lost, while these nodes are empty. */
function lostPlaces(arm) {
  const lost = node => scene.states.get(node)?.findLast(beat => isPast(beat) && ["lost", "stopped"].includes(beat.state));
  return arm.grid.side < LABELLED ? [] : [...new Map(arm.ghosts.filter(ghost => isPast(ghost) && !arm.crowds.get(ghost.node) && ghost.u >= lost(ghost.node)?.u)
    .map(ghost => [`${ghost.node} ${ghost.place}`, ghost])).values()];
}

function drawNode(arm, node, least, preview) {
  const { id, name } = node, crate = arm.nodes.get(id), { parts } = crate, used = tasksOn(arm, id), gain = preview?.gains.get(id), state = stateOf(id);
  const supposed = preview?.name === id && { loss: "lost", drain: "drained" }[preview.change], away = AWAY.includes(state) || supposed === "lost", numbers = arm.grid.label > 50 && !away;
  const cpu = percent(used.cpus + (gain?.cpus ?? 0), node.cpus), ram = percent(used.memory + (gain?.memory ?? 0), node.memory), label = describeNode(arm, node, least);
  parts.cpu.style.height = `${clamp(cpu, 0, 100)}%`; parts.memory.style.height = `${clamp(ram, 0, 100)}%`;
  write(parts.name, name); write(parts.tag, supposed ? `if ${supposed}` : tagOf(arm, node, least));
  write(parts.cpuText, numbers ? `CPU ${cpu} %` : ""); write(parts.memoryText, numbers ? `mem ${ram} %` : "");
  crate.classList.toggle("away", away);
  crate.classList.toggle("dim", isFilteredOut(arm, node) && !gain);
  crate.classList.toggle("topic", Boolean(lastEvent()?.nodes.includes(id)) || state === "silent");
  crate.classList.toggle("open", open?.arm === arm && open.node === id);
  if (crate.title !== label) { crate.title = crate.ariaLabel = label; crate.dataset.node = name }
}

/* Which tasks wait and why; once all is at rest, the rule of the strategy. */
function drawNote(arm) {
  const { note, grid } = arm, text = waitingText(arm), rule = !text && u >= scene.rest && scene.arms.length > 1, height = Math.max(grid.side, grid.shelf);
  const [x, y] = spot(arm, { node: null, place: arm.crowds.get(null) - 1 });
  write(note.firstChild, rule ? arm.rule : text);
  note.title = text;
  note.classList.toggle("rule", rule);
  note.style.cssText = rule ? "top:8px" : `top:${y - (height - grid.side) / 2}px;height:${height}px;width:${x - 8}px`;
  if (rule && note.offsetHeight > grid.air - 30) note.style.visibility = "hidden";
}
