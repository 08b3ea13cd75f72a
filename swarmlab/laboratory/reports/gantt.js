// Draws the Gantt charts of gantt.py: one for each arm, all on one time axis that can be zoomed.
//
// A chart has a box for each period in which a job ran, and below the boxes a strip with the number of waiting jobs.
// Times are seconds. Names come from the workload, so they are only ever set as text.

/** @typedef {[name: string, user: string, size: number, arrival: number, end: number | null]} JobRow */
/** @typedef {[job: number, start: number, end: number, bottom: number, height: number]} BoxRow */
/** @typedef {{name: string, jobs: JobRow[], boxes: BoxRow[]}} ArmRows */
/**
 * @typedef {object} Job
 * @property {string} name
 * @property {string} user
 * @property {number} size
 * @property {number} arrival
 * @property {number | null} end
 * @property {Map<number, number>} periods The end for each start.
 * @property {Map<number, number>} sizes The size at each start.
 * @property {number} wait Infinite if the job has no start.
 */
/** @typedef {{job: Job, start: number, end: number, bottom: number, height: number}} Box */
/** @typedef {ReturnType<typeof readArm>} Arm */
/** @typedef {[x: number, y: number, width: number, height: number]} Rectangle */

// Pixels: the labels at the left, and from the top the boxes, a gap, the strip and the axis.
const LABELS_WIDTH = 56;
const BOXES_HEIGHT = 220;
const STRIP_HEIGHT = 44;
const AXIS_Y = BOXES_HEIGHT + 14 + STRIP_HEIGHT;
const CHART_HEIGHT = AXIS_Y + 20;
const MIN_TICK_DISTANCE = 90;
/** A shorter drag is a click. */
const MIN_DRAG = 4;

const MIN_SHOWN_SECONDS = 10;
const DAY = 86_400;
const UNIT_SECONDS = { d: DAY, h: 3600, min: 60, s: 1 };
const TICK_SECONDS = [1, 5, 15, 60, 300, 900, 3600, 10_800, 21_600].concat(
  [1, 2, 5, 10, 30, 100, 365].map((days) => days * DAY),
);
const LONGEST_WAITS = { below: Infinity, label: "longer", colour: "#b8323c" };
const WAIT_CLASSES = [
  { below: 1, label: "none", colour: "#9db7cf" },
  { below: 60, label: "below 1 min", colour: "#4f9bc4" },
  { below: 3600, label: "below 1 h", colour: "#e3c14b" },
  { below: DAY, label: "below 1 d", colour: "#e0801f" },
  LONGEST_WAITS,
];
/** Hues at multiples of this angle stay far from each other. */
const GOLDEN_ANGLE = 137.5;
/** Each button shifts the middle by a share of the shown time, and multiplies that time. */
const ZOOM_BUTTONS = [
  { label: "Zoom in", shift: 0, factor: 1 / 3 },
  { label: "Zoom out", shift: 0, factor: 3 },
  { label: "Earlier", shift: -0.5, factor: 1 },
  { label: "Later", shift: 0.5, factor: 1 },
  { label: "All", shift: 0, factor: Infinity },
];

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Element} parent
 * @param {Tag} tag
 * @param {Partial<HTMLElementTagNameMap[Tag]>} properties
 * @returns {HTMLElementTagNameMap[Tag]}
 */
function appendElement(parent, tag, properties = {}) {
  return parent.appendChild(Object.assign(document.createElement(tag), properties));
}

/** @param {HTMLCanvasElement} canvas */
function penOf(canvas) {
  const pen = canvas.getContext("2d");
  if (!pen) throw new Error("the browser cannot draw on a canvas");
  return pen;
}

/**
 * Return the highest value, at least 0. There may be more items than `Math.max` takes arguments.
 * @template Item
 * @param {Item[]} items
 * @param {(item: Item) => number} toValue
 */
const highest = (items, toValue) => items.reduce((most, item) => Math.max(most, toValue(item)), 0);

