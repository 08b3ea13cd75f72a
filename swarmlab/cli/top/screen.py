"""Screen of `top`: nodes with load and tasks, services, pending tasks, running moves, and keys."""

import sys
import textwrap
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from rich.console import Console, Group, RenderableType
from rich.table import Table
from rich.text import Text

from swarmlab import api
from swarmlab.cli.connection.client import ObjectNames, image_of, is_heard_from
from swarmlab.cli.output.formats import format_flapping, state_style
from swarmlab.cli.output.short_names import shorten_names
from swarmlab.cli.run.live_view import (
    HEAD,
    NodeRow,
    add_row,
    create_table,
    events_panel,
    first_line,
    heat,
    local_time,
    measure_columns,
    nodes_table,
    pending_lines,
    services_table,
    status_text,
    usage_text,
)
from swarmlab.cli.shadow.commands import moved_share
from swarmlab.cli.top.state import TopState
from swarmlab.formats.notation.terminal import printable
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.facts.job_labels import has_slot_number
from swarmlab.scheduling.facts.node_availability import shown_availability
from swarmlab.scheduling.facts.service_health import is_pod
from swarmlab.scheduling.facts.task_states import is_pending

#: Eighths of a column, for the map.
_EIGHTHS = " ▁▂▃▄▅▆▇█"
_KEYS = "Enter tasks  s sort  / filter  g map  d drain  r rebalance  ? help  q quit"
_TASK_KEYS = "Enter output  Esc back  d drain  a activate  r rebalance  ? help  q quit"
#: On Kubernetes, kubectl drains nodes and shows output.
_KUBERNETES_KEYS = "Enter pods  s sort  / filter  g map  r rebalance  ? help  q quit"
_POD_KEYS = "Esc back  r rebalance  ? help  q quit"
_LOG_KEYS = "Esc back  q quit"
_HELP = (
    ("↑ ↓ PgUp PgDn Home End", "select a node"),
    ("Enter", "show the tasks of the node, then the output of the selected task; Esc: back"),
    ("s", "sort by name, tasks, reserved, status"),
    ("/", "show only nodes with a string in their name, status, labels or services; Esc shows all"),
    ("g", "switch between rows and a map of all nodes: name, load, running tasks"),
    ("d, a", "drain or activate the selected node, after confirmation"),
    ("r", "plan moves to balance the nodes, and start them after confirmation"),
    ("p", "pause or resume the rebalancer"),
    ("q", "quit; the cluster continues to run"),
)
_KUBERNETES_HELP = {"Enter": "show the pods of the node; Esc: back", "d, a": ""}
#: Maximum rows of running moves and of shadow strategies.
_MOVE_ROWS, _SHADOW_ROWS = 4, 3


class RenderedScreen(NamedTuple):
    """A screen, with the facts that keys depend on."""

    content: RenderableType
    #: Number of nodes on it, and whether they are shown as a map.
    nodes: int = 1
    as_map: bool = False


class TopData(NamedTuple):
    """Data of the cluster for the screen."""

    view: Snapshot
    strategy: str
    rebalance: api.RebalanceStatus | None
    #: Oldest first.
    events: Sequence[api.LabEvent]
    shadows: Sequence[api.ShadowSummary] = ()
    #: Why the data may be out of date; empty if they are current.
    error: str = ""
    #: The last lines of the task whose output is shown.
    log: Sequence[str] = ()
    usage: Mapping[api.TaskId, api.TaskSample] = {}


