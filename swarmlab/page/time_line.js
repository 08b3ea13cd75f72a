/* The line of time, and playback. */

let playing = false, timeWidth = 0, lastFrame = 0, pendingFrame = 0;
const ruler = document.createElement("canvas").getContext("2d");
function textWidth(text) {
  ruler.font = `600 13px ${ruler.family ??= getComputedStyle(document.body).fontFamily}`;
  return ruler.measureText(text).width;
}
const lane = (name, label, ...items) => el("div", { className: `lane ${name}` }, el("span", {}, label), el("span", {}, ...items));
const xOf = moment => timeWidth * moment / scene.length;

/* Labels as [x, width, ...], moved into the line. Of two that would lie on each other, the later one stays. */
function thin(labels) {
  let next = timeWidth + 12;
  return labels.reverse().flatMap(([x, width, ...rest]) => {
    const left = Math.min(x, timeWidth - width);
    if (left + width + 10 > next || left < -40) return [];
    next = left;
    return [[left, width, ...rest]];
  }).reverse();
}

/* A task that lost its node starts again elsewhere; only a running one is moved. */
const wordFor = stops => stops.every(stop => stop.first) ? "started" : stops.some(stop => stop.moved) ? "moved" : stops.some(stop => stop.first) ? "placed" : "restarted";

/* Tasks that got a node: squares and a word, a bar and a number, or the bar alone, as there is room before the next ones. */
function arrivalMarks(arm, end) {
  const groups = [];
  for (const moment of scene.moments) {
    const stops = arm.arrivals.get(moment), x = xOf(moment.u);
    if (stops && x - (groups.at(-1)?.x ?? -99) < 24) groups.at(-1).parts.push(stops); else if (stops) groups.push({ x, parts: [stops] });
  }
  return groups.map(({ x, parts }, index) => {
    const stops = parts.flat(), room = (groups[index + 1]?.x ?? end) - x - 6, number = numeral(stops.length), squares = 15 * stops.length;
    const each = stops.length <= 12 && squares + textWidth(number) + 5 < room, width = each ? squares : clamp(stops.length / 8, 6, clamp(room, 6, 60));
    const text = [`${number} ${wordFor(stops)}`, number].find(one => width + textWidth(one) + 7 < room);
    const bar = el("i", { className: stops.some(stop => stop.travels) ? "many moved" : "many", style: `width:${width}px` });
    return el("span", { className: "went", style: `left:${x}px` }, ...each ? stops.map(stop => el("i", { style: paint(serviceOf(stop.slot)) })) : [bar], text ? el("span", {}, text) : "");
  });
}

/* Times in which a node was away, as [from, to]. */
function outages() {
  const away = new Set(), found = [];
  for (const { u, nodes, state } of scene.beats) {
    const before = away.size;
    for (const node of nodes) if (["lost", "stopped"].includes(state)) away.add(node); else away.delete(node);
    if (!before && away.size) found.push([u, scene.length]); else if (before && !away.size) found.at(-1)[1] = u;
  }
  return found.slice(-50);
}

function buildTime() {
  timeWidth ||= $("#over").clientWidth;
  const events = allEvents().slice(-60), away = outages(), back = events.findLast(event => event.state === "back");
  const short = text => text.length > 28 ? `${text.slice(0, 14)}…${text.slice(-13)}` : text;
  const labels = thin(events.map(event => [xOf(event.u), textWidth(short(event.mark)) + 6, short(event.mark), event]));
  const times = labels.length > 1 ? [scene.moments[0], ...labels.map(label => label[3])] : scene.moments.slice(-60);
  const ticks = thin(times.map(({ u, at }) => [xOf(u) - textWidth(toClock(at)) / 2, textWidth(toClock(at)) + 16, toClock(at)]));
  const lanes = scene.arms.map(arm => {
    const rests = back && !scene.live && ![...arm.arrivals.keys()].some(moment => moment.u >= back.u), x = rests ? Math.max(xOf(back.u) + 8, Math.min(xOf(back.u + 1), timeWidth - 100)) : timeWidth;
    return lane("", arm.strategy, ...away.map(([from, to]) => el("span", { className: "outage", style: `left:${xOf(from)}px;width:${xOf(to - from)}px` })), ...arrivalMarks(arm, x),
      rests ? el("span", { className: "none", style: `left:${x}px` }, ["nothing moves", "none"].find(text => x + textWidth(text) * .9 < timeWidth) ?? "") : "");
  });
  $("#lanes").replaceChildren(
    lane("top", "", ...events.map(event => el("i", { style: `left:${xOf(event.u)}px` })), ...labels.map(([x, , text]) => el("span", { className: "mark", style: `left:${x}px` }, text))),
    ...lanes, ...scene.charts.flatMap(buildChart),
    lane("clock", "", ...ticks.map(([x, width, text]) => el("span", { className: "tick", style: `left:${x}px`, middle: x + width / 2 - 8 }, text))));
  $("#seek").max = Math.ceil(100 * scene.length) / 100;
}

function drawTime(headline) {
  const clock = following ? "now" : toClock(secondAt(scene, u)), x = xOf(u);
  $("#now").style.left = `${x}px`;
  $("#now").dataset.clock = clock;
  for (const tick of document.querySelectorAll(".tick")) tick.hidden = Math.abs(tick.middle - x) < 8 * clock.length + 22;
  $("#seek").value = u;
  $("#seek").ariaValueText = `${clock}, ${headline}`;
  $("#present").hidden = !scene.live || following;
  $("#play").className = playing || following ? "on" : "";
  $("#play").ariaLabel = playing || following ? "Pause" : "Play";
  drawCharts();
}

function seekByKey(event) {
  const to = {
    ArrowLeft: u - .25, ArrowDown: u - .25, ArrowRight: u + .25, ArrowUp: u + .25,
    PageUp: scene.moments.find(moment => moment.u > u + .01)?.u, PageDown: scene.moments.findLast(moment => moment.u < u - .01)?.u,
  }[event.key];
  if (to !== undefined) { event.preventDefault(); goTo(to) }
}
function goTo(moment) { playing = false; u = clamp(moment, 0, scene.length); following = scene.live && u >= scene.length - .01; draw() }
function togglePlay() {
  const on = !playing && !following;
  following = false;
  play(on); draw();
}
function play(on) {
  playing = on;
  if (on && u >= scene.length && !scene.live) u = 0;
  lastFrame = performance.now();
  cancelAnimationFrame(pendingFrame);
  if (on) pendingFrame = requestAnimationFrame(frame);
}
function frame(time) {
  if (!playing) return;
  u = Math.min(scene.length, u + Math.max(0, time - lastFrame) / 1000);
  lastFrame = time;
  if (u < scene.length) pendingFrame = requestAnimationFrame(frame); else { playing = false; following = scene.live }
  draw();
}