/** @param {number} seconds */
function formatDuration(seconds, mostUnits = 2) {
  const parts = [];
  let rest = Math.round(seconds);
  for (const [unit, size] of Object.entries(UNIT_SECONDS)) {
    if (rest >= size) parts.push(`${Math.floor(rest / size)} ${unit}`);
    rest %= size;
  }
  return parts.slice(0, mostUnits).join(" ") || "0 s";
}

/** @param {ArmRows} rows */
function readArm(rows) {
  /** @type {Job[]} */
  const jobs = rows.jobs.map(([name, user, size, arrival, end]) => {
    return { name, user, size, arrival, end, periods: new Map(), sizes: new Map(), wait: Infinity };
  });
  /** @type {Box[]} */
  const boxes = rows.boxes.map(([index, start, end, bottom, height]) => {
    const job = jobs[index];
    if (!job) throw new Error(`a box belongs to job ${index} of ${jobs.length}`);
    if (!job.periods.size) job.wait = start - job.arrival;
    job.periods.set(start, end);
    if (end > start) job.sizes.set(start, (job.sizes.get(start) ?? 0) + height);
    return { job, start, end, bottom, height };
  });
  const lastEnd = highest(boxes, (box) => box.end);
  return {
    name: rows.name,
    jobs,
    boxes,
    jobsByName: new Map(jobs.map((job) => [job.name, job])),
    queue: countWaitingJobs(jobs).filter(({ at }) => at < lastEnd),
    end: Math.max(
      lastEnd,
      highest(jobs, (job) => job.arrival),
    ),
  };
}

/**
 * Return the number of waiting jobs after each change. A job waits again after a period that is not its last.
 * @param {Job[]} jobs
 */
function countWaitingJobs(jobs) {
  const changes = [];
  for (const job of jobs) {
    if (!job.size) continue;
    changes.push({ at: job.arrival, step: 1 });
    if (job.end !== null && !job.periods.size) changes.push({ at: job.end, step: -1 });
    for (const [start, end] of job.periods) {
      changes.push({ at: start, step: -1 }, { at: end, step: end === job.end ? 0 : 1 });
    }
  }
  changes.sort((a, b) => a.at - b.at || a.step - b.step);
  let count = 0;
  return changes.map(({ at, step }) => {
    count += step;
    return { at, count };
  });
}

/**
 * Return the different sizes at which a job ran, the smallest first.
 * @param {Job} job
 */
function listSizes({ sizes }) {
  return [...new Set([...sizes.values()].map((size) => Number(size.toFixed(3))))].sort((a, b) => a - b);
}

/**
 * @param {Job} job
 * @param {string} resource
 */
function describeJob(job, resource) {
  const { name, user, size, end, periods, wait } = job;
  const held = listSizes(job);
  const range = held.length < 2 ? (held[0] ?? size) : `${held[0]} to ${held.at(-1)}`;
  const subject = `job ${name}${user && ` of user ${user}`}, ${range} ${resource}`;
  if (!periods.size) return `${subject}: has no start here`;
  const ran = formatDuration([...periods].reduce((total, [start, stop]) => total + stop - start, 0));
  const parts = periods.size > 1 ? ` in ${periods.size} periods` : "";
  return `${subject}: waited ${formatDuration(wait)}, ran ${ran}${parts}${end === null ? ", has not ended" : ""}`;
}

/** What the charts of all arms share: their scales, the time that is shown, and the pointer. */
class GanttView {
  from = 0;
  /** @type {string | undefined} The name of the job under the pointer. */
  pointedJob;
  /** @type {{from: number, to: number} | null} */
  drag = null;

