"""The live view of `run`, and its parts, which `top` has too: nodes, services, pending tasks and events."""

import json
import re
import textwrap
import time
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from rich import box
from rich.console import Console, Group, RenderableType
from rich.panel import Panel
from rich.table import Table
from rich.text import Text

from swarmlab import api
from swarmlab.api.dispatcher import UNMEASURED
from swarmlab.cli.connection.client import ObjectNames, is_heard_from, is_serving
from swarmlab.cli.diagnosis.events import format_fields, replace_ids
from swarmlab.cli.output.formats import count_text, state_style
from swarmlab.cli.output.short_names import shorten_names
from swarmlab.formats.notation.terminal import printable
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.facts.node_availability import shown_availability
from swarmlab.scheduling.facts.pending_causes import find_queue_place
from swarmlab.scheduling.facts.service_health import counts_completions
from swarmlab.scheduling.facts.task_states import is_excluded, is_pending

#: Colours of services, in the order in which they were created.
_COLOURS = ("cyan", "magenta", "green", "yellow", "blue", "bright_red", "bright_cyan", "bright_magenta", "bright_green")
_SOON = "░"
_RUNS = "█"
_STOPS = "▒"
#: Eighths of a column, for bars.
_LEFT_EIGHTHS = " ▏▎▍▌▋▊▉█"
#: Lines of a table's header.
HEAD = 2
#: Maximum rows of nodes, of services, of reasons of pending tasks, and of events.
_NODE_ROWS, _SERVICE_ROWS, _PENDING_ROWS, _EVENT_ROWS = 24, 12, 5, 10


def colours(services: Sequence[api.Service]) -> Mapping[str, str]:
    """Return {service id: colour}. A colour changes only if an older service is removed."""
    ordered = sorted(services, key=lambda service: (service.meta.created_at or 0, service.id))
    return {service.id: _COLOURS[place % len(_COLOURS)] for place, service in enumerate(ordered)}


def is_shown(task: api.Task, node: api.Node) -> bool:
    """Return whether to show the task: it has not ended; on a lost node, it had not when the node was lost."""
    return api.TaskState.ASSIGNED <= task.status.state <= api.TaskState.RUNNING and (
        is_heard_from(node) or task.desired_state >= api.TaskState.RUNNING
    )


def status_text(node: api.Node, *, flapping: bool = False) -> Text:
    """Return the state of the node, whether it is flapping, and its availability if that is not active."""
    word = node.status.state.name.lower() + (", flapping" if flapping else "")
    if (availability := shown_availability(node)) is not api.Availability.ACTIVE:
        return Text(f"{word}, {availability.name.lower()}", style="yellow")
    return Text(word, style="yellow" if flapping else state_style(word))


def task_blocks(tasks: Sequence[api.Task], colour: Mapping[str, str], *, ready: bool) -> Text:
    """Return the services with a block for each task: solid: running; light: starting; grey: stopping or lost."""
    line = Text()
    service = ""
    for task in tasks:
        base = colour.get(task.service_id, "white") if ready else "dim"
        if task.service_id != service:
            line.append(f"{'  ' if service else ''}{printable(task.service_annotations.name)} ", style=base)
            service = task.service_id
        line.append(*_block(task, base, ready=ready))
    return line


def _block(task: api.Task, base: str, *, ready: bool) -> tuple[str, str]:
    if not ready or task.desired_state > api.TaskState.COMPLETE:
        return _STOPS, "dim"
    return (_RUNS, base) if task.status.state is api.TaskState.RUNNING else (_SOON, base)


class NodeRow(NamedTuple):
    """A node with its tasks."""

    node: api.Node
    #: Tasks that have not ended, by service and slot; on a lost node as last reported.
    tasks: tuple[api.Task, ...]
    running: int
    #: Shares of its CPUs and memory that tasks reserve; 0 if it reports no resources.
    cpu: float
    memory: float

    @property
    def name(self) -> str:
        """Host name, printable, or the start of the id."""
        return printable(api.name_of(self.node)) or self.node.id[:12]

    @property
    def reserved(self) -> float:
        """The larger of the two reserved shares."""
        return max(self.cpu, self.memory)


