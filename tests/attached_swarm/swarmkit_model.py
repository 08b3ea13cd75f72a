"""A model of stock SwarmKit: versions, the updater, restarts and the choice of nodes. Its steps have a random order."""

import copy
import random
from collections import Counter
from typing import Any

from swarmlab import api
from swarmlab.docker_json import format_time

Json = dict[str, Any]
ENDED = ("complete", "failed", "shutdown")
BUSY = ("updating", "paused", "rollback_started", "rollback_paused")
#: Longer delays of the updater never end here.
LONG = api.HOUR

RESTART_DELAY = 5 * api.SECOND


class OutdatedVersionError(Exception):
    """The service was changed since it was read."""


class ManagerCrashError(AssertionError):
    """The managers crash, and do not start again."""


class Updater:
    """One update of a service: a few slots at a time."""

    def __init__(self, spec: Json, slots: list[int]) -> None:
        self.spec = spec
        self.config = spec.get("UpdateConfig") or {"Parallelism": 1}
        self.slots = slots
        #: {slot: its new task}
        self.active: dict[int, str] = {}
        #: Workers that have not begun a long delay.
        self.workers = self.config.get("Parallelism") or len(slots)


class SwarmKitModel:
    """The managers of a swarm, and its nodes.

    Args:
        nodes: Their ids.
        seed: Chooses the ids of tasks, and the order of the steps.
    """

    def __init__(self, *nodes: str, seed: int = 0) -> None:
        self.rng = random.Random(seed)
        self.nodes = nodes
        #: Nodes whose tasks fail, those whose tasks never get healthy, and those without room for new ones.
        self.failing: set[str] = set()
        self.hanging: set[str] = set()
        self.full: set[str] = set()
        #: {node that takes no new tasks: the instances that have paused it}
        self.paused: dict[str, set[str]] = {}
        self.services: dict[str, Json] = {}
        self.tasks: dict[str, Json] = {}
        self.updaters: dict[str, Updater] = {}
        #: Services that changed since the last pass of the orchestrator.
        self.changed: set[str] = set()
        self.now = api.Instant(10 * api.HOUR)
        #: {task: when it may start}, for those that replace failed ones.
        self.starts: dict[str, api.Instant] = {}
        #: {service: the fewest replicas that ran at once}
        self.fewest: Counter[str] = Counter()

    # --- the API

    def create(self, name: str, *counts: int, **template: Any) -> str:
        """Create a service that runs so many tasks on each node. Return its id."""
        spec = {
            "Name": name,
            "Labels": {},
            "TaskTemplate": {"ContainerSpec": {"Image": "v2"}, "Placement": {}, "Runtime": "container", **template},
            "Mode": {"Replicated": {"Replicas": sum(counts)}},
        }
        self.services[name] = {
            "ID": name,
            "Version": {"Index": 1},
            "UpdatedAt": format_time(self._ago(9)),
            "Spec": spec,
        }
        places = [node for node, count in zip(self.nodes, counts, strict=True) for _ in range(count)]
        for slot, node in enumerate(places, 1):
            task = self._new_task(name, slot, "running")
            task |= {"NodeID": node, "Status": {"State": "running"}}
        self.fewest[name] = sum(counts)
        return name

    def read(self, service: str) -> tuple[Json | None, tuple[Json, ...]]:
        """Return the service and its tasks."""
        return copy.deepcopy((self.services.get(service), tuple(self._tasks_of(service))))

    def write(self, service: str, version: int, spec: Json) -> None:
        """Replace the spec. Raises `OutdatedVersionError`."""
        found = self.services[service]
        if found["Version"]["Index"] != version:
            raise OutdatedVersionError(f"update out of sequence: {version}, wanted: {found['Version']['Index']}")
        if spec["TaskTemplate"].get("Placement") is None and any(
            task["Spec"].get("Placement") is not None for task in self._tasks_of(service)
        ):
            raise ManagerCrashError(f"{service}: written without Placement")
        found |= {"PreviousSpec": found["Spec"], "Spec": copy.deepcopy(spec), "UpdateStatus": None}
        self._touch(service)
        self.changed.add(service)

    def remove_task(self, task: str) -> bool:
        """Remove a task. Return whether it was there."""
        removed = self.tasks.pop(task, None)
        if removed is not None:
            self.changed.add(removed["ServiceID"])
        return removed is not None

    def pause(self, node: str, instance: str, is_paused: bool) -> None:
        """Let a node take no new tasks, or undo this."""
        instances = self.paused.pop(node, set()) - {instance}
        if instances or is_paused:
            self.paused[node] = instances | ({instance} if is_paused else set())
        self.change_node(node)

    def paused_nodes(self) -> dict[str, tuple[str, ...]]:
        """Return {node that takes no new tasks: the instances that have paused it}."""
        return {node: tuple(sorted(instances)) for node, instances in self.paused.items()}

    def change_node(self, node: str) -> None:
        """Change anything of a node. Its tasks are stopped if they do not fit their service, unless it is paused."""
        for task in self.tasks.values():
            placement = self.services[task["ServiceID"]]["Spec"]["TaskTemplate"]["Placement"]
            is_live = task["DesiredState"] != "shutdown" and task["Status"]["State"] not in ENDED
            if task["NodeID"] == node and is_live and node not in self.paused and not matches(placement, node):
                task["Status"] = {"State": "failed", "Err": "assigned node no longer meets constraints"}

    def remove(self, service: str) -> None:
        """Remove the service and its tasks."""
        del self.services[service]
        self.updaters.pop(service, None)
        self.changed.discard(service)
        self.tasks = {key: task for key, task in self.tasks.items() if task["ServiceID"] != service}

    def edit(self, service: str, change: Any) -> None:
        """Change the spec as the docker command does: read, change, write."""
        data, _ = self.read(service)
        assert data is not None
        change(data["Spec"])
        self.write(service, data["Version"]["Index"], data["Spec"])

    def roll_back(self, service: str) -> None:
        """Exchange the spec and the previous one."""
        found = self.services[service]
        if found.get("PreviousSpec") is not None:
            found["Spec"], found["PreviousSpec"] = found["PreviousSpec"], found["Spec"]
            found["UpdateStatus"] = {"State": "rollback_started"}
            self._touch(service)
            self.changed.add(service)

    def spread(self, service: str) -> tuple[int, ...]:
        """Return the number of its running tasks on each node."""
        count = Counter(task["NodeID"] for task in self._live(service) if task["Status"]["State"] == "running")
        return tuple(count[node] for node in self.nodes)

    # --- the managers

    def pass_time(self, *until: api.Instant) -> bool:
        """Go on to the first of these times, or to the next start of a task. Return False if there is none."""
        waiting = [at for task, at in self.starts.items() if self.tasks[task]["DesiredState"] == "ready"]
        later = [at for at in (*until, *waiting) if at > self.now]
        self.now = min(later, default=self.now)
        return bool(later)

    def step(self) -> bool:
        """Make one of the steps that are possible now. Return False if there is none."""
        steps: list[tuple[Any, Any]] = [(self._reconcile, name) for name in sorted(self.changed)]
        for name, updater in self.updaters.items():
            if updater.slots and len(updater.active) < updater.workers:
                steps.append((self._begin_slot, name))
        if steps:  # The orchestrator acts at once. The scheduler waits for further changes.
            self._make_step(steps)
            return True
        for name, updater in self.updaters.items():
            steps += [(self._end_slot, (name, slot)) for slot, new in updater.active.items() if self._has_come_up(new)]
            is_busy = updater.slots or updater.active or updater.config.get("Delay", 0) > LONG
            if not is_busy and self._state(name) in ("updating", "rollback_started"):
                steps.append((self._complete, name))
        for task in self.tasks.values():
            state, desired = task["Status"]["State"], task["DesiredState"]
            if desired == "shutdown":
                if state not in ENDED:
                    steps.append((self._stop, task))
            elif state == "failed":
                steps.append((self._restart, task))
            elif not task["NodeID"] and not (task["Status"].get("Err") and self._choose_node(task) is None):
                steps.append((self._place, task))
            elif desired == "ready":
                if self.starts.get(task["ID"], self.now) <= self.now:
                    steps.append((self._start, task))
            elif task["NodeID"] and state != "running" and task["NodeID"] not in self.hanging:
                steps.append((self._run, task))
        if not steps:
            return False
        self._make_step(steps)
        return True

    def _make_step(self, steps: list[tuple[Any, Any]]) -> None:
        act, what = self.rng.choice(steps)
        act(what)
        for name in self.services:
            self.fewest[name] = min(self.fewest[name], sum(self.spread(name)))

    def _reconcile(self, name: str) -> None:
        """Scale, and begin an update of all slots that differ. It replaces the one under way."""
        self.changed.discard(name)
        service = self.services[name]
        slots: dict[int, list[Json]] = {}
        for task in self._live(name):
            slots.setdefault(task["Slot"], []).append(task)
        wanted = service["Spec"]["Mode"]["Replicated"]["Replicas"]
        seen: Counter[str] = Counter()
        index = {}
        for slot, tasks in sorted(slots.items()):
            seen[tasks[0]["NodeID"]] += 1
            index[slot] = 10**6 if len(tasks) > 1 or not tasks[0]["NodeID"] else seen[tasks[0]["NodeID"]]
        for slot in sorted(slots, key=lambda slot: index[slot])[wanted:]:
            for task in slots.pop(slot):
                task["DesiredState"] = "shutdown"
        before = self.updaters.get(name)
        if before is None or before.spec != service["Spec"]:
            dirty = [slot for slot, tasks in slots.items() if len(tasks) > 1 or self._is_dirty(service, tasks[0])]
            self.rng.shuffle(dirty)
            self.updaters[name] = Updater(copy.deepcopy(service["Spec"]), dirty)
            if dirty and not service.get("UpdateStatus"):
                self._set_state(name, "updating")
        free = (slot for slot in range(1, 10**6) if slot not in slots)
        for _ in range(wanted - len(slots)):
            self._new_task(name, next(free), "running")

    def _begin_slot(self, name: str) -> None:
        updater = self.updaters[name]
        slot = updater.slots.pop()
        tasks = [task for task in self._live(name) if task["Slot"] == slot]
        clean = [task for task in tasks if not self._is_dirty({"Spec": updater.spec}, task)]
        kept = [task for task in clean if task["DesiredState"] == "running"][:1] or clean[-1:]
        if kept:
            for task in tasks:
                task["DesiredState"] = "running" if task is kept[0] else "shutdown"
            self._pause_worker(updater)
        elif tasks:
            if updater.config.get("Order") != "start-first":
                for task in tasks:
                    task["DesiredState"] = "shutdown"
            updater.active[slot] = self._new_task(name, slot, "ready", updater.spec)["ID"]

    def _end_slot(self, what: tuple[str, int]) -> None:
        name, slot = what
        updater = self.updaters[name]
        new = self.tasks[updater.active.pop(slot)]
        if new["Status"]["State"] == "running":
            for task in self._live(name):
                if task["Slot"] == slot and task is not new:
                    task["DesiredState"] = "shutdown"
        elif updater.config.get("FailureAction", "pause") == "pause" and self._state(name):
            updater.slots.clear()
            self._set_state(name, "paused")
        self._pause_worker(updater)

    def _pause_worker(self, updater: Updater) -> None:
        if updater.config.get("Delay", 0) > LONG:
            updater.workers -= 1

    def _complete(self, name: str) -> None:
        self._set_state(name, "completed" if self._state(name) == "updating" else "rollback_completed")

    def _has_come_up(self, task: str) -> bool:
        return self.tasks[task]["Status"]["State"] in ("running", *ENDED)

    def _place(self, task: Json) -> None:
        node = self._choose_node(task)
        task["NodeID"] = node or ""
        task["Status"] = {"State": "assigned"} if node else {"State": "pending", "Err": "no suitable node"}

    def _choose_node(self, task: Json) -> str | None:
        placement = task["Spec"]["Placement"] or {}
        count = Counter(other["NodeID"] for other in self._live(task["ServiceID"]))
        most = placement.get("MaxReplicas") or 10**6
        free = [node for node in self.nodes if node not in self.full and node not in self.paused]
        fits = [node for node in free if matches(placement, node) and count[node] < most]
        return min(fits, key=lambda node: count[node], default=None)

    def _start(self, task: Json) -> None:
        task["DesiredState"] = "running"

    def _run(self, task: Json) -> None:
        task["Status"] = (
            {"State": "failed", "Err": "exit 1"} if task["NodeID"] in self.failing else {"State": "running"}
        )

    def _stop(self, task: Json) -> None:
        task["Status"] = {"State": "shutdown"}

    def _restart(self, task: Json) -> None:
        task["DesiredState"] = "shutdown"
        new = self._new_task(task["ServiceID"], task["Slot"], "ready")
        self.starts[new["ID"]] = api.Instant(self.now + RESTART_DELAY)

    # --- data

    def _new_task(self, service: str, slot: int, desired: str, spec: Json | None = None) -> Json:
        template = copy.deepcopy((spec or self.services[service]["Spec"])["TaskTemplate"])
        template.pop("Runtime")
        name = f"{self.rng.getrandbits(40):010x}"
        self.tasks[name] = {
            "ID": name, "ServiceID": service, "Slot": slot, "NodeID": "", "Spec": template,
            "DesiredState": desired, "Status": {"State": "pending"},
        }  # fmt: skip
        return self.tasks[name]

    def _tasks_of(self, service: str) -> list[Json]:
        return [task for _, task in sorted(self.tasks.items()) if task["ServiceID"] == service]

    def _live(self, service: str) -> list[Json]:
        return [task for task in self._tasks_of(service) if task["DesiredState"] != "shutdown"]

    def _is_dirty(self, service: Json, task: Json) -> bool:
        """Return whether the task differs in more than its placement, or has no node that the service allows."""
        template = {**service["Spec"]["TaskTemplate"]}
        template.pop("Runtime")
        if template == task["Spec"]:
            return False
        placement = template.pop("Placement")
        return {**template, "Placement": task["Spec"]["Placement"]} != task["Spec"] or not (
            task["NodeID"] and matches(placement, task["NodeID"])
        )

    def _state(self, name: str) -> str:
        return str((self.services[name].get("UpdateStatus") or {}).get("State") or "")

    def _set_state(self, name: str, state: str) -> None:
        self.services[name]["UpdateStatus"] = {"State": state}
        self._touch(name)

    def _touch(self, name: str) -> None:
        self.services[name]["Version"] = {"Index": self.services[name]["Version"]["Index"] + 1}
        self.services[name]["UpdatedAt"] = format_time(self.now)

    def _ago(self, hours: int) -> api.Instant:
        return api.Instant(self.now - hours * api.HOUR)


def matches(placement: Json, node: str) -> bool:
    """Return whether the node has what the constraints want; all are of the form `node.id!=NODE`."""
    return f"node.id!={node}" not in (placement.get("Constraints") or ())