  /**
   * @param {string} resource
   * @param {Arm[]} arms
   */
  constructor(resource, arms) {
    this.resource = resource;
    this.end = highest(arms, (arm) => arm.end) || 1;
    this.until = this.end;
    this.mostUsed = highest(arms, (arm) => highest(arm.boxes, (box) => box.bottom + box.height)) || 1;
    this.mostWaiting = highest(arms, (arm) => highest(arm.queue, (step) => step.count)) || 1;
    const users = [...new Set(arms[0]?.jobs.map((job) => job.user))];
    this.userHues = new Map(users.map((user, index) => [user, index * GOLDEN_ANGLE]));
    this.jobHues = new Map(arms[0]?.jobs.map((job, index) => [job.name, index * GOLDEN_ANGLE]));
    // Only its colour shows which boxes belong to a resized job.
    const hasResizes = arms.some((arm) => arm.jobs.some((job) => listSizes(job).length > 1));
    this.colourKeys = [...(hasResizes ? ["job"] : []), "wait", ...(users.length > 1 ? ["user"] : [])];
    this.colourKey = this.colourKeys[0];
  }

  get shownSeconds() {
    return this.until - this.from;
  }

  /**
   * @param {number} middle
   * @param {number} seconds
   */
  zoomTo(middle, seconds) {
    const shown = Math.min(Math.max(seconds, MIN_SHOWN_SECONDS), this.end);
    this.from = Math.min(Math.max(middle - shown / 2, 0), this.end - shown);
    this.until = this.from + shown;
  }

  /** @param {Box} box */
  isShown(box) {
    return box.end >= this.from && box.start <= this.until;
  }

  /** @param {Job} job */
  colourOf(job) {
    if (this.colourKey === "job") return `hsl(${this.jobHues.get(job.name) ?? 0} 50% 58%)`;
    if (this.colourKey === "user") return `hsl(${this.userHues.get(job.user) ?? 0} 50% 58%)`;
    return (WAIT_CLASSES.find(({ below }) => job.wait < below) ?? LONGEST_WAITS).colour;
  }
}

/** The chart of one arm. Its boxes are drawn on a hidden canvas, so that a move of the pointer only copies them. */
class GanttChart {
  #hiddenCanvas = document.createElement("canvas");
  #width = 0;
  #root;
  #arm;
  #view;
  #jobText;
  #canvas;

