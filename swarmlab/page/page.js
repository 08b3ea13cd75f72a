/* Puts the parts together, and starts the page. */

const scenes = new Map();
let theme;
const isDark = () => theme === "dark";
function setTheme(name) {
  document.documentElement.dataset.theme = theme = name;
  write($("#theme"), isDark() ? "Light" : "Dark");
}

function buildArm(arm) {
  Object.assign(arm, {
    stage: el("div", { className: "stage", role: "group", ariaLabel: "Nodes and tasks. Arrow keys go from one to the next." }), verdict: el("span", { ariaLive: "polite" }),
    note: el("div", { className: "note" }, el("span")), plan: el("div", { className: "plan", role: "status" }), offer: el("p", { className: "offer", hidden: !scene.live }),
  });
  resetCensus(arm);
  (scene.map ? buildMap : buildCrates)(arm);
  arm.stage.append(arm.plan);
  const strategy = el("small", {}, isShadow(arm) ? "shadow strategy " : "strategy ", el("code", {}, arm.strategy));
  return el("section", { className: "arm", ariaLabel: `strategy ${arm.strategy}` }, el("h2", {}, strategy, arm.verdict), arm.offer, arm.stage);
}
function build() {
  $("#arms").replaceChildren(...scene.arms.map(buildArm));
  layOut();
}

/* The picture gets the room that sentences and the line of time leave. */
function layOut() {
  timeWidth = 0;
  buildTime(); drawTexts();
  scene.arms.forEach(scene.map ? layOutMap : layOutCrates);
  layOut.sizes = stageSizes();
  draw();
}
const stageSizes = () => [innerWidth, innerHeight, ...scene.arms.flatMap(({ stage }) => [stage.clientWidth, stage.clientHeight])].join();
const resizes = new ResizeObserver(() => requestAnimationFrame(() => { if (layOut.sizes !== stageSizes()) layOut() }));

function drawTexts() {
  scene.arms.forEach(takeCensus);
  /* Sentences change with counts and events, not with each frame. */
  const [first] = scene.arms, key = [scene.version, following, lostSince, innerWidth, scene.beats.findLastIndex(isPast), troublesOf(first).map(each => each.at),
    scene.arms.map(arm => [arm.counts, arm.says.findLastIndex(isPast), arm.since > secondAt(scene, u)])].join();
  if (scene.said !== key) {
    scene.said = key; scene.headline = drawSentences();
    if (scene.live) scene.arms.forEach(drawOffer);
  }
  drawTime(scene.headline); drawFound();
}
function draw() {
  drawTexts();
  const preview = shownPreview();
  for (const arm of scene.arms) {
    const own = arm === scene.arms[0] ? preview : undefined;
    (scene.map ? drawMap : drawCrates)(arm, own);
    write(arm.plan, own?.say ?? "");
  }
  const key = open && [scene.said, open.change, openQuestions().map(question => answers.get(keyOf(question))?.until)].join();
  if (open && open.drawn !== key) { open.drawn = key; drawDetails() }
}

/* Show a scene: a live one at its end, another one from its start. */
function begin(name) {
  const before = scene, second = before?.live && !following ? before.began + secondAt(before, u) : Infinity;
  scene = scenes.get(name);
  const again = before?.live && scene.live, was = again && open, still = calm.matches || scene.live;
  for (const button of $("#scenes").children) button.ariaPressed = button.value === name;
  u = !still ? 0 : again && second < Infinity ? Math.min(scene.length, playbackAt(scene, second - scene.began)) : scene.length;
  following = scene.live && !(again && second < Infinity);
  open = pointed = null; setFilter.key = "";
  play(!still); setFilter(); build();
  resizes.disconnect();
  for (const element of [$("#arms"), ...scene.arms.map(arm => arm.offer), ...scene.arms.map(arm => arm.verdict.parentNode)]) resizes.observe(element);
  /* What was open stays open when a live scene is read again. */
  const arm = was && scene.arms[before.arms.indexOf(was.arm)], remains = arm && (was.list || arm.tracks.has(was.task) || scene.byId.has(was.node) || scene.services.has(was.service));
  if (before) showDetails(remains ? { ...was, arm, drawn: "" } : null);
}
async function choose(name) {
  if (!scenes.has(name)) {
    const button = $("#scenes [value=story]");
    write(button, "The story is being simulated…");
    try { scenes.set(name, readScene(await (await fetch("/page/story")).json())) } finally { write(button, "The story") }
  }
  begin(name);
}

/* Paper shows the end, in light colours. */
function preparePrint() {
  let before;
  onbeforeprint = () => { before = [theme, u]; setTheme("light"); goTo(scene.length) };
  onafterprint = () => { setTheme(before[0]); goTo(scene.live ? scene.length : before[1]); layOut() };
  matchMedia("print").onchange = layOut;
}

async function start() {
  takeKey(address);
  setTheme(address.get("theme") ?? (matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light"));
  const given = JSON.parse($("#scene").textContent);
  if (given) scenes.set("story", readScene(given));
  else {
    await new Promise(resolve => follow(live => { scenes.set("live", live); if (scene?.live) begin("live"); resolve() }));
    $("#scenes").append(...[["live", "Live cluster"], ["story", "The story"]].map(([value, name]) => el("button", { value, onclick: () => choose(value) }, name)));
    $("#first").append(command("swarmlab service create --name web --replicas 3 nginx"));
  }
  await choose(given || address.get("scene") === "story" ? "story" : "live");
  if (address.has("u")) goTo(Number(address.get("u")) || 0);
  followAddress(); preparePrint();
  onhashchange = followAddress;
  onresize = layOut;
  $("#play").onclick = togglePlay;
  $("#present").onclick = () => { goTo(scene.length); $("#play").focus() };
  $("#history").onclick = event => openNamed("list", "history", event.target);
  $("#theme").onclick = () => { setTheme(isDark() ? "light" : "dark"); draw() };
  $("#close").onclick = closeDetails;
  $("#find").oninput = event => find(event.target.value);
  $("#found").onmousedown = event => event.preventDefault();  // The list closes without the focus, and some browsers give a button none.
  $("#seek").oninput = event => goTo(Number(event.target.value));
  $("#seek").onkeydown = seekByKey;
}
start();
