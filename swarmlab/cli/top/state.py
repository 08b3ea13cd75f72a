"""State of `top`: order and filter of the nodes, the selected node, and the actions of the keys."""

from collections.abc import Callable, Mapping, Sequence
from enum import Enum
from typing import NamedTuple

from swarmlab import api
from swarmlab.cli.connection.client import is_heard_from
from swarmlab.cli.output.formats import count_text
from swarmlab.cli.run.live_view import NodeRow, node_row
from swarmlab.formats.notation.terminal import printable
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.facts.node_availability import shown_availability
from swarmlab.scheduling.facts.service_health import logs_command, slot_name


class Sort(Enum):
    """Order of the nodes."""

    NAME = "name"
    TASKS = "tasks"
    RESERVED = "reserved"
    STATUS = "status"


_ORDER: Mapping[Sort, Callable[[NodeRow], object]] = {
    Sort.NAME: lambda _: 0,
    Sort.TASKS: lambda row: -row.running,
    Sort.RESERVED: lambda row: -row.reserved,
    Sort.STATUS: lambda row: (is_heard_from(row.node), shown_availability(row.node) is api.Availability.ACTIVE),
}


class SetAvailability(NamedTuple):
    """Drain or activate a node."""

    node: api.Node
    availability: api.Availability


class PlanMoves(NamedTuple):
    """Plan moves and show the plan."""


class ApplyMoves(NamedTuple):
    """Start the plan that is shown."""

    plan: api.RebalancePlan


class PauseMoves(NamedTuple):
    """Pause or resume the rebalancer."""

    paused: bool


class Quit(NamedTuple):
    """End `top`."""


UserAction = SetAvailability | PlanMoves | ApplyMoves | PauseMoves | Quit


class Confirmation(NamedTuple):
    """A question that `y` confirms."""

    text: str
    action: UserAction


