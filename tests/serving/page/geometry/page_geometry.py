"""Reads where a page draws its tasks and controls, from the rectangles of its elements."""

from typing import Any, NamedTuple

#: Lets the animations of a page run faster. They still pass through real frames.
FAST_FORWARD = """{
    const now = performance.now.bind(performance), request = requestAnimationFrame
    performance.now = () => 40 * now()
    window.requestAnimationFrame = callback => request(() => callback(performance.now()))
}"""
_HELPERS = """
    const find = query => document.querySelector(query)
    const all = (query, root = document) => [...root.querySelectorAll(query)].filter(one => one.checkVisibility())
    const boxOf = element => element.getBoundingClientRect()
    const isInside = (inner, outer) => inner.left >= outer.left - 1 && inner.right <= outer.right + 1
        && inner.top >= outer.top - 1 && inner.bottom <= outer.bottom + 1
    const nextFrame = () => new Promise(requestAnimationFrame)
    const findMisplacedTasks = arm => {
        const nodes = new Map(all(".node", arm).map(node => [node.dataset.node, boxOf(node)]))
        const { left, right, top } = boxOf(arm.querySelector(".stage"))
        const pendingArea = { left, right, top, bottom: Math.min(...[...nodes.values()].map(box => box.top)) }
        const corners = new Set()
        return all(".task", arm).flatMap(task => {
            const node = task.ariaLabel.match(/ on (.+):/)?.[1], box = boxOf(task)
            const isCovered = corners.has(`${box.x} ${box.y}`)
            corners.add(`${box.x} ${box.y}`)
            const place = node ? nodes.get(node) : pendingArea
            if (!isInside(box, place)) return `a task hangs in the air: ${task.ariaLabel}`
            return isCovered ? `a task covers another: ${task.ariaLabel}` : []
        })
    }
    const isVisible = element => {
        if (!element) return false
        const box = boxOf(element)
        const isOnTop = element === document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2)
        return isOnTop && isInside(box, new DOMRect(0, 0, innerWidth, innerHeight))
    }
    const measureStages = () => all(".stage").map(stage => stage.clientHeight).join()
    let stageSizes = ""
    const look = async () => {
        // The page takes two frames to fit its pictures to another size.
        if (stageSizes !== measureStages()) for (const _ of [1, 2, 3]) await nextFrame()
        stageSizes = measureStages()
        const controls = ["#back", "#play", "#forward", "#clock"]
        const faults = [
            ...all(".arm").flatMap(findMisplacedTasks),
            ...controls.filter(query => !isVisible(find(query))).map(query => `a control is out of view: ${query}`),
        ]
        if (!find("#present").hidden && !isVisible(find("#present"))) faults.push("a control is out of view: #present")
        if (boxOf(find("#find")).width < 100) faults.push("the search field is too narrow")
        if (document.documentElement.scrollWidth > innerWidth) faults.push("the page is wider than the window")
        // The clock grows with its digits, in one direction or both.
        const places = controls.map(find).filter(Boolean).map(boxOf).map((box, index) => [index < 3 && box.x, box.y])
        return [
            find("#now").dataset.clock,
            all(".task").map(task => task.ariaLabel),
            JSON.stringify(places),
            all("h1, h2").map(heading => Math.round(boxOf(heading).height)).join(),
            faults,
        ]
    }
"""
#: The cursor stands at the end of the slider once a live page has played its news.
_LOOK_AT_REST = """
    const slider = find("#seek")
    do await nextFrame(); while (slider.max - slider.value > 0.015)
    return [await look()]
"""
_STEP = """
    const button = find(argument), sights = [await look()]
    while (button.ariaDisabled === "false") {
        button.click()
        sights.push(await look())
    }
    return sights
"""
_PLAY_AND_PAUSE = """
    const sights = []
    for (const share of argument) {
        const slider = find("#seek")
        slider.value = share * slider.max
        for (const name of ["input", "change"]) slider.dispatchEvent(new Event(name))
        sights.push(await look())
        find("#play").click()
        await nextFrame()
        if (find("#play").ariaLabel === "Pause") find("#play").click()
        sights.push(await look())
    }
    return sights
"""
_FOLLOW_LINKS = """
    find("#history").click()
    const clocks = all("#details li button").map(link => {
        link.click()
        return [link.textContent, find("#now").dataset.clock]
    })
    find("#close").click()
    return clocks
"""


class Sight(NamedTuple):
    """A page while nothing moves."""

    clock: str
    #: Each task with its node and state, as a screen reader speaks it.
    tasks: list[str]
    control_places: str
    heading_heights: str
    faults: list[str]


def look_at_rest(page: Any) -> Sight:
    """Wait until a live page has played its news."""
    return _look(page, _LOOK_AT_REST)[0]


def step_to_the_end(page: Any, button: str) -> list[Sight]:
    """Press "#back" or "#forward" until it is disabled. The first sight is that before the first step."""
    return _look(page, _STEP, button)


def play_and_pause(page: Any, shares: list[float]) -> list[Sight]:
    """Move the slider to each share of its length, play from there, and pause."""
    return _look(page, _PLAY_AND_PAUSE, shares)


def find_layout_faults(sights: list[Sight]) -> list[str]:
    """Return what is wrong in any of the sights of one window, and what differs from the first."""
    first, faults = sights[0], []
    for sight in sights:
        faults += [f"{fault}, at {sight.clock}" for fault in sight.faults]
        if sight.control_places != first.control_places:
            faults.append(f"the controls move: from {first.control_places} to {sight.control_places}, at {sight.clock}")
        if sight.heading_heights != first.heading_heights:
            faults.append(f"a heading changes its height: {first.heading_heights} to {sight.heading_heights}")
    return faults


def find_step_faults(back: list[Sight], forward: list[Sight]) -> list[str]:
    """Return a fault unless the steps from the end to the start, and those from there, show the same."""
    way_back, way_forward = ([(sight.clock, sight.tasks) for sight in way] for way in (back, forward))
    if way_back[::-1] == way_forward:
        return []
    return [f"the two directions differ: {[one.clock for one in back]} and {[one.clock for one in forward]}"]


def find_link_faults(page: Any) -> list[str]:
    """Follow each link of the history, and return those that open another time."""
    clocks = _evaluate(page, _FOLLOW_LINKS)
    assert clocks, "the history has no links"
    return [f"a link misses its time: {link} opens {clock}" for link, clock in clocks if link != clock]


def _look(page: Any, script: str, argument: object = None) -> list[Sight]:
    return [Sight(*sight) for sight in _evaluate(page, script, argument)]


def _evaluate(page: Any, script: str, argument: object = None) -> Any:
    return page.evaluate(f"async argument => {{ {_HELPERS} {script} }}", argument)
