/* Follows a live cluster: its scene so far, then what changes. */

/* When the cluster has answered the last time, while it does not; else null. */
let lostSince = null;
/* The server sends a sign of life every 15 seconds. */
const SILENCE = 40_000;
/* Playback is at most this many seconds behind. */
const LAG = 4;

/* Read the scene and its news, again and again. Calls `onScene` with each scene. */
async function follow(onScene) {
  for (let answered = new Date(); ; await sleep(lostSince ? 2000 : 300 + 700 * Math.random())) {
    const data = await fetch("/page/state?packed", { signal: AbortSignal.timeout(SILENCE) }).then(answer => answer.json()).catch(() => null);
    if (data) { answered = new Date(); setLost(null); onScene(readScene(data, true)) }
    if (!data || !await listen(data.version, () => answered = new Date())) setLost(answered);
  }
}

/* Receive news. Resolves to true once the scene has to be read again, and to false once the server is gone. */
function listen(version, onMessage) {
  const source = new EventSource(`/page/changes?after=${version}`);
  let timer;
  return new Promise(resolve => {
    const watch = () => { clearTimeout(timer); timer = setTimeout(resolve, SILENCE, false) };
    source.onerror = () => resolve(false);
    source.onmessage = ({ data }) => {
      const news = JSON.parse(data);
      watch(); onMessage();
      if (news.again || news.version && !receive(news)) resolve(true);
    };
    watch();
  }).finally(() => { clearTimeout(timer); source.close() });
}

function setLost(since) {
  lostSince = since;
  write($("#lost"), since ? `The cluster has not answered since ${since.toLocaleTimeString("en-GB")}. This is its last known state. The page keeps trying.` : "");
  if (scene) draw();
}

/* Add news to the live scene. Returns false if the cluster has outgrown its picture. */
function receive(news) {
  const live = scenes.get("live"), count = live.nodes.length;
  addObjects(live, news);
  live.waiting = news.waiting ?? live.waiting;
  const first = addChanges(live, news);
  if (scene === live) {
    if (following) u = calm.matches || document.hidden ? live.length : Math.max(u, live.length - LAG, playing ? 0 : Math.min(first, live.length));
    if (live.nodes.length !== count) build(); else if (live.map && !news.nodes) { buildTime(); draw() } else layOut();
    if (following && !playing && u < live.length) play(true);
  }
  return live.map || !needsMap(live);
}
