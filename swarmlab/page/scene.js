/* Reads a scene, and its news.
   `at` is a second in the cluster, `u` a second of playback: quiet times are shortened, so that every event can be seen. Events
   within a second are one moment. `u` follows from the events alone, not from when the page has received them. */

const FLIGHT = .9, RISE = .6, DROP = .3, REST = 3;
/* With more nodes or tasks, a node is a cell of a map. */
const needsMap = scene => scene.nodes.length > 150 || scene.arms.some(arm => arm.size > 1500 || arm.tracks.size > 4000);

/* Restore what `packed_scene.py` has packed: nodes, panels, and for each of these [slot, node, state] at the start. */
function unpack({ nodes: rows, shapes, panels, services }) {
  const nodes = rows.map(([id, name, shape]) => ({ ...shapes[shape], id, name })), order = new Map(services.map(({ name }, index) => [name, index]));
  const starts = panels.map(({ places }) => {
    const runs = Object.entries(places).flatMap(([state, byService]) => Object.entries(byService).map(([service, run]) => ({ state, service, run })));
    return runs.sort((a, b) => order.get(a.service) - order.get(b.service)).flatMap(({ state, service, run }) => {
      let end = 0;
      return run.map(place => {
        end = place[0] ?? Number(end) + 1;
        return [`${service}.${end}`, nodes[place[1] ?? place].id, state];
      });
    });
  });
  const changesOf = ({ changes, shapes }) => changes.map(([end, node, shape]) => ({ ...shapes[shape], slot: `${shapes[shape].slot}.${end}`, to: nodes[node]?.id }));
  return { nodes, starts, panels: panels.map(panel => ({ ...panel, changes: changesOf(panel) })) };
}

/* The scene that the server sends, as the page plays it. Absent fields have their defaults. */
function readScene(data, live = false, map = false) {
  const { nodes, starts, panels } = unpack(data), scene = {
    live, began: data.began, end: data.end, charts: data.charts, waiting: data.waiting, version: 0, moments: [newMoment(data.start, 0)],
    beats: [], services: new Map(), nodes: [], byId: new Map(), states: new Map(), length: 1, rest: 0,
  };
  scene.arms = panels.map(({ strategy, rule, since }, index) => ({
    strategy, rule, since, tracks: new Map(), piles: new Map(), shelf: [], ghosts: [], changes: [], says: [], most: 1, size: starts[index].length,
    touched: [], conditions: new Map(), births: [], troubles: new Map(), news: [], arrivals: new Map(),
  }));
  addObjects(scene, { nodes, services: data.services });
  scene.map = map || needsMap(scene);
  scene.arms.forEach((arm, index) => {
    arm.size = 0;
    for (const [slot, to, state] of starts[index]) {
      place(scene, arm, { slot, to }, -9, 0);
      if (state) arm.conditions.set(slot, [{ u: -9, state, fails: false }]);
    }
  });
  addChanges(scene, { beats: data.beats, panels });
  return !scene.map && needsMap(scene) ? readScene(data, live, true) : scene;
}

function addObjects(scene, { nodes = [], services = [] }) {
  for (const node of nodes) {
    const known = entry(scene.byId, node.id, () => scene.nodes[scene.nodes.push({ state: "" }) - 1]);
    Object.assign(known, { group: "", cpus: 0, memory: 0, labels: {}, text: "" }, node);
  }
  for (const service of services) {
    const index = scene.services.get(service.name)?.index ?? scene.services.size;
    scene.services.set(service.name, { cpus: 0, memory: 0, ...service, index });
    for (const arm of scene.arms) for (const slot of arm.byService?.get(service.name)?.slots ?? []) arm.touched.push(slot);
  }
}

