"""A model of stock SwarmKit: versions, the updater, restarts, the enforcer, overlay networks, and the choice of nodes.

Jobs are finished, and the updates of global services stand still: both act only when a node changes.
Its steps have a random order. Containers take time to start and to stop, as their image says.
"""

import copy
import itertools
import random
from collections import Counter
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import msgspec

from swarmlab import api
from swarmlab.formats.docker_json import format_time

Json = dict[str, Any]
ENDED = ("complete", "failed", "shutdown", "rejected")
#: Longer delays of the updater never end here.
LONG = api.HOUR
#: An image with a digest. Without one, tasks move only if that is allowed.
PINNED = f"web@sha256:{'0' * 64}"
RESTART_DELAY = 5 * api.SECOND
#: A new task waits no longer for the old one to stop.
OLD_TASK_TIMEOUT = api.MINUTE


class OutdatedVersionError(Exception):
    """The service was changed since it was read."""


class ManagerCrashError(AssertionError):
    """The managers crash, and do not start again."""


@dataclass
class ImageModel:
    """What the containers of an image do. Times are in seconds."""

    start: float = 0
    stop: float = 0
    volumes: tuple[str, ...] = ()
    is_on_manager: bool = True
    #: It fails on all nodes, before it is healthy.
    is_broken: bool = False
    #: Nodes that cannot pull it, and {node: time after which it fails there}.
    missing_on: tuple[str, ...] = ()
    dies_on: dict[str, float] = field(default_factory=dict)


class TaskStop(NamedTuple):
    """A running task that the managers have stopped: by an "update", the "enforcer", or as "global"."""

    at: api.Instant
    task: Json
    cause: str
    #: The spec of its service at that time.
    spec: Json


