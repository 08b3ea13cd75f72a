"""The oracle for a workload in the format `json`. Its log has only decisions, so starts and ends follow from the trace.

The log counts the placements of equal tasks. So kinds must differ in size, and only a single task may have a lifetime.
"""

import heapq
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from itertools import count
from typing import Any

from true_facts import (
    PENDING,
    RESTART_DELAY,
    SECOND,
    UNSCHEDULED,
    Place,
    Resources,
    TrueFacts,
    TrueNode,
    TrueSlot,
    to_reason,
)

#: Managers lose a node after three missed heartbeats. A machine that starts reports its tasks after a moment.
LOST_AFTER = 15 * SECOND
FIRST_REPORT = SECOND // 10
#: The default time from the loss of a replica to the start of the next one.
RESTART_AFTER = 5 * SECOND
ENDLESS = -1


@dataclass(eq=False)
class _Task:
    service: str
    is_replica: bool
    reservation: Resources
    #: What is left of its lifetime when it next starts.
    lifetime: int
    node: str = ""
    #: Whether its node has received it. It then fails if that node stops, even if it does not run yet.
    is_accepted: bool = False
    runs: bool = False
    #: Whether its lifetime has ended on a silent node. It stays there until that node reports or is lost.
    has_ended: bool = False
    #: Whether it replaces a replica that was lost less than `RESTART_AFTER` ago.
    is_held: bool = False
    held_until: int = 0
    #: Meanwhile, the node on which its predecessor has failed, if that is up.
    failed_on: str = ""
    #: Or the node that was lost with its predecessor. It waits only while that node stays lost.
    lost_on: str = ""
    #: Why it has no node.
    reason: str = UNSCHEDULED
    found_at: int | None = None
    #: The end of its lifetime, while that passes.
    end: int | None = None


def follow_workload(
    trace: Mapping[str, Any], log: Iterable[Mapping[str, Any]], node_names: Mapping[str, str], strategy: str
) -> list[TrueFacts]:
    """Return the facts of a run of the trace. `node_names` has the name for each id of the log."""
    return _WorkloadRun(trace, log, node_names, strategy).follow()


