// Draws the charts of `gantt.py` into the element around this script. Names from the workload are only set as text.
// A job is [name, user, size, arrival, end or null]; a box is [job, start, end, bottom, height]. Times are seconds.
(root => {
  const { resource, arms } = JSON.parse(root.firstElementChild.textContent)
  const LEFT = 56, HEIGHT = 220, GAP = 14, STRIP = 44, AXIS = 20
  const UNITS = [[86400, "d"], [3600, "h"], [60, "min"], [1, "s"]]
  const WAITS = [[1, "none", "#9db7cf"], [60, "below 1 min", "#4f9bc4"], [3600, "below 1 h", "#e3c14b"],
    [86400, "below 1 d", "#e0801f"], [Infinity, "longer", "#b8323c"]]
  const add = (parent, tag, members = {}) => parent.appendChild(Object.assign(document.createElement(tag), members))
  const highest = (items, value) => items.reduce((most, item) => Math.max(most, value(item)), 0)

  function duration(seconds, parts = 2) {
    const words = []
    let rest = Math.round(seconds)
    for (const [size, word] of UNITS) {
      if (rest >= size) words.push(`${Math.floor(rest / size)} ${word}`)
      rest %= size
    }
    return words.slice(0, parts).join(" ") || "0 s"
  }

  // Adds the periods and the wait of each job, and the number of waiting jobs after each change.
  function prepare(arm) {
    arm.byName = new Map(arm.jobs.map((job, place) => [job[0], place]))
    arm.periods = arm.jobs.map(() => new Map())
    for (const [job, start, end] of arm.boxes) arm.periods[job].set(start, end)
    arm.waits = arm.jobs.map((job, place) => (arm.periods[place].keys().next().value ?? Infinity) - job[3])
    const changes = []
    arm.jobs.forEach(([, , size, arrival, last], place) => {
      if (!size || (last !== null && !arm.periods[place].size)) return
      changes.push([arrival, 1])
      for (const [start, end] of arm.periods[place]) changes.push([start, -1], [end, end === last ? 0 : 1])
    })
    changes.sort((one, other) => one[0] - other[0] || one[1] - other[1])
    let count = 0
    const stop = highest(arm.boxes, box => box[2])
    arm.waiting = changes.map(([at, change]) => [at, count += change]).filter(([at]) => at < stop)
  }

  arms.forEach(prepare)
  const span = highest(arms, arm => Math.max(highest(arm.boxes, box => box[2]), highest(arm.jobs, job => job[3]))) || 1
  const top = highest(arms, arm => highest(arm.boxes, box => box[3] + box[4])) || 1
  const mostWaiting = highest(arms, arm => highest(arm.waiting, step => step[1])) || 1
  const users = new Map([...new Set(arms[0].jobs.map(job => job[1]))].map((user, place) => [user, place]))
  let from = 0, until = span, chosen = null, drag = null

  function show(middle, width) {
    width = Math.min(Math.max(width, 10), span)
    from = Math.min(Math.max(middle - width / 2, 0), span - width)
    until = from + width
    arms.forEach(drawChart)
  }

  const bar = add(root, "div", { className: "bar" })
  for (const [textContent, shift, factor] of [["Zoom in", 0, 1 / 3], ["Zoom out", 0, 3], ["Earlier", -0.5, 1],
    ["Later", 0.5, 1], ["All", 0, Infinity]]) {
    const onclick = () => show((from + until) / 2 + shift * (until - from), factor * (until - from))
    add(bar, "button", { textContent, onclick })
  }
  const colours = add(bar, "select", { ariaLabel: "colours", hidden: users.size < 2 })
  for (const textContent of ["Colour by wait", "Colour by user"]) add(colours, "option", { textContent })
  const legend = add(bar, "span", { textContent: "Wait:" })
  for (const [, textContent, colour] of WAITS) add(legend, "span", { textContent }).style.borderColor = colour
  colours.onchange = () => {
    legend.hidden = colours.selectedIndex > 0
    arms.forEach(drawChart)
  }

  const toX = (arm, at) => LEFT + (at - from) / (until - from) * (arm.canvas.clientWidth - LEFT)
  const toTime = (arm, x) => from + (x - LEFT) / (arm.canvas.clientWidth - LEFT) * (until - from)

  function rectangle(arm, [, start, end, bottom, height]) {
    const left = toX(arm, Math.max(start, from))
    return [left, HEIGHT * (1 - (bottom + height) / top), toX(arm, Math.min(end, until)) - left, HEIGHT * height / top]
  }

  // Draws into a hidden canvas, so that the pointer need not draw all boxes again.
  function drawChart(arm) {
    const width = arm.canvas.clientWidth, style = getComputedStyle(root), base = HEIGHT + GAP + STRIP
    if (!width) return
    for (const canvas of [arm.canvas, arm.chart]) {
      Object.assign(canvas, { width: width * devicePixelRatio, height: (base + AXIS) * devicePixelRatio })
      canvas.getContext("2d").scale(devicePixelRatio, devicePixelRatio)
    }
    const pen = arm.chart.getContext("2d"), perSecond = (width - LEFT) / (until - from)
    pen.strokeStyle = style.getPropertyValue("--paper")
    for (const box of arm.boxes) {
      if (box[2] < from || box[1] > until) continue
      const left = Math.max(box[1], from), across = (Math.min(box[2], until) - left) * perSecond
      const shape = [LEFT + (left - from) * perSecond, HEIGHT * (1 - (box[3] + box[4]) / top), across, HEIGHT * box[4] / top]
      pen.fillStyle = colours.selectedIndex ? `hsl(${users.get(arm.jobs[box[0]][1]) * 137.5} 50% 58%)`
        : WAITS.find(([limit]) => arm.waits[box[0]] < limit)[2]
      pen.fillRect(...shape)
      if (across > 4 && shape[3] > 2) pen.strokeRect(...shape)
    }
    pen.fillStyle = style.getPropertyValue("--same")
    arm.waiting.forEach(([at, count], place) => {
      const left = Math.max(at, from), right = Math.min(arm.waiting[place + 1]?.[0] ?? at, until)
      const across = Math.max((right - left) * perSecond, 1)
      if (right > left) pen.fillRect(LEFT + (left - from) * perSecond, base, across, -STRIP * count / mostWaiting)
    })
    Object.assign(pen, { fillStyle: style.color, font: "11px system-ui, sans-serif", textAlign: "right" })
    for (const [text, y] of [[+top.toFixed(3), 10], [resource, 24], [0, HEIGHT], [mostWaiting, base - STRIP + 10],
      ["waiting", base - STRIP + 24]]) pen.fillText(text.toLocaleString("en"), LEFT - 6, y)
    pen.fillRect(LEFT, base, width - LEFT, 0.5)
    const steps = [1, 5, 15, 60, 300, 900, 3600, 10800, 21600, ...[1, 2, 5, 10, 30, 100, 365].map(days => days * 86400)]
    const step = steps.find(one => one * perSecond > 90) ?? until - from
    pen.textAlign = "left"
    for (let at = Math.ceil(from / step) * step; at <= until; at += step) {
      pen.fillRect(toX(arm, at), base, 1, 5)
      pen.fillText(duration(at, 4), toX(arm, at) + 3, base + 15)
    }
    drawMarks(arm)
  }

  // Marks the job under the pointer in each chart, with a line from its arrival, and the time that is being dragged.
  function drawMarks(arm) {
    const pen = arm.canvas.getContext("2d"), size = [0, 0, arm.canvas.clientWidth, arm.canvas.clientHeight]
    pen.clearRect(...size)
    pen.drawImage(arm.chart, ...size)
    Object.assign(pen, { strokeStyle: getComputedStyle(root).color, fillStyle: "#8885", lineWidth: 1.5 })
    if (drag) pen.fillRect(toX(arm, drag[0]), 0, toX(arm, drag[1]) - toX(arm, drag[0]), HEIGHT)
    const place = arm.byName.get(chosen)
    arm.detail.textContent = place === undefined ? "" : describe(arm, place)
    arm.boxes.filter(box => box[0] === place).forEach((box, number) => {
      if (box[2] < from || box[1] > until) return
      const [x, y, width, height] = rectangle(arm, box), arrival = toX(arm, Math.max(arm.jobs[place][3], from))
      pen.strokeRect(x, y, width, height)
      if (!number) pen.strokeRect(arrival, y + height / 2, x - arrival, 0.01)
    })
  }

  function describe(arm, place) {
    const [name, user, size, , end] = arm.jobs[place], periods = [...arm.periods[place]]
    const who = `job ${name}${user && ` of user ${user}`}, ${size} ${resource}`
    if (!periods.length) return `${who}: has no start here`
    const ran = duration(periods.reduce((sum, [start, stop]) => sum + stop - start, 0))
    const parts = periods.length > 1 ? ` in ${periods.length} periods` : ""
    return `${who}: waited ${duration(arm.waits[place])}, ran ${ran}${parts}${end === null ? ", has not ended" : ""}`
  }

  for (const arm of arms) {
    const title = add(root, "div", { className: "title" })
    add(title, "b", { textContent: arm.name })
    arm.detail = add(title, "output")
    arm.canvas = add(root, "canvas", { role: "img", ariaLabel: `jobs of ${arm.name} over time` })
    arm.canvas.style.height = `${HEIGHT + GAP + STRIP + AXIS}px`
    arm.chart = document.createElement("canvas")
    arm.canvas.onpointerdown = event => {
      drag = Array(2).fill(toTime(arm, event.offsetX))
      arm.canvas.setPointerCapture(event.pointerId)
    }
    arm.canvas.onpointermove = event => {
      const at = toTime(arm, event.offsetX), level = (1 - event.offsetY / HEIGHT) * top
      const box = arm.boxes.find(([, start, end, bottom, height]) =>
        start <= at && at < end && bottom <= level && level < bottom + height)
      chosen = box && at >= from ? arm.jobs[box[0]][0] : null
      if (drag) drag[1] = at
      arms.forEach(drawMarks)
    }
    arm.canvas.onpointerup = () => {
      const [one, other] = drag ?? [0, 0]
      drag = null
      if (Math.abs(toX(arm, one) - toX(arm, other)) > 4) show((one + other) / 2, Math.abs(one - other))
    }
    new ResizeObserver(() => drawChart(arm)).observe(arm.canvas)
  }
  matchMedia("(prefers-color-scheme: dark)").onchange = () => arms.forEach(drawChart)
})(document.currentScript.parentElement)