class TopState:
    """Handles keys and returns their actions. On Kubernetes, some keys only name the command of kubectl."""

    def __init__(self, *, is_kubernetes: bool = False) -> None:
        self.is_kubernetes = is_kubernetes
        self.sort = Sort.NAME
        #: Show only nodes with this text in their name, status, labels or names of services.
        self.filter = ""
        #: The user types the filter.
        self.typing = False
        #: None: as a map if the rows would fill several screens.
        self.as_map: bool | None = None
        self.help = False
        self.question: Confirmation | None = None
        #: The plan that is shown.
        self.plan: api.RebalancePlan | None = None
        #: Result of the last action.
        self.message = ""
        #: The node whose tasks are shown, and the one of them whose output is shown; empty if none.
        self.node, self.task = "", ""
        self._selected, self._selected_task = "", ""

    def rows(self, view: Snapshot) -> tuple[NodeRow, ...]:
        """Return the nodes to show, in order."""
        rows = [node_row(view, node) for node in view.nodes()]
        wanted = self.filter.lower()
        rows = [row for row in rows if wanted in _words(row)] if wanted else rows
        order = _ORDER[self.sort]
        return tuple(sorted(rows, key=lambda row: (order(row), api.natural_sort_key(row.name), row.node.id)))

    def place(self, rows: Sequence[NodeRow]) -> int:
        """Return the index of the selected node in `rows`; 0 if it is not there."""
        return next((place for place, row in enumerate(rows) if row.node.id == self._selected), 0)

    def tasks(self, view: Snapshot) -> tuple[api.Task, ...]:
        """Return the tasks of the node that is shown: those that have not ended first."""
        node = view.node(api.NodeId(self.node))
        tasks = view.tasks_on(node.id) if node is not None else ()
        return tuple(sorted(tasks, key=lambda one: (one.status.state > api.TaskState.RUNNING, slot_name(one), one.id)))

    def task_place(self, tasks: Sequence[api.Task]) -> int:
        """Return the index of the selected task in `tasks`; 0 if it is not there."""
        return next((place for place, task in enumerate(tasks) if task.id == self._selected_task), 0)

    def handle_key(
        self, key: str, view: Snapshot, page: int, *, as_map: bool = False, paused: bool = False
    ) -> UserAction | None:
        """Handle a key. `page`: nodes on the screen; `as_map`: shown as a map; `paused`: the rebalancer is paused."""
        self.message = ""
        if self.typing:
            self._type(key)
            return None
        if self.question is not None:
            question, self.question, self.plan = self.question, None, None
            if key == "y":
                return question.action
            self.message = "cancelled"
            return None
        self.plan, shown_help, self.help = None, self.help, False
        if (node := view.node(api.NodeId(self.node))) is not None and key not in ("q", "ctrl-c", "?", "h", "r", "p"):
            self._handle_key_in_node(key, node, view, page)
            return None
        rows = self.rows(view)
        place = self.place(rows)
        if rows and (target := _target(key, place, len(rows), page)) is not None:
            self._selected = rows[target].node.id
            return None
        match key:
            case "q" | "ctrl-c":
                return Quit()
            case "enter" if rows:
                self.node, self.task = rows[place].node.id, ""
            case "s":
                self.sort = list(Sort)[(list(Sort).index(self.sort) + 1) % len(Sort)]
            case "/":
                self.typing = True
            case "escape":
                self.filter = ""
            case "g":
                self.as_map = not as_map
            case "?" | "h":
                self.help = not shown_help
            case "r":
                return PlanMoves()
            case "p":
                return PauseMoves(not paused)
            case "d" | "a" if rows:
                self._ask_availability(
                    rows[place].node, api.Availability.DRAIN if key == "d" else api.Availability.ACTIVE
                )
        return None

    def _handle_key_in_node(self, key: str, node: api.Node, view: Snapshot, page: int) -> None:
        """Handle a key while the tasks of `node` or the output of one are shown."""
        tasks = self.tasks(view)
        place = self.task_place(tasks)
        match key:
            case "escape" if self.task:
                self.task = ""
            case "escape":
                self.node = ""
            case "d" | "a":
                self._ask_availability(node, api.Availability.DRAIN if key == "d" else api.Availability.ACTIVE)
            case "enter" if tasks and self.is_kubernetes:
                self.message = f"swarmlab reads no output of pods; use '{logs_command(tasks[place])}'"
            case "enter" if tasks:
                self.task = tasks[place].id
            case _ if tasks and not self.task and (target := _target(key, place, len(tasks), page)) is not None:
                self._selected_task = tasks[target].id

    def show_plan(self, plan: api.RebalancePlan) -> None:
        """Show a plan and ask whether to start it; if it has no moves, report that."""
        if not plan.moves:
            stay = f"; {len(plan.kept)} tasks cannot move, see 'swarmlab rebalance plan'" if plan.kept else ""
            self.message = f"nothing to move: strategy {plan.strategy} finds no better place for any task{stay}"
        else:
            self.plan = plan
            self.question = Confirmation(f"start {count_text(len(plan.moves), 'move')}? y/n", ApplyMoves(plan))

    def _ask_availability(self, node: api.Node, wanted: api.Availability) -> None:
        name = printable(api.name_of(node)) or node.id
        if self.is_kubernetes:
            verb = "drain" if wanted is api.Availability.DRAIN else "uncordon"
            self.message = f"swarmlab changes no node of Kubernetes; use 'kubectl {verb} {name}'"
        elif node.spec.availability is wanted:
            self.message = f"{name} is already {'drained' if wanted is api.Availability.DRAIN else 'active'}"
        else:
            word = "drain" if wanted is api.Availability.DRAIN else "activate"
            self.question = Confirmation(f"{word} {name}? y/n", SetAvailability(node, wanted))

    def _type(self, key: str) -> None:
        match key:
            case "enter":
                self.typing = False
            case "escape" | "ctrl-c":
                self.typing, self.filter = False, ""
            case "backspace":
                self.filter = self.filter[:-1]
            case _ if len(key) == 1 and key.isprintable():
                self.filter += key


def _target(key: str, place: int, count: int, page: int) -> int | None:
    """Return the row that a key selects, of `count` rows; None if it selects none."""
    steps = {"up": -1, "k": -1, "down": 1, "j": 1, "pageup": -page, "pagedown": page, "home": -count, "end": count}
    return min(max(place + steps[key], 0), count - 1) if key in steps else None


def _words(row: NodeRow) -> str:
    """Return the text that the filter searches."""
    node = row.node
    words = [row.name, node.status.state.name, shown_availability(node).name]
    words += [f"{key}={value}" for key, value in node.spec.annotations.labels.items()]
    words += sorted({task.service_annotations.name for task in row.tasks})
    return "\n".join(words).lower()