def node_row(view: Snapshot, node: api.Node) -> NodeRow:
    """Return the node with its tasks and reserved shares."""
    tasks = tuple(
        sorted(
            (task for task in view.tasks_on(node.id) if is_shown(task, node)),
            key=lambda task: (task.service_annotations.name, task.slot, task.id),
        )
    )
    wants = [task.spec.resources.reservations for task in tasks if task.spec.resources is not None]
    booked = [one for one in wants if one is not None]
    has = node.description.resources if node.description is not None else None
    return NodeRow(
        node,
        tasks,
        sum(task.status.state is api.TaskState.RUNNING for task in tasks) if is_heard_from(node) else 0,
        sum(one.nano_cpus for one in booked) / has.nano_cpus if has is not None and has.nano_cpus else 0.0,
        sum(one.memory_bytes for one in booked) / has.memory_bytes if has is not None and has.memory_bytes else 0.0,
    )


def nodes_table(
    view: Snapshot,
    rows: Sequence[NodeRow],
    room: int,
    width: int,
    selected: int | None = None,
    flapping: Collection[api.NodeId] = (),
    usage: Mapping[api.TaskId, api.TaskSample] | None = None,
) -> tuple[RenderableType, int, int]:
    """Return a table of nodes for `room` lines, its number of lines, and its number of nodes.

    `selected`: index in `rows` of the node to highlight; it is always shown. `flapping`: nodes to mark as such.
    """
    wide = width >= 120
    colour = colours(view.services())
    most = max((row.running for row in rows), default=0) or 1
    shown = max(1, room - HEAD)
    first = first_line(selected or 0, len(rows), shown)
    titles = ["STATUS", *(["CPU", "MEMORY"] if wide else ["RESERVED"]), *(["USED"] if usage else []), "TASKS", ""]
    states = [
        (
            status_text(row.node, flapping=row.node.id in flapping),
            *(_bar(share, f"{share:4.0%}") for share in ((row.cpu, row.memory) if wide else (row.reserved,))),
            *([usage_text(row.tasks, usage)] if usage else []),
            _bar(row.running / most, f"{row.running:3}", "cyan"),
            task_blocks(row.tasks, colour, ready=is_heard_from(row.node)),
        )
        for row in rows[first : first + shown]
    ]
    names = shorten_names((row.name for row in rows), max(32 if wide else 16, width - measure_columns(titles, states)))
    table = create_table(["NODE", *titles], shrinking=[""])
    for number, state in enumerate(states, first):
        add_row(table, (Text(names[rows[number].name]), *state), selected=number == selected)
    return table, len(states) + HEAD, shown


def create_table(titles: Sequence[str], shrinking: Collection[str] = ()) -> Table:
    """Return an empty table. If it is too wide, the `shrinking` columns get narrower."""
    table = Table(box=box.SIMPLE_HEAD, show_edge=False, pad_edge=False, padding=(0, 2, 0, 0), header_style="bold")
    for title in titles:
        table.add_column(title, no_wrap=title not in shrinking)
    return table


def measure_columns(titles: Sequence[str], rows: Sequence[Sequence[Text]]) -> int:
    """Return the width of these columns, with the gap before each."""
    return sum(3 + max(cell.cell_len for cell in column) for column in zip(map(Text, titles), *rows, strict=True))


def usage_text(tasks: Sequence[api.Task], usage: Mapping[api.TaskId, api.TaskSample]) -> Text:
    """Return the CPUs and the memory that the tasks use together; "-" for what is known of none."""
    if not (samples := [usage[task.id] for task in tasks if task.id in usage]):
        return Text("-", style="dim")
    cpus = [one.nano_cpus / 1e9 for one in samples if one.nano_cpus != UNMEASURED]
    mebibytes = [one.memory_bytes / 2**20 for one in samples if one.memory_bytes != UNMEASURED]
    cpu, size = f"{sum(cpus):.2f}", sum(mebibytes)
    memory = f"{size:.0f}MiB" if size < 1024 else f"{size / 1024:.1f}GiB"
    return Text(f"{cpu if cpus else '-'} CPU {memory if mebibytes else '-'}")


