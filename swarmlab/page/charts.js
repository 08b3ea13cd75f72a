/* Metrics below the line of time, with a line for each strategy. They share its axis. */

const figure = (value, unit = "") => `${Math.abs(value) >= 100 ? numeral(Math.round(value)) : +value.toPrecision(3)}${unit}`;

function buildChart(chart) {
  const { metric, title, unit, better, lines } = chart, values = lines.flat().map(([, value]) => value);
  const low = Math.min(0, ...values), high = Math.max(...values) || 1, svg = svgEl("svg", { role: "img", "aria-label": `${title}, over time` });
  chart.points ??= lines.map(line => line.map(([at, value]) => ({ u: playbackAt(scene, at), value })));
  chart.readings = lines.map(() => el("b"));
  /* A value holds until the next one. The first strategy lies on top: it is the dashed one. */
  svg.append(...chart.points.map((points, index) => svgEl("path", {
    class: `line line${index % 4}`,
    d: points.map(({ u, value }, i) => `${i ? `H${xOf(u).toFixed(1)}V` : "M0 "}${(3 + 50 * (high - value) / (high - low)).toFixed(1)}`).join("") + (points.length ? `H${timeWidth}` : ""),
  })).reverse());
  const keys = scene.arms.map((arm, index) => el("span", { className: "key" }, el("i", { className: `line${index % 4}` }), `${arm.strategy} `, chart.readings[index]));
  const heading = el("span", {}, el("b", {}, capital(title)), " ", el("code", {}, metric), better ? `, ${better} is better` : "");
  const scale = el("span", {}, ...[high, low].map(value => el("span", {}, figure(value, unit?.length > 2 ? "" : unit))));
  return [el("div", { className: "legend" }, heading, ...keys), el("div", { className: "lane chart" }, scale, el("span", {}, svg))];
}

function drawCharts() {
  for (const { points, readings, unit } of scene.charts) points.forEach((line, index) => {
    const point = line.findLast(isPast) ?? line[0];
    write(readings[index], point ? figure(point.value, unit) : "");
  });
}