class Updater:
    """One update of a service: a few slots at a time."""

    def __init__(self, spec: Json, login: str, slots: list[list[Json]]) -> None:
        self.spec, self.login = spec, login
        self.config = spec.get("UpdateConfig") or {"Parallelism": 1}
        #: The tasks of each dirty slot, as they were at the beginning.
        self.slots = slots
        #: {new task: the tasks that it replaces}
        self.active: dict[str, list[Json]] = {}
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
        self.node_specs: dict[str, Json] = {
            node: {"Availability": "active", "Labels": {}, "Role": "worker"} for node in nodes
        }
        self.memory = dict.fromkeys(nodes, 8 << 30)
        #: Nodes whose tasks fail, those whose tasks never get healthy, those without room, and those without power.
        self.failing: set[str] = set()
        self.hanging: set[str] = set()
        self.full: set[str] = set()
        self.down: set[str] = set()
        self.images: dict[str, ImageModel] = {}
        self.configs: dict[str, Json] = {}
        self.services: dict[str, Json] = {}
        self.tasks: dict[str, Json] = {}
        self.updaters: dict[str, Updater] = {}
        #: Services that changed since the last pass of the orchestrator.
        self.changed: set[str] = set()
        self.now = api.Instant(10 * api.HOUR)
        #: {service or task: its registry login}, which Docker's API does not show.
        self.logins: dict[str, str] = {}
        #: {task that waits for its start: (the end of its delay, the task that has to stop first, its creation)}
        self._starts: dict[str, tuple[int, str, int]] = {}
        #: {task: when its container gets healthy, or fails}; {task with a container: the task}; {task: when that ends}
        self._due: dict[str, int] = {}
        self.containers: dict[str, Json] = {}
        self._ends: dict[str, int] = {}
        #: {service: the fewest replicas that ran at once}
        self.fewest: Counter[str] = Counter()
        self.stops: list[TaskStop] = []
        #: {(service, slot, time of the last write): failures}
        self._restarts: Counter[tuple[str, int, str]] = Counter()
        #: The node of each write of one.
        self.written_nodes: list[str] = []
        #: (node, network) of the overlay networks of tasks. The allocator changes a node for each difference.
        self._attachments: set[tuple[str, str]] = set()

    # --- the API

    def create(self, name: str, *counts: int, **template: Any) -> str:
        """Create a service that runs so many tasks on each node. Return its id."""
        spec = {
            "Name": name,
            "Labels": {},
            "TaskTemplate": {"ContainerSpec": {"Image": "v2"}, "Placement": {}, "Runtime": "container", **template},
            "Mode": {"Replicated": {"Replicas": sum(counts)}},
        }
        long_ago = format_time(api.Instant(self.now - 9 * api.HOUR))
        self.services[name] = {"ID": name, "Version": {"Index": 1}, "UpdatedAt": long_ago, "Spec": spec}
        places = [node for node, count in zip(self.nodes, counts, strict=True) for _ in range(count)]
        for slot, node in enumerate(places, 1):
            task = self._new_task(name, slot, "running")
            task |= {"NodeID": node, "Status": {"State": "running"}, "CreatedAt": long_ago}
            self.containers[task["ID"]] = task
        self.fewest[name] = sum(counts)
        self._attachments = self._find_attachments()
        return name

    def create_job(self, name: str, *counts: int, **template: Any) -> str:
        """Create a job that has completed so many tasks on each node."""
        self.create(name, *counts, **template)
        self.services[name]["Spec"]["Mode"] = {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": sum(counts)}}
        for task in self.tasks_of(name):
            task |= {"DesiredState": "complete", "Status": {"State": "complete"}}
            del self.containers[task["ID"]]
        return name

    def create_global(self, name: str, update: str = "", **template: Any) -> str:
        """Create a global service. With the state of an `update`, that has not reached any node yet."""
        self.create(name, *(self.fits(template, node) for node in self.nodes), **template)
        service = self.services[name]
        service["Spec"]["Mode"] = {"Global": {}}
        for task in self.tasks_of(name):
            task["Slot"] = 0
        if update:
            service["PreviousSpec"] = copy.deepcopy(service["Spec"])
            service["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"] = ["NEXT=1"]
            service["UpdateStatus"] = {"State": update, "StartedAt": format_time(self.now)}
        return name

    def read_on(self, node: str) -> tuple[list[Json], list[Json]]:
        """Return all services, and the tasks on the node. They are not copied."""
        return [*self.services.values()], [task for task in self.tasks.values() if task["NodeID"] == node]

    def read(self, service: str) -> tuple[Json | None, tuple[Json, ...]]:
        """Return the service and its tasks."""
        answer = msgspec.json.encode((self.services.get(service), tuple(self.tasks_of(service))))
        data, tasks = msgspec.json.decode(answer)
        return data, tuple(tasks)

    def read_nodes(self) -> list[Json]:
        """Return all nodes."""
        return [
            {
                "ID": node,
                "Spec": copy.deepcopy(spec),
                "Status": {"State": "down" if node in self.down else "ready"},
                "Description": {
                    "Hostname": node,
                    "Resources": {"NanoCPUs": 4 * 10**9, "MemoryBytes": self.memory[node]},
                    "Engine": {"EngineVersion": "20.10.24"},
                },
            }
            for node, spec in self.node_specs.items()
        ]

    def write(self, service: str, version: int, spec: Json, *, rolls_back: bool = False) -> None:
        """Replace the spec. Raises `OutdatedVersionError`."""
        found = self.services[service]
        if found["Version"]["Index"] != version:
            raise OutdatedVersionError(f"update out of sequence: {version}, wanted: {found['Version']['Index']}")
        if rolls_back:
            self.roll_back(service)
            return
        if spec["TaskTemplate"].get("Placement") is None and any(
            task["Spec"].get("Placement") is not None for task in self.tasks_of(service)
        ):
            raise ManagerCrashError(f"{service}: written without Placement")
        if self._state(service) == "paused":
            self.updaters.pop(service, None)  # So the same spec resumes the update, too.
        found |= {"PreviousSpec": found["Spec"], "Spec": copy.deepcopy(spec), "UpdateStatus": None}
        self._touch(service)
        self.changed.add(service)

    def write_node(self, node: str, spec: Json) -> None:
        """Replace the spec of a node."""
        self.node_specs[node] = spec
        self.written_nodes.append(node)
        self.change_node(node)

    def change_node(self, node: str) -> None:
        """Change anything of a node. Unless it is paused, the enforcer and the global orchestrator check its tasks.

        The enforcer sums up the reservations in the order of the ids, also those of finished jobs.
        """
        if self.node_specs[node]["Availability"] != "active":
            return
        left = self.memory[node]
        for task in sorted(self.read_on(node)[1], key=lambda task: task["ID"]):
            spec = self.services[task["ServiceID"]]["Spec"]
            reserved = task["Spec"].get("Resources", {}).get("Reservations", {}).get("MemoryBytes", 0)
            if task["DesiredState"] == "shutdown":
                continue
            if self.fits(spec["TaskTemplate"], node) and reserved <= left:
                left -= reserved
            elif task["Status"]["State"] not in ENDED:
                self._stop_container(task, "enforcer")
                task["Status"] = {"State": "rejected", "Err": "assigned node no longer meets constraints"}
            if "Global" in spec["Mode"] and task["Spec"]["ContainerSpec"] != spec["TaskTemplate"]["ContainerSpec"]:
                self._shut_down(task, "global")
                self._new_task(task["ServiceID"], 0, "running").update(NodeID=node, Status={"State": "assigned"})

    def change_leader(self) -> None:
        """Let another manager lead. It changes all nodes, and begins the updates again that are not paused."""
        for name in [name for name in self.updaters if self._state(name) != "paused"]:
            del self.updaters[name]
            self.changed.add(name)
        for node in self.nodes:
            self.change_node(node)
            for task in self.read_on(node)[1]:  # The node reports them again.
                task["UpdatedAt"] = format_time(self.now)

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

    def log_in(self, service: str, token: str) -> None:
        """Renew the registry login, as `service update --with-registry-auth` does."""
        self.logins[service] = token
        self.edit(service, lambda _: None)

    def roll_back(self, service: str) -> None:
        """Exchange the spec and the previous one."""
        found = self.services[service]
        if found.get("PreviousSpec") is not None:
            found["Spec"], found["PreviousSpec"] = found["PreviousSpec"], found["Spec"]
            found["UpdateStatus"] = {"State": "rollback_started"}
            self._touch(service)
            self.changed.add(service)

    def crash(self, task: Json) -> None:
        """Let the container of a task fail."""
        task["Status"] = {"State": "failed", "Err": "exit 1"}
        self.containers.pop(task["ID"], None)

    def cut_power(self, node: str) -> None:
        """End the containers of a node. The managers notice it at once."""
        self.down.add(node)
        self.containers = {key: task for key, task in self.containers.items() if task["NodeID"] != node}

    def spread(self, service: str) -> tuple[int, ...]:
        """Return the number of its running tasks on each node."""
        count = Counter(task["NodeID"] for task in self.live(service) if task["Status"]["State"] == "running")
        return tuple(count[node] for node in self.nodes)

    @property
    def marked(self) -> dict[str, Json]:
        """The nodes that are paused, or have a label."""
        return {
            node: spec for node, spec in self.node_specs.items() if spec["Labels"] or spec["Availability"] != "active"
        }

    # --- the managers

    def next_times(self) -> list[int]:
        """Return the times at which a step may become possible."""
        starts = (at for earliest, _, made in self._starts.values() for at in (earliest, made + OLD_TASK_TIMEOUT))
        return [at for at in itertools.chain(starts, self._due.values(), self._ends.values()) if at > self.now]

    def pass_time(self, *until: api.Instant) -> bool:
        """Go on to the first of these times, or to the next step. Return False if there is none."""
        later = [at for at in (*until, *self.next_times()) if at > self.now]
        self.now = api.Instant(min(later, default=self.now))
        return bool(later)

    def step(self) -> bool:
        """Make one of the steps that are possible now. Return False if there is none."""
        steps: list[tuple[Any, Any]] = [(self._reconcile, name) for name in sorted(self.changed)]
        for name, updater in self.updaters.items():
            if updater.slots and len(updater.active) < updater.workers:
                steps.append((self._begin_slot, name))
        # The orchestrator acts at once. The scheduler waits for further changes.
        steps = steps or self._later_steps()
        if not steps:
            return False
        act, what = self.rng.choice(steps)
        act(what)
        before, self._attachments = self._attachments, self._find_attachments()
        for node in sorted({node for node, _ in before ^ self._attachments}):
            self.change_node(node)
        for name in self.services:
            self.fewest[name] = min(self.fewest[name], sum(self.spread(name)))
        return True

    def _find_attachments(self) -> set[tuple[str, str]]:
        tasks = (task for task in self.tasks.values() if "NetworksAttachments" in task)
        placed = (task for task in tasks if task["NodeID"] and task["Status"]["State"] not in ENDED)
        return {(task["NodeID"], each["Target"]) for task in placed for each in task["Spec"]["Networks"]}

    def _later_steps(self) -> list[tuple[Any, Any]]:
        steps: list[tuple[Any, Any]] = [(self._end_container, key) for key, at in self._ends.items() if at <= self.now]
        for name, updater in self.updaters.items():
            steps += [(self._end_slot, (name, new)) for new in updater.active if self._has_come_up(new)]
            is_busy = updater.slots or updater.active or updater.config.get("Delay", 0) > LONG
            if not is_busy and self._state(name) in ("updating", "rollback_started"):
                steps.append((self._complete, name))
        for key, task in self.tasks.items():
            state, desired, node = task["Status"]["State"], task["DesiredState"], task["NodeID"]
            if desired == "shutdown":
                if state not in ENDED and key not in self.containers and node not in self.down:
                    steps.append((self._report_shutdown, task))
            elif desired == "complete" or (not task["Slot"] and node in self.down):
                continue
            elif key in self._starts and self._may_start(key):
                steps.append((self._start, task))
            elif state in ENDED or node in self.down:
                steps += [] if key in self._starts else [(self._restart, task)]
            elif not node:
                steps += [] if task["Status"].get("Err") and self._choose_node(task) is None else [(self._place, task)]
            elif (
                state == "assigned"
                or (state == "ready" and desired == "running")
                or (self._due.get(key, self.now + 1) <= self.now and (state == "running" or node not in self.hanging))
            ):
                steps.append((self._advance, task))
        return steps

    def _reconcile(self, name: str) -> None:
        """Scale, and begin an update of all slots that differ. It replaces the one under way."""
        self.changed.discard(name)
        service, login = self.services[name], self.logins.get(name, "")
        slots: dict[int, list[Json]] = {}
        for task in self.live(name):
            slots.setdefault(task["Slot"], []).append(task)
        for task in sorted(self.tasks_of(name), key=lambda task: task["CreatedAt"], reverse=True):
            # The last task of a slot whose restarts are used up stays, until an update finds it dirty, or a rollback.
            is_given_up = (
                task["Spec"].get("RestartPolicy", {}).get("MaxAttempts") and task["Status"]["State"] == "failed"
            )
            if (is_given_up or self._has_succeeded(task)) and self._state(name) != "rollback_started":
                slots.setdefault(task["Slot"], [task])
        wanted = service["Spec"]["Mode"]["Replicated"]["Replicas"]
        seen: Counter[str] = Counter()
        index = {}
        for slot, tasks in sorted(slots.items()):
            seen[tasks[0]["NodeID"]] += 1
            index[slot] = 10**6 if len(tasks) > 1 or not tasks[0]["NodeID"] else seen[tasks[0]["NodeID"]]
        for slot in sorted(slots, key=lambda slot: index[slot])[wanted:]:
            for task in slots.pop(slot):
                self._shut_down(task, "")
        before = self.updaters.get(name)
        if before is None or (before.spec, before.login) != (service["Spec"], login):
            updater = self.updaters[name] = Updater(copy.deepcopy(service["Spec"]), login, [])
            updater.slots = [each for each in slots.values() if len(each) > 1 or self._is_dirty(updater, each[0])]
            if self._state(name) == "rollback_started":
                updater.config = service["Spec"].get("RollbackConfig") or {"Parallelism": 1}
                updater.workers = updater.config.get("Parallelism", 0)
            updater.workers = updater.workers or len(updater.slots)
            self.rng.shuffle(updater.slots)
            if updater.slots and not service.get("UpdateStatus"):
                self._set_state(name, "updating")
        free = (slot for slot in range(1, 10**6) if slot not in slots)
        for _ in range(wanted - len(slots)):
            self._new_task(name, next(free), "running")

    def _begin_slot(self, name: str) -> None:
        updater = self.updaters[name]
        slot = updater.slots.pop()
        tasks = [task for task in slot if task["DesiredState"] != "shutdown"]
        if not tasks and all(task["Slot"] != slot[0]["Slot"] for task in self.live(name)):
            tasks = [task for task in slot if task["Status"]["State"] in ("failed", "complete")]
        clean = [task for task in tasks if not self._is_dirty(updater, task)]
        kept = [task for task in clean if task["DesiredState"] == "running"][:1] or clean[-1:]
        stops_first = updater.config.get("Order") != "start-first"
        for task in tasks if kept or stops_first else ():
            if not kept or task is not kept[0]:
                self._shut_down(task, "update")
        if kept:
            self._pause_worker(updater)
        elif tasks:
            new = self._new_task(name, tasks[0]["Slot"], "ready", updater.spec)
            self._starts[new["ID"]] = self.now, tasks[-1]["ID"] if stops_first else "", self.now
            updater.active[new["ID"]] = tasks

    def _end_slot(self, what: tuple[str, str]) -> None:
        name, key = what
        updater = self.updaters[name]
        old = updater.active.pop(key)
        if key in self.tasks and self.tasks[key]["Status"]["State"] == "running":
            for task in old:
                self._shut_down(task, "update")
        elif updater.config.get("FailureAction") == "rollback" and self._state(name) == "updating":
            updater.slots.clear()
            self.roll_back(name)
            self.services[name]["PreviousSpec"] = None
        elif updater.config.get("FailureAction", "pause") != "continue" and self._state(name):
            updater.slots.clear()
            self._set_state(name, "rollback_paused" if self._state(name).startswith("rollback") else "paused")
        self._pause_worker(updater)

    def _pause_worker(self, updater: Updater) -> None:
        if updater.config.get("Delay", 0) > LONG:
            updater.workers -= 1

    def _complete(self, name: str) -> None:
        self._set_state(name, "completed" if self._state(name) == "updating" else "rollback_completed")
        if len({task["Slot"] for task in self.live(name)}) < len(self.live(name)):
            # That status is a write, too. The next update keeps one task of each slot.
            del self.updaters[name]
            self.changed.add(name)

    def _has_come_up(self, task: str) -> bool:
        return task not in self.tasks or self.tasks[task]["Status"]["State"] in ("running", *ENDED)

    def _place(self, task: Json) -> None:
        node = self._choose_node(task)
        task["NodeID"] = node or ""
        task["Status"] = {"State": "assigned"} if node else {"State": "pending", "Err": "no suitable node"}

    def _choose_node(self, task: Json) -> str | None:
        live = [other for other in self.tasks.values() if other["DesiredState"] != "shutdown"]
        every = Counter(other["NodeID"] for other in live)
        own = Counter(other["NodeID"] for other in live if other["ServiceID"] == task["ServiceID"])
        ended = (other for other in self.tasks_of(task["ServiceID"]) if other["Spec"] == task["Spec"])
        failures = Counter(other["NodeID"] for other in ended if other["Status"]["State"] in ("failed", "rejected"))
        most = (task["Spec"]["Placement"] or {}).get("MaxReplicas") or 10**6
        active = [node for node, spec in self.node_specs.items() if spec["Availability"] == "active"]
        free = [node for node in active if node not in self.full and node not in self.down]
        fits = [node for node in free if self.fits(task["Spec"], node) and own[node] < most]
        return min(fits, key=lambda node: (failures[node] >= 5, own[node], every[node]), default=None)

    def _may_start(self, key: str) -> bool:
        earliest, before, made = self._starts[key]
        old = self.tasks.get(before)
        has_stopped = old is None or old["Status"]["State"] in ENDED or old["NodeID"] in ("", *self.down)
        return earliest <= self.now and (has_stopped or self.now >= made + OLD_TASK_TIMEOUT)

    def _start(self, task: Json) -> None:
        task["DesiredState"] = "running"
        del self._starts[task["ID"]]

    def _restart(self, task: Json) -> None:
        self._shut_down(task, "")
        if self._has_succeeded(task):
            return
        policy = task["Spec"].get("RestartPolicy") or {}
        slot = task["ServiceID"], task["Slot"], self.services[task["ServiceID"]]["UpdatedAt"]
        self._restarts[slot] += 1
        if policy.get("Condition") != "none" and self._restarts[slot] <= (policy.get("MaxAttempts") or 10**6):
            new = self._new_task(task["ServiceID"], task["Slot"], "ready")
            self._starts[new["ID"]] = self.now + policy.get("Delay", RESTART_DELAY), "", self.now
            if not task["Slot"]:
                new.update(NodeID=task["NodeID"], Status={"State": "assigned"})

    def _has_succeeded(self, task: Json) -> bool:
        condition = task["Spec"].get("RestartPolicy", {}).get("Condition")
        return task["Status"]["State"] == "complete" and condition in ("on-failure", "none")

    def _shut_down(self, task: Json, cause: str) -> None:
        if task["DesiredState"] != "shutdown":
            task["DesiredState"] = "shutdown"
            self._starts.pop(task["ID"], None)
            self._stop_container(task, cause)

    # --- the nodes

    def image_of(self, task: Json) -> ImageModel:
        """Return the image of a task."""
        return self.images.get(task["Spec"]["ContainerSpec"]["Image"], ImageModel())

    def _advance(self, task: Json) -> None:
        image, key, node, state = self.image_of(task), task["ID"], task["NodeID"], task["Status"]["State"]
        if state == "assigned":
            missing = {"State": "rejected", "Err": "No such image"}
            task["Status"] = missing if node in image.missing_on else {"State": "ready"}
        elif state == "ready":
            task["Status"], self.containers[key] = {"State": "starting"}, task
            self._due[key] = self.now + api.seconds(image.start)
        elif state == "running" or node in self.failing or image.is_broken:
            del self._due[key]
            self.crash(task)
        else:
            task["Status"] = {"State": "running", "Timestamp": format_time(self.now)}
            del self._due[key]
            if node in image.dies_on:
                self._due[key] = self.now + api.seconds(image.dies_on[node])

    def _stop_container(self, task: Json, cause: str) -> None:
        self._due.pop(task["ID"], None)
        task["UpdatedAt"] = format_time(self.now)
        if task["ID"] in self.containers:
            self._ends.setdefault(task["ID"], self.now + api.seconds(self.image_of(task).stop))
            if cause and task["Status"]["State"] == "running":
                self.stops.append(TaskStop(self.now, task, cause, self.services[task["ServiceID"]]["Spec"]))

    def _end_container(self, key: str) -> None:
        del self._ends[key]
        self.containers.pop(key, None)

    def _report_shutdown(self, task: Json) -> None:
        task["Status"] = {"State": "shutdown"}

    # --- data

    def _new_task(self, service: str, slot: int, desired: str, spec: Json | None = None) -> Json:
        template = copy.deepcopy((spec or self.services[service]["Spec"])["TaskTemplate"])
        template.pop("Runtime")
        name = f"{self.rng.getrandbits(40):010x}"
        self.tasks[name] = {
            "ID": name, "ServiceID": service, "Slot": slot, "NodeID": "", "Spec": template,
            "DesiredState": desired, "Status": {"State": "pending"}, "CreatedAt": format_time(self.now),
        }  # fmt: skip
        for key in (each["Target"] for each in template.get("Networks", ())):
            network = {"ID": key, "Spec": {"Name": key}, "DriverState": {"Name": "overlay"}}
            self.tasks[name].setdefault("NetworksAttachments", []).append({"Network": network})
        self.logins[name] = self.logins.get(service, "")
        return self.tasks[name]

    def tasks_of(self, service: str) -> list[Json]:
        """Return all tasks of the service, by id."""
        return sorted(
            (task for task in self.tasks.values() if task["ServiceID"] == service), key=lambda task: task["ID"]
        )

    def live(self, service: str) -> list[Json]:
        """Return those that run or are to run."""
        return [task for task in self.tasks_of(service) if task["DesiredState"] != "shutdown"]

    def fits(self, template: Json, node: str) -> bool:
        """Return whether the node has what the constraints want. They are about its id or a label."""
        values = {f"node.labels.{key}": value for key, value in self.node_specs[node]["Labels"].items()}
        values["node.id"] = node
        for text in (template.get("Placement") or {}).get("Constraints") or ():
            key, sign, value = text.partition("==" if "==" in text else "!=")
            if (values.get(key) == value) != (sign == "=="):
                return False
        return True

    def _is_dirty(self, updater: Updater, task: Json) -> bool:
        """Return whether the update replaces the task. A new placement or a new login alone spares it."""
        template = {key: value for key, value in updater.spec["TaskTemplate"].items() if key != "Runtime"}
        if template == task["Spec"]:
            return False
        is_same = {**template, "Placement": task["Spec"]["Placement"]} == task["Spec"]
        is_same = is_same and self.logins[task["ID"]] == updater.login
        return not (is_same and task["NodeID"] and self.fits(template, task["NodeID"]))

    def _state(self, name: str) -> str:
        return str((self.services[name].get("UpdateStatus") or {}).get("State") or "")

    def _set_state(self, name: str, state: str) -> None:
        self.services[name]["UpdateStatus"] = {"State": state}
        self._touch(name)

    def _touch(self, name: str) -> None:
        self.services[name]["Version"] = {"Index": self.services[name]["Version"]["Index"] + 1}
        self.services[name]["UpdatedAt"] = format_time(self.now)