def add_row(table: Table, cells: Sequence[Text], *, selected: bool) -> None:
    """Add a row. The selected one has the terminal's own two colours, swapped: they are readable on each theme."""
    cells = [Text(cell.plain) for cell in cells] if selected else cells
    for cell in cells:
        cell.no_wrap = True
    table.add_row(*cells, style="reverse" if selected else "")


def first_line(place: int, count: int, room: int) -> int:
    """Return the first of `room` lines so that `place` is near the middle."""
    return max(0, min(place - room // 2, count - room))


def _bar(share: float, words: str, style: str = "") -> Text:
    """Return a bar of six columns, filled to `share`, and the words."""
    eighths = min(48, round(share * 48))
    whole, part = divmod(eighths, 8)
    bar = "█" * whole + (_LEFT_EIGHTHS[part] if part else "")
    return Text.assemble((f"{bar:<6}", style or heat(share)), " ", words)


def heat(share: float) -> str:
    """Return the colour of a load."""
    return "green" if share < 0.7 else "yellow" if share < 0.9 else "red"


def services_table(view: Snapshot, rows: int, width: int) -> tuple[RenderableType, int]:
    """Return a table of services with their running tasks, and its number of lines."""
    services = sorted(view.services(), key=lambda service: (api.name_of(service), service.id))
    if not services:
        return Text("no services yet", style="dim"), 1
    colour = colours(services)
    titles = "MODE", "RUNNING", "UPDATE"
    table = create_table(["SERVICE", *titles])
    shown = services[: min(rows, _SERVICE_ROWS)]
    states = [_service_state(view, service) for service in shown]
    used = len(f"{_RUNS} ") + measure_columns(titles, states)
    names = shorten_names((printable(api.name_of(service)) for service in services), max(16, width - used))
    for service, state in zip(shown, states, strict=True):
        table.add_row(Text.assemble((f"{_RUNS} ", colour[service.id]), names[printable(api.name_of(service))]), *state)
    if len(services) > len(shown):
        table.add_row(f"and {len(services) - len(shown)} more", "", "", "")
    table.width = Console(width=width).measure(table).maximum  # In a pipe, it may exceed the rest of the screen.
    return table, len(shown) + 2 + (len(services) > len(shown))


def _service_state(view: Snapshot, service: api.Service) -> tuple[Text, Text, Text]:
    running, wanted = count_running(view, service)
    count = f"{running}/{wanted}{' completed' if counts_completions(service) else ''}"
    style = "green" if running == wanted else "yellow"
    return Text(api.mode_of(service.spec).value), Text(count, style), _update(service)


def count_running(view: Snapshot, service: api.Service) -> tuple[int, int]:
    """Return the number of tasks that run on ready nodes, and the wanted number; for a job, of completed tasks."""
    tasks = [task for task in view.tasks_of(service.id) if not is_excluded(task)]
    running = sum(is_serving(view, task) for task in tasks)
    spec = service.spec
    if spec.replicated_job is not None and not counts_completions(service):
        return running, spec.replicated_job.total_completions
    match api.mode_of(spec):
        case api.Mode.REPLICATED:
            return running, spec.replicated.replicas if spec.replicated else 0
        case api.Mode.REPLICATED_JOB | api.Mode.GLOBAL_JOB:
            complete = sum(task.status.state is api.TaskState.COMPLETE for task in tasks)
            return complete, spec.replicated_job.total_completions if spec.replicated_job else len(tasks)
        case api.Mode.GLOBAL:
            return running, sum(task.desired_state is api.TaskState.RUNNING for task in tasks)


def _update(service: api.Service) -> Text:
    status = service.update_status
    if status is None:
        return Text("")
    word = status.state.name.lower().replace("_", " ")
    stuck = status.state in (api.UpdateState.PAUSED, api.UpdateState.ROLLBACK_PAUSED)
    return Text(word, style="red" if stuck else "dim" if "completed" in word else "yellow")


def pending_lines(view: Snapshot) -> list[RenderableType]:
    """Return a line for each reason of pending tasks, most tasks first; then the jobs of a queue in their order."""
    reasons: dict[tuple[int, str, str], int] = {}
    for task in view.tasks():
        if task.status.state is api.TaskState.PENDING and is_pending(task) and task.status.err:
            key = find_queue_place(task), task.service_annotations.name, task.status.err
            reasons[key] = reasons.get(key, 0) + 1
    ordered = sorted(reasons.items(), key=lambda item: (item[0][0], -item[1], item[0]))
    lines: list[RenderableType] = [
        Text(printable(f"pending: {name} x{number}: {reason}"), style="yellow", no_wrap=True, overflow="ellipsis")
        for (_, name, reason), number in ordered[:_PENDING_ROWS]
    ]
    if len(ordered) > _PENDING_ROWS:
        lines.append(Text(f"and {len(ordered) - _PENDING_ROWS} more reasons", style="dim"))
    return lines


#: {event: its fields as a sentence}; an empty sentence leaves out the event, because the rest of the screen shows it.
_SENTENCES = {
    "node-ready": "node {hostname} is ready",
    "node-disconnected": "node {hostname} does not answer: {message}",
    "node-down": "node {hostname} is down: {message}",
    "node-rejoined": "node {hostname} is back",
    "created": "{service}: {tasks} created",
    "placed": "{service}: {tasks} placed on {nodes}",
    "restarted": "{task} is replaced",
    "scaled-down": "{by} removes a replica of {service} from {node}",
    "preempted": "job {job} is preempted by {by}",
    "queue-note": "{text}",
    "node-short": "{reason}",
    "node-waits": "node {node}: {reason}",
    "moved": "{task} moves from {from} to {to}: {reason}",
    "rebalance-done": "rebalance plan {plan} ended: {moved} moved, {failed} failed, {left} not moved",
    "rebalance-trial": "trial: {task} would move from {from} to {to}: {reason}",
    "faulty": "{service} avoids {node}, where its tasks failed",
    "task-state": "{task} {to} on {node}: {error}",
    "port-taken": "port {port} does not answer on {node}: {error}",
    "port-opened": "port {port} is open on {node} again",
    **dict.fromkeys(("session-opened", "network-keys-made", "network-allocated", "ports-allocated"), ""),
    **dict.fromkeys(("pending", "state", "rebalance-plan", "rebalance-move", "move-placed", "move-begun"), ""),
}
_UID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
#: Other states of tasks are steps between these, or visible in the tables.
_ENDS = ("COMPLETE", "FAILED", "REJECTED", "ORPHANED")


def events_panel(view: Snapshot, events: Sequence[api.LabEvent], rows: int, width: int) -> RenderableType:
    """Return the latest events in a box of at most `rows` lines, in words and with names instead of ids."""
    names = ObjectNames.of(view.nodes(), view.services(), view.tasks())
    lines: list[Text] = []
    most = min(rows - 2, _EVENT_ROWS)
    for event in reversed(events):
        if len(lines) >= most:
            break
        if sentence := printable(_sentence(event, names)):
            lines[:0] = _event_lines(event, sentence, most - len(lines), width - 4)
    if not lines:
        return Text()
    title = "latest events ('swarmlab events' shows all)"
    return Panel(Group(*lines), title=title, title_align="left", border_style="dim", padding=(0, 1))


def _event_lines(event: api.LabEvent, sentence: str, rows: int, width: int) -> list[Text]:
    """Return one line. Advice ends with its risks, so it is shown in full or not at all."""
    stamp, texts = f"{local_time(event.at)} ", [sentence]
    if event.name == "node-short":
        texts = textwrap.wrap(sentence, max(1, width - len(stamp)), break_on_hyphens=False)
        if len(texts) > rows:
            texts = ["a node stays underloaded; 'swarmlab rebalance status' says why"]
    lines = [Text.assemble((stamp, "dim"), texts[0]), *(Text(" " * len(stamp) + text) for text in texts[1:])]
    for line in lines:
        line.truncate(width, overflow="ellipsis")
    return lines


def _sentence(event: api.LabEvent, names: Mapping[str, str]) -> str:
    """Return an event in words; empty if it is only a step of another one."""
    fields = {key: replace_ids(value, names) for key, value in json.loads(event.fields).items()}
    if event.name == "task-state" and (fields.get("to") not in _ENDS or fields.get("desired") == "SHUTDOWN"):
        return ""
    if _UID.fullmatch(str(fields.get("task"))) and "service" in fields:
        fields["task"] = f"a pod of {fields['service']}"  # It is gone, and its name with it.
    try:
        words = {key: _words(key, value) for key, value in fields.items()}
        return _SENTENCES[event.name].format_map({"error": "", "message": "", **words}).strip(" :")
    except KeyError:
        return f"{event.component}: {event.name} {format_fields(event, names)}"


def _words(key: str, value: object) -> str:
    """Return the value of a field in words: `2 tasks`, states in lower case, the keys of a map."""
    if key == "tasks" and isinstance(value, int):
        return count_text(value, "task")
    if isinstance(value, str):
        return value.lower() if value.isupper() else value
    return ", ".join(sorted(map(str, value))) if isinstance(value, Mapping) else str(value)


def local_time(instant: int) -> str:
    """Return the local time of day."""
    return time.strftime("%H:%M:%S", time.localtime(instant / 1e9))


class LiveFrame(NamedTuple):
    """Data of one frame."""

    view: Snapshot
    #: Oldest first.
    events: Sequence[api.LabEvent]
    strategy: str
    executor: str
    #: Commands to type in a second terminal, shown until there is a service.
    hints: Sequence[str]
    #: Seconds since the start.
    uptime: float
    #: Line with the address of the page.
    page: Sequence[str] = ()
    #: They are always shown in full.
    warnings: Sequence[str] = ()


def frame(data: LiveFrame, console: Console) -> RenderableType:
    """Return the whole screen, fitted to the console: nodes, services, pending tasks, and events if there is room."""
    width, height = console.size
    room = height - 1
    view = data.view
    header: list[RenderableType] = [_title(data, width)]
    hints = [*data.page, *([] if view.services() else data.hints)]
    header += [Text(line, style="dim", no_wrap=True) for hint in hints for line in _fitting_lines(hint, width)]
    pending = pending_lines(view)
    wanted = min(len(view.nodes()), _NODE_ROWS) + min(len(view.services()), _SERVICE_ROWS) + 6
    if room - len(header) - len(pending) < wanted:  # On a small screen the cluster is more important than the hints.
        header = header[:1]
    header += [Text(line, style="yellow") for text in data.warnings for line in textwrap.wrap(text, width)]
    room -= len(header) + 1 + len(pending)
    rows = sorted((node_row(view, node) for node in view.nodes()), key=lambda row: api.natural_sort_key(row.name))
    below = 5 if data.warnings else 9  # Warnings take their rows from the events, not from the nodes.
    grid, lines, shown = nodes_table(view, rows, min(max(3, room - below), _NODE_ROWS) + 1, width)
    more = [Text(f"and {len(rows) - shown} more; 'swarmlab top' shows all")] if len(rows) > shown else []
    room -= lines + len(more) + 1
    services, lines = services_table(view, max(2, room - HEAD - 1), width)
    room -= lines
    events = [events_panel(view, data.events, room, width)] if room >= 4 else []
    return Group(*header, Text(), grid, *more, Text(), services, *pending, *events)


def _title(data: LiveFrame, width: int) -> RenderableType:
    minutes, seconds = divmod(int(data.uptime), 60)
    wide = width >= 100
    return Text.assemble(
        ("swarmlab", "bold"),
        ("  strategy ", "dim"),
        (data.strategy, "bold cyan"),
        ("  executor ", "dim"),
        data.executor,
        *((("  version ", "dim"), str(data.view.version)) if wide else ()),
        ("  up ", "dim"),
        f"{minutes}:{seconds:02d}",
        ("   Ctrl-C stops the cluster and its tasks" if wide else "   Ctrl-C stops all", "dim"),
        no_wrap=True,
        overflow="ellipsis",
    )


def _fitting_lines(hint: str, width: int) -> list[str]:
    """Return a hint, on several lines if needed. It breaks between commands first, then before a remark."""
    indent = hint[: len(hint) - len(hint.lstrip())]
    lines: list[str] = []
    for command in hint.strip().split("; "):
        if lines and len(lines[-1]) + 2 + len(command) <= width:
            lines[-1] += f"; {command}"
        elif len(indent + command) <= width:
            lines.append(indent + command)
        else:
            for part in re.split(r" +(?=\(|# )", command):
                lines += textwrap.wrap(indent + part, max(width, 1), break_on_hyphens=False)
    return lines