def render_screen(now: TopData, state: TopState, console: Console) -> RenderedScreen:
    """Return the whole screen, fitted to the size of the console."""
    width, height = console.size
    room, keys = height - 1, _KUBERNETES_KEYS if state.is_kubernetes else _KEYS
    head: list[RenderableType] = [_title(now, width), _second_line(state, now.error)]
    tail: list[RenderableType] = [Text(keys, style="dim", no_wrap=True, overflow="ellipsis")]
    room -= len(head) + len(tail)
    if state.help:
        return RenderedScreen(Group(*head, Text(), _help(state), *tail))
    if state.plan is not None:
        return RenderedScreen(Group(*head, Text(), _plan(state.plan, now.view, room - 1), *tail))
    if (node := now.view.node(api.NodeId(state.node))) is not None:
        return _node_screen(now, state, node, room, width, head[0])
    notes = [*pending_lines(now.view), *_moves(now), *_shadows(now.shadows)][: max(2, room // 4)]
    rows = state.rows(now.view)
    # Nodes get at least half of the screen if they need it, services the rest.
    left = room - len(notes) - 1 - min(len(rows) + HEAD, room // 2)
    line_width = width if console.is_terminal else sys.maxsize
    services, service_lines = services_table(now.view, max(2, left - HEAD - 1), line_width)
    room -= service_lines + len(notes) + 1
    as_map = state.as_map if state.as_map is not None else len(rows) > 3 * room
    nodes, node_lines, shown = _nodes(now, state, rows, max(1, room), width, as_map=as_map)
    room -= node_lines
    head[1] = _second_line(state, now.error, as_map=as_map)
    parts = [*head, nodes, Text(), services, *notes]
    if room >= 5:
        parts.append(events_panel(now.view, now.events, room, width))
    return RenderedScreen(Group(*parts, *tail), shown, as_map)


def _node_screen(
    now: TopData, state: TopState, node: api.Node, room: int, width: int, title: RenderableType
) -> RenderedScreen:
    """Return the screen with the tasks of a node, or with the output of one of them."""
    name = printable(api.name_of(node)) or node.id
    busy = state.question is not None or bool(state.message or now.error)
    if state.task:
        task = now.view.task(api.TaskId(state.task))
        about = f"output of {_task_name(task, name) if task is not None else state.task} on {name}"
        lines = [Text(line, no_wrap=True, overflow="ellipsis") for line in now.log[-room + 1 :]]
        content: RenderableType = Group(*lines) if lines else Text("no output yet", style="dim")
        shown, keys = 1, _LOG_KEYS
    else:
        about = f"tasks of {name}, {status_text(node, flapping=node.id in _flapping(now)).plain}"
        content, shown = _tasks_table(state, state.tasks(now.view), name, room, width, now.usage)
        keys = _POD_KEYS if state.is_kubernetes else _TASK_KEYS
    second = _second_line(state, now.error) if busy else Text(about, style="bold", no_wrap=True, overflow="ellipsis")
    return RenderedScreen(Group(title, second, content, Text(keys, style="dim", no_wrap=True)), shown)


def _tasks_table(
    state: TopState,
    tasks: Sequence[api.Task],
    node: str,
    room: int,
    width: int,
    usage: Mapping[api.TaskId, api.TaskSample],
) -> tuple[RenderableType, int]:
    """Return a table of the tasks of a node for `room` lines, and its number of tasks."""
    if not tasks:
        return Text("no tasks", style="dim"), 1
    place = state.task_place(tasks)
    # A row has one line, so the error of the selected task follows the table.
    error = textwrap.wrap(printable(tasks[place].status.err), width, break_on_hyphens=False, max_lines=room // 2)
    shown = max(1, room - HEAD - len(error))
    first = first_line(place, len(tasks), shown)
    titles = ["STATE", *(["USED"] if usage else []), "SINCE", "IMAGE", "ERROR"]
    rows = [
        (
            Text(task.status.state.name.lower(), style=state_style(task.status.state.name.lower())),
            *([usage_text([task], usage)] if usage else []),
            Text(local_time(task.status.timestamp) if task.status.timestamp else ""),
            Text(printable(image_of(task.spec))),
            Text(printable(task.status.err), style="red"),
        )
        for task in tasks[first : first + shown]
    ]
    length = max(width * 2 // 5, width - measure_columns(titles, rows))
    names = shorten_names((_task_name(task, node) for task in tasks), length)
    table = create_table(["TASK", *titles], shrinking=["IMAGE", "ERROR"])
    for number, cells in enumerate(rows, first):
        add_row(table, (Text(names[_task_name(tasks[number], node)]), *cells), selected=number == place)
    return Group(table, *(Text(line, style="red") for line in error)), shown


def _task_name(task: api.Task, node: str) -> str:
    """Return `SERVICE.SLOT`; for a global service `SERVICE.NODE`, with the name of the node; or the name of a pod."""
    if is_pod(task):
        return printable(task.annotations.name)
    return f"{printable(task.service_annotations.name)}.{task.slot if has_slot_number(task) else node}"


def _flapping(now: TopData) -> frozenset[api.NodeId]:
    return frozenset(one.node for one in now.rebalance.flapping) if now.rebalance is not None else frozenset()


def _title(now: TopData, width: int) -> Text:
    view = now.view
    nodes, tasks = view.nodes(), view.tasks()
    ready = {node.id for node in nodes if is_heard_from(node)}
    running = sum(task.status.state is api.TaskState.RUNNING and task.node_id in ready for task in tasks)
    pending = sum(task.status.state is api.TaskState.PENDING and is_pending(task) for task in tasks)
    rebalance = now.rebalance
    moves = "-" if rebalance is None else "halted" if rebalance.halted else "paused" if rebalance.paused else ""
    moves = moves or ("automatic" if rebalance is not None and rebalance.mode == "auto" else "on demand")
    wide = width >= 100
    return Text.assemble(
        ("swarmlab top  " if wide else "", "bold"),
        ("strategy ", "dim"),
        (now.strategy, "bold cyan"),
        ("  moves ", "dim"),
        (moves, "red" if moves in ("halted", "paused") else ""),
        ("  nodes ", "dim"),
        (f"{len(ready)}/{len(nodes)}", "" if len(ready) == len(nodes) else "red"),
        ("  running ", "dim"),
        str(running),
        ("  pending ", "dim"),
        (str(pending), "yellow" if pending else ""),
        (f"  version {view.version}" if wide else "", "dim"),
        no_wrap=True,
        overflow="ellipsis",
    )


def _second_line(state: TopState, error: str, *, as_map: bool = False) -> Text:
    """Return the question, the filter as typed, the result of the last key, an error, or the order of the nodes."""
    if state.question is not None:
        return Text(state.question.text, style="bold reverse")
    if state.typing:
        return Text(f"filter: {state.filter}█  (Enter: keep, Esc: show all)", style="bold")
    if state.message:
        return Text(printable(state.message), style="yellow", no_wrap=True, overflow="ellipsis")
    if error:
        return Text(printable(f"out of date: {error}"), style="red", no_wrap=True, overflow="ellipsis")
    text = f"sorted by {state.sort.value}" + (f", filter {state.filter!r}" if state.filter else "")
    if as_map:
        text += "; each node: name, load from ▁ to █ (✕: down), running tasks"
    return Text(text, style="dim", no_wrap=True, overflow="ellipsis")


def _nodes(
    now: TopData, state: TopState, rows: Sequence[NodeRow], room: int, width: int, *, as_map: bool
) -> tuple[RenderableType, int, int]:
    """Return the nodes for `room` lines: the content, its number of lines, and its number of nodes."""
    if not rows:
        return Text("no nodes" + (f" match the filter {state.filter!r}" if state.filter else ""), style="dim"), 1, 1
    if as_map:
        return _map(state, rows, room, width, _flapping(now))
    return nodes_table(now.view, rows, room, width, state.place(rows), _flapping(now), now.usage)


def _map(
    state: TopState, rows: Sequence[NodeRow], room: int, width: int, flapping: Collection[api.NodeId]
) -> tuple[RenderableType, int, int]:
    """Return all nodes as cells: name, load as a block, number of tasks."""
    most = max(row.running for row in rows) or 1
    digits = len(str(most))
    lines = max(1, room - 1)
    name = max(len(row.name) for row in rows)
    if (width + 2) // (name + digits + 5) * lines < len(rows):  # Whole names would hide nodes.
        name = min(name, 16)
    names = shorten_names((row.name for row in rows), name)
    columns = max(1, (width + 2) // (name + digits + 5))
    place = state.place(rows)
    first = first_line(place // columns, -(-len(rows) // columns), lines) * columns
    text = Text(no_wrap=True)
    for number, row in enumerate(rows[first : first + lines * columns], first):
        if number > first:
            text.append("\n" if number % columns == 0 else "  ")
        load = max(row.reserved, row.running / most)
        style = "red" if not is_heard_from(row.node) else heat(load)
        if shown_availability(row.node) is not api.Availability.ACTIVE or row.node.id in flapping:
            style = "yellow"
        block = "✕" if not is_heard_from(row.node) else _EIGHTHS[min(8, round(load * 8))]
        cell = f"{names[row.name]:<{name}} {block} {row.running:>{digits}}"
        text.append(cell, style="reverse" if number == place else style)
    drawn = min(lines, -(-(len(rows) - first) // columns))
    return text, drawn, lines * columns


def _moves(now: TopData) -> list[RenderableType]:
    """Return lines with the running moves, the flapping nodes, and why the rebalancer is paused or halted."""
    found = now.rebalance
    if found is None:
        return []
    names = _names(now.view)
    lines = [f"rebalancer {word}: {why}" for word, why in (("halted", found.halted), ("paused", found.paused)) if why]
    lines += [f"node {names[one.node]} is {format_flapping(one)}" for one in found.flapping]
    results = [one for plan in found.plans if plan.number == found.under_way for one in plan.results]
    moving = [one for one in results if one.outcome in ("begun", "waits")]
    lines += [
        f"move {names.of_move(one)} {names[one.source]} → {names[one.target]}: {one.outcome}"
        for one in moving[:_MOVE_ROWS]
    ]
    if len(moving) > _MOVE_ROWS:
        lines.append(f"and {len(moving) - _MOVE_ROWS} more moves")
    return [Text(printable(line), style="magenta", no_wrap=True, overflow="ellipsis") for line in lines]


def _shadows(shadows: Sequence[api.ShadowSummary]) -> list[RenderableType]:
    texts = [f"shadow {one.strategy}: {moved_share(one)} of {one.tasks} tasks on other nodes" for one in shadows]
    return [Text(text, style="blue", no_wrap=True, overflow="ellipsis") for text in texts[:_SHADOW_ROWS]]


def _names(view: Snapshot) -> ObjectNames:
    return ObjectNames.of(view.nodes(), view.services(), view.tasks())


def _plan(plan: api.RebalancePlan, view: Snapshot, room: int) -> RenderableType:
    """Return the moves of a plan with their reasons."""
    names = _names(view)
    head = f"strategy {plan.strategy}: nothing to move"
    if plan.moves:
        head = f"strategy {plan.strategy}: {len(plan.moves)} moves"
        if plan.imbalance_before:
            head += f", lower bound {plan.lower_bound}"
            head += f", imbalance {plan.imbalance_before:.3g} → {plan.imbalance_after:.3g}"
    lines = [f"{names[move.task]}  {names[move.source]} → {names[move.target]}  {move.reason}" for move in plan.moves]
    lines += [f"not moved: {names[one.task] if one.task else names[one.service]}: {one.reason}" for one in plan.kept]
    if len(lines) > room - 1:
        lines = [*lines[: room - 2], f"and {len(lines) - room + 2} more"]
    return Group(
        Text(head, style="bold"), *(Text(printable(line), no_wrap=True, overflow="ellipsis") for line in lines)
    )


def _help(state: TopState) -> RenderableType:
    table = Table(box=None, show_header=False, padding=(0, 2, 0, 0))
    for keys, words in (dict(_HELP) | (_KUBERNETES_HELP if state.is_kubernetes else {})).items():
        if words:
            table.add_row(Text(keys, style="bold"), words)
    return table