/* `moves` and `sent`: how many tasks get a node in this moment, and how many of them have set out, for each strategy. */
const newMoment = (at, u) => ({ at, u, moves: [], sent: [] });
const momentOf = (scene, at) => scene.moments.findLast(moment => moment.at <= at) ?? scene.moments[0];
/* Seconds after the first task of a moment at which another one sets out. */
const stagger = order => .36 * Math.log1p(order);
const spanOf = moment => stagger(Math.max(1, ...moment.moves.filter(Boolean)) - 1) + .3;
/* Seconds of playback for a quiet time, and the other way round. */
const shortened = seconds => seconds < 1 ? seconds : 1 + .1 * Math.log2(seconds);
const lengthened = seconds => seconds < 1 ? seconds : 2 ** ((seconds - 1) / .1);

/* The time between two moments passes evenly. In a live scene the next moment is not known, so it passes ever faster. */
function playbackAt(scene, at) {
  const index = Math.max(0, scene.moments.findLastIndex(moment => moment.at <= at)), here = scene.moments[index], since = Math.max(0, at - here.at);
  if (scene.live) return here.u + shortened(since);
  const next = scene.moments[index + 1] ?? scene.last;
  return here.u + clamp(since / (next.at - here.at)) * (next.u - here.u);
}
function secondAt(scene, u) {
  const index = Math.max(0, scene.moments.findLastIndex(moment => moment.u <= u + 1e-6)), here = scene.moments[index], since = Math.max(0, u - here.u);
  const next = scene.moments[index + 1] ?? scene.last;
  return scene.live ? Math.min(here.at + lengthened(since), next.at) : here.at + clamp(since / (next.u - here.u)) * (next.at - here.at);
}

/* Events of nodes, new places and the first and last trouble of a service are moments. A crash loop makes no more of them. */
function addMoments(scene, beats, panels) {
  const begun = new Set([...scene.arms[0]?.troubles ?? []].filter(([, all]) => all.at(-1).say).map(([service]) => service));
  const turns = (panels[0]?.troubles ?? []).filter(({ service, say }) => begun.has(service) !== Boolean(say) && (say ? begun.add(service) : begun.delete(service)));
  const moves = panels.flatMap(({ changes = [] }, arm) => changes.filter(change => !change.stays && !change.restarts).map(({ at, to }) => ({ at, to, arm })));
  for (const { at, to, arm } of [...beats, ...moves, ...turns].sort((a, b) => a.at - b.at)) {
    const last = scene.moments.at(-1);
    if (at - last.at > 1) scene.moments.push(newMoment(at, last.u + Math.max(shortened(at - last.at), spanOf(last) + (scene.live ? .6 : 0))));
    const { moves } = momentOf(scene, at);
    if (to) moves[arm] = (moves[arm] ?? 0) + 1;
  }
  const last = scene.moments.at(-1);
  scene.last = { at: scene.live ? Math.max(scene.last?.at ?? scene.end, last.at) : Math.max(scene.end, last.at + REST), u: last.u + spanOf(last) + REST };
}

/* Add events of nodes, places of tasks and sentences, which may come from several strategies. Return `u` of the first. */
function addChanges(scene, { beats = [], panels = [] }) {
  let first = Infinity, last = scene.length;
  const note = (u, at) => { first = Math.min(first, u); last = Math.max(last, u); scene.last.at = Math.max(scene.last.at, at); return u };
  addMoments(scene, beats, panels);
  for (const { at, say, nodes = [], state = "", mark = "", replaces } of beats) {
    if (replaces) for (const node of scene.beats.pop().nodes) scene.states.get(node).pop();
    const beat = { u: note(momentOf(scene, at).u, at), at, say, nodes, state, mark };
    scene.beats.push(beat);
    for (const node of nodes) entry(scene.states, node, () => []).push(beat);
  }
  panels.forEach(({ changes = [], troubles = [], says = [] }, index) => {
    const arm = scene.arms[index];
    for (const change of [...changes, ...troubles].sort((a, b) => a.at - b.at)) {
      const { at, slot, to, stays, restarts, state = "" } = change, moment = momentOf(scene, at), order = moment.sent[index] ?? 0;
      if (!slot) { addTrouble(arm, change, note(playbackAt(scene, at), at)); continue }
      const due = stays || restarts ? playbackAt(scene, at) : moment.u + (to ? stagger(order) : 0), stop = arm.tracks.get(slot)?.at(-1);
      const u = note(Math.max(due, arm.tracks.get(slot)?.findLast(each => !each.slide).u ?? 0), at);
      if (!stays) place(scene, arm, change, u, at); else if (!to) stop.why = change.why ?? "";
      if (to && !stays && !restarts) { moment.sent[index] = order + 1; entry(arm.arrivals, moment, () => []).push(arm.tracks.get(slot).at(-1)) }
      addCondition(arm, slot, u, { state });
    }
    for (const { at, say } of says) arm.says.push({ u: note(playbackAt(scene, at), at), say });
  });
  const moment = scene.moments.at(-1);
  scene.rest = moment.u + spanOf(moment) - .3 + FLIGHT;
  scene.length = scene.live ? Math.max(scene.rest, last + DROP) : scene.last.u;
  scene.version++;
  return first;
}

