/* Search, the filter of the picture, and the address of the page. */

/* #open=task:api.6&if=drain&find=nginx&u=9.5&theme=dark */
const address = new URLSearchParams(location.hash.slice(1));
/* The key for log lines leaves the address, so that a copied link does not have it. The tab keeps it. */
function takeKey(given) {
  if (!given.has("key")) return;
  sessionStorage.setItem("key", given.get("key")); address.delete("key");
  history.replaceState(null, "", `#${address}`);
}

let words = [];
/* All by which a service or a node is found. */
function textOf(object) {
  const { name, image = "", stack = "", group = "", labels = {} } = object;
  return object.text ||= [name, image, stack, group, ...Object.entries(labels).map(pair => pair.join("="))].join(" ").toLowerCase();
}
const hasWords = (...parts) => words.every(word => parts.some(part => part.includes(word)));
const nodeMatches = node => hasWords(textOf(node), stateOf(node.id));
const ownText = task => task.text ??= `${task.slot.toLowerCase()} ${task.kind} ${task.kind === "waits" ? "pending" : KINDS[task.kind]}`;
const taskMatches = task => hasWords(ownText(task), textOf(task.service), task.stop.node ? textOf(scene.byId.get(task.stop.node)) : "");
const isFilteredOut = (arm, node) => filter !== null && !tasksOn(arm, node.id).matched && !(words.length && nodeMatches(node));

/* What does not match the search fades; without one, what does not belong to the open service. */
function setFilter() {
  const service = open?.service, key = JSON.stringify([words, !words.length && service]);
  if (setFilter.key === key) return;
  setFilter.key = key;
  filter = words.length ? taskMatches : service ? task => task.service.name === service : null;
  scene.arms.forEach(matchAgain);
}

function find(text) {
  words = ($("#find").value = text).toLowerCase().split(/\s+/).filter(Boolean);
  setFilter(); keepAddress(); draw();
}

/* The first tasks that match: the one with this very name, then those that match by themselves, then by service or node. */
function foundTasks(arm) {
  const ranks = [[], [], []];
  for (const task of arm.tasks.values()) if (task.matched) {
    const rank = ranks[task.slot.length === words[0].length && ownText(task).startsWith(words[0]) ? 0 : hasWords(ownText(task)) ? 1 : 2];
    if (rank.length < 100) rank.push(task);
  }
  return ranks.flatMap(tasks => tasks.sort((a, b) => natural(a.slot, b.slot))).slice(0, 8);
}

function drawFound() {
  const [arm] = scene.arms, list = $("#found"), seen = [words, arm?.counts].join();
  if ((list.hidden = !words.length || !arm) || list.seen === seen) return;
  list.seen = seen;
  const first = all => all.sort((a, b) => (b.name.toLowerCase() === words[0]) - (a.name.toLowerCase() === words[0])).slice(0, 5);
  const rows = [
    ...first([...scene.services.values()].filter(service => hasWords(textOf(service)) && (arm.byService.get(service.name)?.slots.size || service.replicas === 0))).map(({ name, image = "" }) => ["service", name, image]),
    ...first(scene.nodes.filter(nodeMatches)).map(({ id, name }) => ["node", name, stateOf(id)]),
    ...foundTasks(arm).map(({ slot, stop, kind }) => ["task", slot, stop.node ? `on ${nameOf(stop.node)}, ${KINDS[kind]}` : KINDS[kind]]),
  ];
  fill(list, [rows, arm.all.matched], () => [...rows.map(([kind, name, more]) => {
    const row = el("button", {}, el("small", {}, `${kind} `), el("b", {}, name), el("small", {}, ` ${more}`));
    row.onclick = () => { find(""); openNamed(kind, name, $("#find")) };
    return row;
  }), el("p", { role: "status" }, rows.length ? `${plural(arm.all.matched, "task matches", "tasks match")}. The others fade until Escape.` : "Nothing has this name, image or label.")]);
}

function openNamed(kind, name, from, change) {
  const [arm] = scene.arms, id = kind === "node" ? scene.nodes.find(node => node.name === name)?.id : name;
  const known = { node: id, task: arm?.tracks.has(name), service: scene.services.has(name), list: Object.hasOwn(LISTS, name) }[kind];
  if (known && arm) openDetails({ [kind]: id, arm, change }, from);
}

/* The address has what is open and looked for, so that others see the same. A page inside a report has no address. */
function keepAddress() {
  const kind = open && ["task", "node", "service", "list"].find(each => open[each]);
  const values = { open: kind && `${kind}:${kind === "node" ? nameOf(open.node) : open[kind]}`, if: open?.change, find: $("#find").value };
  for (const [key, value] of Object.entries(values)) if (value) address.set(key, value); else address.delete(key);
  if (location.protocol !== "about:") history.replaceState(null, "", `#${address}`);
}
function followAddress() {
  const given = new URLSearchParams(location.hash.slice(1)), [kind, ...name] = (given.get("open") ?? "").split(":");
  takeKey(given);
  if (open) closeDetails();
  find(given.get("find") ?? "");
  if (name.length) openNamed(kind, name.join(":"), $("#find"), given.get("if"));
}
