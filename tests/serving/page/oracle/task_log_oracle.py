"""The oracle for clusters whose log has each state of each task: scenarios, recordings and live clusters."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from itertools import groupby
from operator import itemgetter
from typing import Any

from true_facts import (
    PENDING,
    PREDECESSOR,
    RESTART_DELAY,
    UNSCHEDULED,
    Place,
    Resources,
    TrueFacts,
    TrueNode,
    TrueSlot,
    to_reason,
)

#: A line of the log, or a step of the input in the same form. The events of the input begin with "input-".
Event = Mapping[str, Any]

_UNASSIGNED = ("NEW", "PENDING")
_FAILED = ("FAILED", "REJECTED")
_ENDED = (*_FAILED, "COMPLETE", "SHUTDOWN", "ORPHANED", "REMOVE")


@dataclass
class _Task:
    service: str
    reservation: Resources
    node: str = ""
    state: str = "NEW"
    desired: str = "RUNNING"
    #: Whether the log says that a successor has taken over.
    is_replaced: bool = False
    #: Why it has no node, and why it had none before.
    reason: str = UNSCHEDULED
    earlier_reason: str = UNSCHEDULED


def follow_task_log(events: Iterable[Event], strategy: str) -> list[TrueFacts]:
    """Return the facts after each instant with events. At one instant, the order of the events is kept."""
    events = sorted(events, key=itemgetter("at"))
    cluster = _LoggedCluster(strategy, {event["node"]: event["hostname"] for event in events if "hostname" in event})
    timeline = []
    for at, together in groupby(events, itemgetter("at")):
        for event in together:
            cluster.apply(event)
        timeline.append(cluster.to_facts(at))
    return timeline


class _LoggedCluster:
    def __init__(self, strategy: str, node_names: Mapping[str, str]) -> None:
        self._strategy = strategy
        self._nodes: dict[str, TrueNode] = {}
        self._node_names = {"": "", **node_names}
        #: {service: what the tasks of each of its versions reserve}
        self._versions: dict[str, list[Resources]] = defaultdict(list)
        self._global_services: set[str] = set()
        self._tasks: dict[str, _Task] = {}
        #: {name of the slot: its tasks, oldest first}
        self._slots: dict[str, list[_Task]] = defaultdict(list)
        self._failures: dict[str, tuple[tuple[str, str], ...]] = {}
        self._completions: Counter[str] = Counter()
        self._updates: dict[str, str] = {}
        #: {term: whether its leader leads}. It is empty if the log has no elections.
        self._terms: dict[int, bool] = {}
        #: Simulated managers have no agent, so their missing heartbeats say nothing of the machines.
        self._agentless: set[str] = set()

    def apply(self, event: Event) -> None:
        match event["event"]:
            case "input-node":
                self._change_node(event["name"], **event["changes"])
            case "input-labels":
                labels = {**self._nodes[event["name"]].labels, **event["labels"]}
                self._change_node(event["name"], labels={key: text for key, text in labels.items() if text is not None})
            case "input-service":
                self._versions[event["name"]].append(event["reservation"])
                if event.get("is_global"):
                    self._global_services.add(event["name"])
            case "input-removal":
                self._remove_service(event["name"])
            case "node-ready" | "node-rejoined" | "node-down" | "node-disconnected":
                self._apply_node_status(event)
            case "task-state":
                self._apply_task_state(event)
            case "restarted":
                self._tasks[event["task"]].is_replaced = True
            case "move-placed":
                name = self._node_names[event["to"]]
                self._change_node(name, moves_begun=self._nodes[name].moves_begun + 1)
            case "moved":
                self._tasks[event["task"]].is_replaced = True
                name = self._node_names[event["to"]]
                self._change_node(name, moves_done=self._nodes[name].moves_done + 1)
            case "pending":
                for task in self._tasks.values():
                    if task.service == event["service"] and task.state == "PENDING":
                        task.earlier_reason, task.reason = task.reason, to_reason(event["shortages"])
            case "update":
                self._updates[event["name"]] = event["state"]
                if event["state"] == "rollback-started":
                    self._versions[event["name"]].append(self._versions[event["name"]][-2])
            case "strategy-changed":
                self._strategy = event["new"]
            case "leading" | "resigned":
                self._terms[event["term"]] = event["event"] == "leading"
            case "left":  # A simulated manager ends once it is demoted.
                self._switch_manager(event["component"].removeprefix("raft/"), is_on=False)
            case "input-manager":
                self._switch_manager(event["name"], is_on=event["is_on"])

    def _remove_service(self, service: str) -> None:
        """Its tasks are deleted at once, which the log does not report."""
        for task in self._tasks.values():
            if task.service == service:
                task.state = "REMOVE"

    def _switch_manager(self, name: str, *, is_on: bool) -> None:
        self._agentless.add(name)
        before = self._nodes.get(name, TrueNode(Resources()))
        returns = before.returns + (is_on and not before.answers)
        self._change_node(name, status="ready", availability="agentless", answers=is_on, returns=returns)

    def _change_node(self, name: str, **changes: Any) -> None:
        self._nodes[name] = replace(self._nodes.get(name, TrueNode(Resources())), **changes)

    def _apply_node_status(self, event: Event) -> None:
        name = event["hostname"]
        if name in self._agentless:
            return
        status = {"node-down": "lost", "node-disconnected": "silent"}.get(event["event"], "ready")
        if status == "lost" and event["message"] == "stopped by a user":
            status = "stopped"
        self._change_node(name, status=status)
        if event["event"] == "node-rejoined":
            self._change_node(name, returns=self._nodes[name].returns + 1)

    def _apply_task_state(self, event: Event) -> None:
        service, node = event["service"], self._node_names[event["node"]]
        slot = f"{service}.{node if service in self._global_services else event['slot']}"
        if event["task"] not in self._tasks:
            self._tasks[event["task"]] = _Task(service, self._versions[service][-1])
            self._slots[slot].append(self._tasks[event["task"]])
        task = self._tasks[event["task"]]
        task.node, task.state, task.desired = node, event["to"], event["desired"]
        self._completions[service] += task.state == "COMPLETE"
        if task.state in _FAILED:
            self._failures[service] = (*self._failures.get(service, ()), (slot, event.get("error", "")))

    def to_facts(self, at: int) -> TrueFacts:
        slots = (self._to_slot(name, tasks) for name, tasks in self._slots.items())
        reserved = defaultdict(list)
        for task in filter(self._is_live, self._tasks.values()):
            if task.state not in _UNASSIGNED:
                reserved[task.node].append(task.reservation)
        return TrueFacts(
            at=at,
            strategy=self._strategy,
            nodes=dict(self._nodes),
            slots=tuple(slot for slot in slots if any(slot.places)),
            reserved=dict(reserved),
            failures=dict(self._failures),
            completions=dict(self._completions),
            updates=dict(self._updates),
            has_leader=self._has_leader,
        )

    @property
    def _has_leader(self) -> bool:
        return not self._terms or any(self._terms.values())

    def _is_live(self, task: _Task) -> bool:
        return task.state not in _ENDED and not (task.node and self._nodes[task.node].is_down)

    def _to_slot(self, name: str, tasks: list[_Task]) -> TrueSlot:
        live = list(filter(self._is_live, tasks))
        reasons = {task.reason for task in live if task.state in _UNASSIGNED}
        needs_node = bool(reasons)
        if not self._has_leader:  # The scheduler logs a reason when it proposes it. The last one may not be committed.
            reasons |= {task.earlier_reason for task in live if task.state in _UNASSIGNED}
        if live and live[-1].desired == "READY":
            reasons.add(RESTART_DELAY)
            if len(live) > 1:
                reasons.add(PREDECESSOR)
            if any(task.state == "COMPLETE" for task in tasks[-2:]):
                reasons.add(f"exited with code 0; {RESTART_DELAY}")
        return TrueSlot(tasks[0].service, name, self._places(tasks), frozenset(reasons), needs_node)

    def _places(self, tasks: list[_Task]) -> dict[Place | None, Resources]:
        """Return the true places of a slot with these tasks."""
        places: dict[Place | None, Resources] = {}
        live = list(filter(self._is_live, tasks))
        for task in live:
            places |= dict.fromkeys(self._places_of_task(task, is_newest=task is live[-1]), task.reservation)
        if any(task.state == "RUNNING" and not task.is_replaced for task in live[-1:]):
            # Its predecessor may still stop, but this one serves.
            return {place: one for place, one in places.items() if place is None or place.node == live[-1].node}
        ended = [task for task in tasks if task.state in _ENDED]
        if ended and ended[-1].state in _FAILED and not self._nodes[ended[-1].node].is_down:
            places[Place(ended[-1].node, "failing")] = Resources()
        return places or {None: Resources()}

    def _places_of_task(self, task: _Task, *, is_newest: bool) -> list[Place | None]:
        if task.state in _UNASSIGNED:
            return [PENDING]
        if task.desired == "READY":  # It has a node, but is not to start yet.
            return [PENDING, Place(task.node, "starting")]
        if task.state != "RUNNING":
            return [Place(task.node, "starting")]
        running, stopping = Place(task.node, "running"), Place(task.node, "stopping")
        # The log has no line for the request to stop, which a successor or a drain may have caused.
        is_evicted = task.service in self._global_services and self._nodes[task.node].availability == "drained"
        return [running] if is_newest and not (is_evicted or task.is_replaced) else [running, stopping]