  /**
   * @param {Element} root
   * @param {Arm} arm
   * @param {GanttView} view
   * @param {{onPoint: () => void, onZoom: () => void}} callbacks Called after the chart has changed the view.
   */
  constructor(root, arm, view, { onPoint, onZoom }) {
    this.#root = root;
    this.#arm = arm;
    this.#view = view;
    const title = appendElement(root, "div", { className: "title" });
    appendElement(title, "b", { textContent: arm.name });
    this.#jobText = appendElement(title, "output");
    const canvas = appendElement(root, "canvas", { role: "img", ariaLabel: `jobs of ${arm.name} over time` });
    this.#canvas = canvas;
    canvas.style.height = `${CHART_HEIGHT}px`;
    /** @param {PointerEvent} event */
    const point = (event) => {
      view.pointedJob = this.#boxAt(event)?.job.name;
      if (view.drag) view.drag.to = this.#toTime(event.offsetX);
      onPoint();
    };
    canvas.onpointerdown = (event) => {
      const at = this.#toTime(event.offsetX);
      view.drag = { from: at, to: at };
      canvas.setPointerCapture(event.pointerId);
      point(event); // A finger does not hover.
    };
    canvas.onpointermove = point;
    // The browser has taken the finger's move for scrolling.
    canvas.onpointercancel = () => {
      view.drag = null;
      onPoint();
    };
    canvas.onpointerup = () => {
      const { drag } = view;
      view.drag = null;
      if (!drag || Math.abs(this.#toX(drag.from) - this.#toX(drag.to)) <= MIN_DRAG) return;
      view.zoomTo((drag.from + drag.to) / 2, Math.abs(drag.from - drag.to));
      onZoom();
    };
    new ResizeObserver(() => this.draw()).observe(canvas);
  }

  draw() {
    this.#width = this.#canvas.clientWidth;
    if (!this.#width) return;
    for (const canvas of [this.#canvas, this.#hiddenCanvas]) {
      canvas.width = this.#width * devicePixelRatio;
      canvas.height = CHART_HEIGHT * devicePixelRatio;
      penOf(canvas).scale(devicePixelRatio, devicePixelRatio);
    }
    const pen = penOf(this.#hiddenCanvas);
    const style = getComputedStyle(this.#root);
    pen.strokeStyle = style.getPropertyValue("--paper");
    this.#drawBoxes(pen);
    pen.fillStyle = style.getPropertyValue("--same");
    this.#drawQueue(pen);
    pen.fillStyle = style.color;
    this.#drawAxes(pen);
    this.drawMarks();
  }

  /** Mark the time that is being dragged, and the job under the pointer with a line from its arrival. */
  drawMarks() {
    const view = this.#view;
    const pen = penOf(this.#canvas);
    pen.clearRect(0, 0, this.#width, CHART_HEIGHT);
    pen.drawImage(this.#hiddenCanvas, 0, 0, this.#width, CHART_HEIGHT);
    pen.strokeStyle = getComputedStyle(this.#root).color;
    pen.fillStyle = "#8885";
    pen.lineWidth = 1.5;
    if (view.drag) {
      const left = this.#toX(view.drag.from);
      pen.fillRect(left, 0, this.#toX(view.drag.to) - left, BOXES_HEIGHT);
    }
    const job = view.pointedJob === undefined ? undefined : this.#arm.jobsByName.get(view.pointedJob);
    this.#jobText.textContent = job ? describeJob(job, view.resource) : "";
    for (const [index, box] of this.#arm.boxes.filter((each) => each.job === job).entries()) {
      if (!view.isShown(box)) continue;
      const [x, y, width, height] = this.#toRectangle(box);
      const arrivalX = this.#toX(Math.max(box.job.arrival, view.from));
      pen.strokeRect(x, y, width, height);
      if (index === 0) pen.strokeRect(arrivalX, y + height / 2, x - arrivalX, 0.01);
    }
  }

  get #pixelsPerSecond() {
    return (this.#width - LABELS_WIDTH) / this.#view.shownSeconds;
  }

  /** @param {number} at */
  #toX(at) {
    return LABELS_WIDTH + (at - this.#view.from) * this.#pixelsPerSecond;
  }

  /** @param {number} x */
  #toTime(x) {
    return this.#view.from + (x - LABELS_WIDTH) / this.#pixelsPerSecond;
  }

  /**
   * @param {Box} box
   * @returns {Rectangle}
   */
  #toRectangle({ start, end, bottom, height }) {
    const { from, until, mostUsed } = this.#view;
    const shownStart = Math.max(start, from);
    const width = (Math.min(end, until) - shownStart) * this.#pixelsPerSecond;
    const y = BOXES_HEIGHT * (1 - (bottom + height) / mostUsed);
    return [this.#toX(shownStart), y, width, (BOXES_HEIGHT * height) / mostUsed];
  }

  /** @param {PointerEvent} event */
  #boxAt({ offsetX, offsetY }) {
    const at = this.#toTime(offsetX);
    const level = (1 - offsetY / BOXES_HEIGHT) * this.#view.mostUsed;
    if (at < this.#view.from) return undefined;
    return this.#arm.boxes.find(
      ({ start, end, bottom, height }) => start <= at && at < end && bottom <= level && level < bottom + height,
    );
  }

  /** @param {CanvasRenderingContext2D} pen */
  #drawBoxes(pen) {
    for (const box of this.#arm.boxes) {
      if (!this.#view.isShown(box)) continue;
      const [x, y, width, height] = this.#toRectangle(box);
      pen.fillStyle = this.#view.colourOf(box.job);
      pen.fillRect(x, y, width, height);
      // An outline would cover a smaller box.
      if (width > 4 && height > 2) pen.strokeRect(x, y, width, height);
    }
  }

  /** @param {CanvasRenderingContext2D} pen */
  #drawQueue(pen) {
    const { from, until, mostWaiting } = this.#view;
    const { queue } = this.#arm;
    queue.forEach(({ at, count }, index) => {
      const start = Math.max(at, from);
      const end = Math.min(queue[index + 1]?.at ?? at, until);
      const width = Math.max((end - start) * this.#pixelsPerSecond, 1);
      if (end > start) pen.fillRect(this.#toX(start), AXIS_Y, width, (-STRIP_HEIGHT * count) / mostWaiting);
    });
  }

  /** @param {CanvasRenderingContext2D} pen */
  #drawAxes(pen) {
    const { from, until, shownSeconds, resource, mostUsed, mostWaiting } = this.#view;
    const labelX = LABELS_WIDTH - 6;
    const stripY = AXIS_Y - STRIP_HEIGHT;
    pen.font = "11px system-ui, sans-serif";
    pen.textAlign = "right";
    pen.fillText(Number(mostUsed.toFixed(3)).toLocaleString("en"), labelX, 10);
    pen.fillText(resource, labelX, 24);
    pen.fillText("0", labelX, BOXES_HEIGHT);
    pen.fillText(mostWaiting.toLocaleString("en"), labelX, stripY + 10);
    pen.fillText("waiting", labelX, stripY + 24);
    pen.fillRect(LABELS_WIDTH, AXIS_Y, this.#width - LABELS_WIDTH, 0.5);
    const step = TICK_SECONDS.find((seconds) => seconds * this.#pixelsPerSecond > MIN_TICK_DISTANCE) ?? shownSeconds;
    pen.textAlign = "left";
    for (let at = Math.ceil(from / step) * step; at <= until; at += step) {
      pen.fillRect(this.#toX(at), AXIS_Y, 1, 5);
      pen.fillText(formatDuration(at, 4), this.#toX(at) + 3, AXIS_Y + 15);
    }
  }
}

/**
 * Add the buttons that zoom, the choice of colours, and the legend.
 * @param {Element} root
 * @param {GanttView} view
 * @param {() => void} onChange
 */
function appendToolbar(root, view, onChange) {
  const bar = appendElement(root, "div", { className: "bar" });
  for (const { label, shift, factor } of ZOOM_BUTTONS) {
    appendElement(bar, "button", { textContent: label }).onclick = () => {
      view.zoomTo((view.from + view.until) / 2 + shift * view.shownSeconds, factor * view.shownSeconds);
      onChange();
    };
  }
  const choice = appendElement(bar, "select", { ariaLabel: "colors", hidden: view.colourKeys.length < 2 });
  for (const key of view.colourKeys) appendElement(choice, "option", { textContent: `Color by ${key}` });
  const legend = appendElement(bar, "span", { textContent: "Wait:", hidden: view.colourKey !== "wait" });
  for (const { label, colour } of WAIT_CLASSES) {
    appendElement(legend, "span", { textContent: label }).style.borderColor = colour;
  }
  choice.onchange = () => {
    view.colourKey = view.colourKeys[choice.selectedIndex];
    legend.hidden = view.colourKey !== "wait";
    onChange();
  };
}

/** @param {Element} root Its first child has the JSON of gantt.py. */
function appendCharts(root) {
  /** @type {{resource: string, arms: ArmRows[]}} */
  const data = JSON.parse(root.firstElementChild?.textContent ?? "");
  const arms = data.arms.map(readArm);
  const view = new GanttView(data.resource, arms);
  const drawAll = () => {
    for (const chart of charts) chart.draw();
  };
  const markAll = () => {
    for (const chart of charts) chart.drawMarks();
  };
  appendToolbar(root, view, drawAll);
  const charts = arms.map((arm) => new GanttChart(root, arm, view, { onPoint: markAll, onZoom: drawAll }));
  // A canvas keeps its colours, and paper is always light.
  for (const query of ["(prefers-color-scheme: dark)", "print"]) matchMedia(query).onchange = drawAll;
}

// A report with several workloads has a copy of this module for each. The first copy draws all charts.
for (const root of document.querySelectorAll(".gantt:not(:has(canvas))")) appendCharts(root);