class _WorkloadRun:
    def __init__(
        self, trace: Mapping[str, Any], log: Iterable[Mapping[str, Any]], names: Mapping[str, str], strategy: str
    ) -> None:
        self._names, self._strategy = names, strategy
        self._now = 0
        #: Heap of (time, whether it is a decision, order, action). Decisions follow from the rest of their instant.
        self._queue: list[tuple[int, bool, int, Callable[[], None]]] = []
        self._order = count()
        self._tasks: list[_Task] = []
        #: {new task of a move that is under way: its service and node}
        self._moves: dict[str, tuple[str, str]] = {}
        self._stopped_at: dict[str, int] = {}
        #: {node: the tasks that it had accepted when it stopped}
        self._interrupted: dict[str, list[_Task]] = {}
        #: {node: the reservations of the replicas that were to stop during its outage}. They hold until it reports.
        self._unreported: dict[str, list[Resources]] = defaultdict(list)
        self._failures: dict[str, tuple[tuple[str, str], ...]] = {}
        self._reservations = {kind["name"]: Resources(kind["cpus"], kind["memory"]) for kind in trace["kinds"]}
        first_events = {event["machine"]: event["event"] for event in reversed(trace["events"])}
        self._nodes = {
            machine["name"]: TrueNode(
                Resources(machine["cpus"], machine["memory"]),
                status="absent" if first_events.get(machine["name"]) == "start" else "ready",
            )
            for machine in trace["machines"]
        }
        for event in trace["events"]:
            self._schedule(event["at"], {"start": self._start, "stop": self._stop}[event["event"]], event["machine"])
        for at, index, lifetime in zip(*(trace["tasks"][key] for key in ("at", "kind", "lifetime")), strict=True):
            kind = trace["kinds"][index]
            task = _Task(kind["name"], kind["service"], self._reservations[kind["name"]], lifetime)
            self._schedule(at, self._tasks.append, task)
        for line in log:
            heapq.heappush(self._queue, (line["at"], True, next(self._order), partial(self._apply_decision, line)))

    def _schedule(self, at: int, action: Callable[..., None], *arguments: object) -> None:
        heapq.heappush(self._queue, (at, False, next(self._order), partial(action, *arguments)))

    def follow(self) -> list[TrueFacts]:
        timeline = [self._to_facts()]
        while self._queue:
            self._now = self._queue[0][0]
            while self._queue and self._queue[0][0] == self._now:
                heapq.heappop(self._queue)[-1]()
            timeline.append(self._to_facts())
        return timeline

    # --- machines

    def _stop(self, node: str) -> None:
        self._nodes[node] = replace(self._nodes[node], answers=False)
        self._stopped_at[node] = self._now
        self._interrupted[node] = [task for task in self._tasks_on(node) if task.is_accepted]
        self._schedule(self._now + LOST_AFTER, self._lose, node, self._now)

    def _lose(self, node: str, stopped_at: int) -> None:
        if self._stopped_at.get(node) == stopped_at:
            self._nodes[node] = replace(self._nodes[node], status="lost")
            self._displace(self._tasks_on(node), lost_on=node)

    def _start(self, node: str) -> None:
        has_returned = self._stopped_at.pop(node, None) is not None
        before = self._nodes[node]
        self._nodes[node] = replace(before, status="ready", answers=True, returns=before.returns + has_returned)
        unnoticed = [task for task in self._tasks_on(node) if task.is_accepted or task.has_ended]
        self._schedule(self._now + FIRST_REPORT, self._report, node, unnoticed)

    def _report(self, node: str, unnoticed: list[_Task]) -> None:
        """The tasks that ran have failed. After a short outage, they are replaced only now, and new ones start."""
        self._unreported.pop(node, None)
        for task in self._interrupted.pop(node, []):
            self._failures[task.service] = (*self._failures.get(task.service, ()), ("", "the machine stopped"))
        self._displace([task for task in self._tasks_on(node) if task in unnoticed], failed_on=node)
        for task in self._tasks:
            if task.lost_on == node:
                self._release(task)
        for task in self._tasks_on(node):
            if not task.runs:
                self._place(task, node)

    def _tasks_on(self, node: str) -> list[_Task]:
        return [task for task in self._tasks if task.node == node]

    # --- tasks

    def _displace(self, tasks: list[_Task], failed_on: str = "", lost_on: str = "") -> None:
        """The lifetime of a replica goes on. Any other task runs again for the rest of it."""
        for task in tasks:
            if lost_on and task.is_replica:
                self._unreported[lost_on].append(task.reservation)
            if task.has_ended:
                self._tasks.remove(task)
                continue
            task.node, task.reason, task.found_at = "", UNSCHEDULED, None
            task.is_accepted = task.runs = False
            self._tasks.append(self._tasks.pop(self._tasks.index(task)))  # Older pending tasks are placed first.
            if task.is_replica:
                earlier = task.failed_on if task.is_held else ""  # It has not run since that failure.
                task.is_held, task.failed_on, task.lost_on = True, failed_on or earlier, lost_on
                task.held_until = self._now + RESTART_AFTER
                self._schedule(task.held_until, self._end_delay, task)
            elif task.end is not None:
                task.lifetime, task.end = task.end - self._now, None

    def _end_delay(self, task: _Task) -> None:
        if task.held_until == self._now:  # A further loss begins the delay again.
            self._release(task)

    def _release(self, task: _Task) -> None:
        was_held, task.is_held = task.is_held, False
        if was_held and task.node:
            self._place(task, task.node)

    def _place(self, task: _Task, node: str) -> None:
        answers = self._nodes[node].answers
        task.is_accepted = answers or (task.is_accepted and node == task.node)
        task.node, task.runs = node, answers and not task.is_held
        if task.runs and task.end is None and task.lifetime != ENDLESS:
            task.end = self._now + task.lifetime
            self._schedule(task.end, self._end, task)

    def _end(self, task: _Task) -> None:
        if task.end != self._now or task not in self._tasks:
            return
        if task.is_replica and task.node and not self._nodes[task.node].answers:
            task.has_ended = True
        else:
            self._tasks.remove(task)

    def _find_task(self, service: str, node: str) -> _Task:
        found = [task for task in self._tasks if (task.service, task.node) == (service, node)]
        assert found, f"at {self._now}, the log needs a task of {service} on {node or 'no node'}, but there is none"
        return found[0]

    def _apply_decision(self, line: Mapping[str, Any]) -> None:
        match line["event"]:
            case "placed":
                for node, tasks in line["nodes"].items():
                    for _ in range(tasks):
                        self._place(self._find_task(line["service"], ""), self._names[node])
            case "pending":
                # A line is about one group of tasks. An older task of the service may stay without a reason.
                pending = (task for task in self._tasks_on("") if task.service == line["service"])
                unexplained = [task for task in pending if task.found_at is None]
                for task in unexplained[-line["tasks"] :]:
                    task.reason, task.found_at = to_reason(line["shortages"]), self._now
            case "move-placed" if not line["task"]:  # A replica that failed just after a move returns.
                task = self._find_task(line["service"], "")
                task.is_held = False
                self._place(task, self._names[line["to"]])
            case "move-dropped" if not line["task"]:  # Its return has found no room, so a new task fills its slot.
                task = self._find_task(line["service"], "")
                task.reason, task.found_at, task.is_held = UNSCHEDULED, None, False
                self._tasks.append(self._tasks.pop(self._tasks.index(task)))
            case "move-placed":
                node = self._names[line["to"]]
                self._moves[line["new_task"]] = line["service"], node
                self._nodes[node] = replace(self._nodes[node], moves_begun=self._nodes[node].moves_begun + 1)
            case "moved":
                service, node = self._moves.pop(line["new_task"])
                source = self._names[line["from"]]
                self._place(self._find_task(service, source), node)
                self._shut_down(service, source)
                self._nodes[node] = replace(self._nodes[node], moves_done=self._nodes[node].moves_done + 1)
            case "move-failed" | "move-cancelled" if line["new_task"] in self._moves:
                self._shut_down(*self._moves.pop(line["new_task"]))

    def _shut_down(self, service: str, node: str) -> None:
        """Stop the task that a move leaves over. That takes no time, unless its node cannot report the end."""
        if node in self._interrupted:
            self._unreported[node].append(self._reservations[service])

    def _to_facts(self) -> TrueFacts:
        slots, reserved = [], defaultdict(list)
        for task in self._tasks:
            place = Place(task.node, "running" if task.runs else "starting") if task.node else PENDING
            places, reasons = [place], set() if task.node else {task.reason}
            if task.is_held:
                places.append(PENDING)
                reasons.add(RESTART_DELAY)
            reservations = dict.fromkeys(places, task.reservation)
            if task.is_held and task.failed_on:
                reservations[Place(task.failed_on, "failing")] = Resources()
            slots.append(TrueSlot(task.service, "", reservations, frozenset(reasons), not task.node, task.found_at))
            reserved[task.node].append(task.reservation)
        for service, node in self._moves.values():
            reserved[node].append(self._reservations[service])
        leftovers = {node: [*some] for node, some in self._unreported.items() if self._nodes[node].status == "ready"}
        for node, reservations in leftovers.items():
            reserved[node] += reservations
        nodes, failures = dict(self._nodes), dict(self._failures)
        return TrueFacts(self._now, self._strategy, nodes, tuple(slots), dict(reserved), failures, leftovers=leftovers)
