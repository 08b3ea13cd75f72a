// The chart of a metric below the line of time, on the same axis, with a line for each strategy.

import { createElement, createSvgElement, setText } from "page/basics/elements.js";
import { capitalize, formatNumber } from "page/basics/text.js";

/** @import { SceneChart } from "page/scene/messages.js" */
/** @import { Scene } from "page/scene/scene.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */
/** @import { TimeAxis } from "page/time_line/axis.js" */

/** The number of classes `line0`, `line1`, ... in page.css. */
const LINE_STYLES = 4;
const PLOT_TOP = 3;
const PLOT_HEIGHT = 50;

/** @type {(value: number, unit: string) => string} */
const formatValue = (value, unit) =>
  `${Math.abs(value) >= 100 ? formatNumber(Math.round(value)) : Number(value.toPrecision(3))}${unit}`;

export class MetricChart {
  #unit;
  #series;
  #isOfWholeRun;

  /**
   * @param {Scene} scene
   * @param {TimeAxis} axis
   * @param {SceneChart} chart
   */
  constructor(scene, axis, { metric, title, unit = "", better, lines = [] }) {
    this.#unit = unit;
    this.#isOfWholeRun = lines.every((line) => line.length === 1);
    this.#series = lines.map((line) => ({
      points: line.map(([at, value]) => ({ at, position: scene.time.toPosition(at), value })),
      reading: createElement("span"),
      sampleTime: createElement("small"),
    }));
    const values = lines.flat().map(([, value]) => value);
    const low = Math.min(0, ...values);
    const high = Math.max(...values) || 1;
    const paths = this.#series.map(({ points }, index) => {
      // A value holds until the next one.
      const steps = points.map(({ position, value }, step) => {
        const y = (PLOT_TOP + (PLOT_HEIGHT * (high - value)) / (high - low)).toFixed(1);
        const x = axis.toX(position).toFixed(1);
        return step ? `H${x}V${y}` : `M${x} ${y}`;
      });
      const outline = steps.length ? `${steps.join("")}H${axis.width}` : "";
      return createSvgElement("path", { class: `line line${index % LINE_STYLES}`, d: outline });
    });
    // The plot is lower in a low window.
    const scale = { viewBox: `0 0 ${axis.width} ${PLOT_HEIGHT + 2 * PLOT_TOP}`, preserveAspectRatio: "none" };
    const plot = createSvgElement("svg", { role: "img", "aria-label": `${title}, over time`, ...scale });
    // The first strategy lies on top, because its line is the dashed one.
    plot.append(...paths.reverse());
    const keys = scene.arms.map(({ strategy }, index) => {
      const sample = createElement("i", { className: `line${index % LINE_STYLES}` });
      const { reading = "", sampleTime = "" } = this.#series[index] ?? {};
      const value = createElement("b", {}, reading, sampleTime);
      return createElement("span", { className: "key" }, sample, `${strategy} `, value);
    });
    const name = [createElement("b", {}, capitalize(title)), " ", createElement("code", {}, metric)];
    const heading = createElement("span", {}, ...name, better ? `, ${better} is better` : "");
    const limits = [high, low].map((value) =>
      createElement("span", {}, formatValue(value, unit.length > 2 ? "" : unit)),
    );
    const columns = [createElement("span", {}, ...limits), createElement("span", {}, plot)];
    this.elements = [
      createElement("div", { className: "legend" }, heading, ...keys),
      createElement("div", { className: "lane chart" }, ...columns),
    ];
  }

  /**
   * Write the last samples into the legend. One that is older than the picture gets its time.
   * @param {SceneView} view
   */
  draw(view) {
    for (const [index, { points, reading, sampleTime }] of this.#series.entries()) {
      const point = points.findLast(view.isPast);
      const isOld = point && !this.#isOfWholeRun && view.censuses[index]?.hasChangedSince(point.position);
      setText(reading, point ? formatValue(point.value, this.#unit) : "");
      setText(sampleTime, isOld ? ` at ${view.scene.toClock(point.at)}` : "");
    }
  }
}