const addChange = (arm, change) => arm.changes.splice(arm.changes.findLastIndex(each => each.u <= change.u) + 1, 0, change);
/* The state of a slot's task, and whether its tasks fail again and again. */
function addCondition(arm, slot, u, news) {
  arm.touched.push(slot);
  if (!arm.conditions.has(slot) && !news.state && !news.fails) return;
  const all = entry(arm.conditions, slot, () => []);
  all.push({ state: "", fails: false, ...all.at(-1), ...news, u });
  addChange(arm, { u, slot });
}
function addTrouble(arm, { at, service, say = "", severe = false, slots = [], failures = 0, removed = false }, u) {
  const all = entry(arm.troubles, service, () => []), last = all.at(-1);
  all.push({ u, at, service, say, severe, slots, failures, began: last?.say ? last.began : u });
  if (Boolean(last?.say) !== Boolean(say)) {
    const word = removed ? "was removed" : !say ? "recovers" : slots.length ? "fails" : "in trouble";
    arm.news.push({ u, at, mark: `${service} ${word}`, say: say || `${service} ${removed ? "was removed" : "is no longer in trouble"}.` });
  }
  for (const slot of last?.slots ?? []) if (!slots.includes(slot)) addCondition(arm, slot, u, { fails: false });
  for (const slot of slots) if (!last?.slots.includes(slot)) addCondition(arm, slot, u, { fails: true });
}

/* A track is all places that a task has had, each with the moment when the task set out for it. The page follows from the
   tracks and from `u` alone, so time can be dragged in both directions. */
function place(scene, arm, { slot, to = null, why = "", moved = false, gone = false, restarts = false }, u, at) {
  const track = entry(arm.tracks, slot, () => []), last = track.at(-1), existed = Boolean(last && !last.gone);
  if (existed && !scene.map) {
    const old = last.node ? arm.piles.get(last.node) : arm.shelf;
    old.splice(old.indexOf(slot), 1);
    if (!to && !gone && last.node) arm.ghosts.push({ u, slot, node: last.node, place: old.length });
    old.forEach((other, place) => {  // Those above fall into the gap.
      const stops = arm.tracks.get(other), stop = stops.at(-1);
      if (stop.place !== place) stops.push({ ...stop, u: Math.max(stop.u, u + DROP), took: DROP, place, slide: true });
    });
  }
  const from = track.findLast(stop => stop.node)?.node, first = !from || !existed;
  const pile = gone || scene.map ? [] : to ? entry(arm.piles, to, () => []) : arm.shelf;
  track.push({
    slot, u, at, took: u < 0 || gone ? 0 : to ? FLIGHT : RISE, node: to, place: pile.push(slot) - 1, why, from, moved, gone, first,
    travels: Boolean(to) && !first && !restarts,
  });
  arm.size += !gone - existed;
  if (to) arm.most = Math.max(arm.most, pile.length);
  arm.touched.push(slot);
  if (u < 0) return;
  if ((first && to) || gone) arm.births.push({ u, at });
  addChange(arm, { u, slot, stop: track.at(-1) });
}
