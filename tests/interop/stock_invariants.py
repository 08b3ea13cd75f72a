"""The invariants of `stock_search`. They are judged on Docker's JSON alone, and none of them has a time in seconds.

What Docker does by itself is no harm. It replaces the tasks of a lost node. A new leader writes all nodes, and begins
each update again. That may cost the moving replica, but no other one unless the service is being deployed.

The moving replica may be missing only if its owner accepts that with a label: `swarmlab.rebalance.order=stop-first`,
or `swarmlab.rebalance=auto` if a deployment is rolled back. The second case is counted in `early_stops`, and swarmlab
has to halt. `stock_limits` shows why Docker leaves no choice.
"""

import json
from collections.abc import Callable, Iterator
from typing import NamedTuple

from attached_swarm.swarmkit_model import Json
from interop.stock_scenarios import BROKEN, FIRST, GOOD, MovingService, StockScenario

#: A mark delays restarts on its node. It may last for so many of swarmlab's readings, also if a killed process left it.
MARK_READINGS = 12
#: Bystanders that even a new leader leaves alone.
_STURDY = ("db", "cache")


class SwarmReading(NamedTuple):
    """The objects of a swarm: nodes by id, services by name."""

    nodes: dict[str, Json]
    services: dict[str, Json]
    tasks: list[Json]

    @property
    def leader(self) -> str:
        leaders = (key for key, node in self.nodes.items() if node.get("ManagerStatus", {}).get("Leader"))
        return self.host_of(next(leaders, ""))

    def host_of(self, node: str) -> str:
        return self.nodes[node]["Description"]["Hostname"] if node else ""

    def tasks_of(self, name: str) -> list[Json]:
        return [task for task in self.tasks if task["ServiceID"] == self.services[name]["ID"]]

    def running(self, name: str) -> list[Json]:
        return [task for task in self.tasks_of(name) if task["DesiredState"] == task["Status"]["State"] == "running"]

    def update_state(self, name: str) -> str:
        return str((self.services[name].get("UpdateStatus") or {}).get("State", ""))


def version_of(template: Json) -> str:
    return dict(each.split("=") for each in template["ContainerSpec"].get("Env", ())).get("VERSION", "")


class SwarmHistory:
    """Writes, events and changes, for the message of a failure."""

    def __init__(self, clock: Callable[[], str]) -> None:
        self._clock = clock
        self.lines: list[str] = []
        #: {object: its last line}
        self._states: dict[str, str] = {}

    def note(self, text: str) -> None:
        self.lines.append(f"{self._clock()} {text}")

    def note_changes(self, swarm: SwarmReading) -> None:
        states = {}
        for key, node in swarm.nodes.items():
            states[swarm.host_of(key)] = f"{node.get('Version', '')} {node['Status']['State']} {node['Spec']}"
        for name, service in swarm.services.items():
            labels = [key for key in service["Spec"]["Labels"] if key.startswith("swarmlab.move")]
            template = service["Spec"]["TaskTemplate"]
            states[name] = f"{version_of(template)} {swarm.update_state(name)} {labels} {template['Placement']}"
            for task in swarm.tasks_of(name):
                status, host = task["Status"], swarm.host_of(task.get("NodeID", ""))
                facts = (version_of(task["Spec"]), host, task["DesiredState"], status["State"], status.get("Err", ""))
                states[f"{name}.{task.get('Slot', 0)}.{task['ID'][:5]}"] = " ".join(facts)
        for key, state in states.items():
            if self._states.get(key) != state:
                self.note(f"  {key}: {state}")
        self._states = states


class StockInvariants:
    """Compares the readings of one scenario with the one before swarmlab's start."""

    def __init__(self, scenario: StockScenario, first: SwarmReading) -> None:
        self._scenario, self._first = scenario, first
        self._bystanders = sorted(first.services.keys() - {service.name for service in scenario.services})
        #: {service: the version that its owner has deployed}, and the tasks that the search has crashed.
        self.deployed: dict[str, str] = {}
        self.crashed: set[str] = set()
        #: Hosts that were down, also for lack of processor time.
        self.lost: set[str] = set()
        self.has_new_leader = self.was_killed = False
        #: {(service, slot): why its old task has stopped early}
        self.early_stops: dict[tuple[str, int], str] = {}
        #: {(node, its labels): swarmlab's reading at which it was first seen paused}
        self._paused_at: dict[tuple[str, str], int] = {}

    def find_harms(self, swarm: SwarmReading, readings: int) -> Iterator[str]:
        """Yield what must not be at any instant. `readings`: those that swarmlab has made."""
        self.has_new_leader |= swarm.leader != self._first.leader
        for key, node in swarm.nodes.items():
            self.has_new_leader |= node["Status"]["State"] == "unknown"
            if node["Status"]["State"] == "down":
                self.lost.add(swarm.host_of(key))
            if node["Spec"]["Availability"] == "pause" and not self.has_new_leader:
                since = self._paused_at.setdefault((key, str(node["Spec"]["Labels"])), readings)
                if readings - since > MARK_READINGS:
                    yield f"bystanders wait: {swarm.host_of(key)} stays paused"
        for name in self._bystanders:
            if name in _STURDY or not self.has_new_leader:
                kept = {task["ID"] for task in swarm.running(name)} | self.crashed
                for task in self._first.running(name):
                    if task["ID"] not in kept and swarm.host_of(task["NodeID"]) not in self.lost:
                        yield f"a bystander restarts: {name} on {swarm.host_of(task['NodeID'])}"
        for service in self._scenario.services:
            version = self.deployed.get(service.name)
            # A move and an update that stop first lack one replica each.
            is_moving = service.move_order == "stop-first" and _lacks_moved_replica(service, swarm)
            allowed = is_moving + bool(version and service.order == "stop-first")
            allowed = max(allowed, int(self.has_new_leader))
            if self._count_missing(service, swarm) > allowed:
                self._find_early_stop(service, swarm)
            missing = self._count_missing(service, swarm)
            if missing > allowed and not service.fatal_worker and not (self.has_new_leader and version):
                cause = f"a {version} deployment" if version else "a move"
                yield f"{cause} costs replicas: {service.name} lacks {missing}, wanted: at most {allowed}"

    def _find_early_stop(self, service: MovingService, swarm: SwarmReading) -> None:
        """Store the one replica whose move a rollback has cut short, if its owner has accepted that."""
        if not service.accepts_rollbacks:
            return
        events = {(each.kind, each.argument) for each in self._scenario.events if each.written == service.name}
        rolls_back = ("deploy", BROKEN) in events and service.failure_action == "rollback"
        served = {task["Slot"] for task in swarm.running(service.name)}
        for task in swarm.tasks_of(service.name):
            if task["Slot"] in served:
                continue
            rolls_back = rolls_back and all(name != service.name for name, _ in self.early_stops)
            if rolls_back and service.name in self.deployed and task["Spec"]["Placement"].get("Constraints"):
                self.early_stops[service.name, task["Slot"]] = "early stops by a rollback"

    def find_paused(self, swarm: SwarmReading) -> list[str]:
        """Return the services whose owners have yet to roll a broken deployment back."""
        broken = (name for name, version in self.deployed.items() if version == BROKEN)
        return [name for name in broken if swarm.update_state(name) == "paused"]

    def find_unfinished(self, swarm: SwarmReading, *, has_halted: bool) -> Iterator[str]:
        """Yield what must not be in the end."""
        is_watched = not (self.has_new_leader or self.was_killed or self._scenario.manager in self.lost)
        broken = (each for each in self._scenario.services if self.deployed.get(each.name) == BROKEN)
        has_failures = self.lost or self.has_new_leader or any(each.failure_action == "rollback" for each in broken)
        if has_halted and not has_failures:
            yield "swarmlab halts without a cause"
        if self.early_stops and is_watched and not has_halted:
            yield f"a stop is not reported: {self.early_stops}"
        for key, node in swarm.nodes.items():
            if node["Spec"] != self._first.nodes[key]["Spec"]:
                yield f"something is left: {swarm.host_of(key)} has {node['Spec']}"
        for name in self._bystanders:
            if swarm.services[name]["Spec"] != self._first.services[name]["Spec"]:
                yield f"a bystander is changed: {name}"
            if name in _STURDY and not swarm.running(name):
                yield f"bystanders wait: {name} does not run"
        for service in self._scenario.services:
            yield from self._check_service(service, swarm)

    def _check_service(self, service: MovingService, swarm: SwarmReading) -> Iterator[str]:
        name, version = service.name, self.deployed.get(service.name, FIRST)
        spec, previous = swarm.services[name]["Spec"], swarm.services[name].get("PreviousSpec")
        first = self._first.services[name]["Spec"]
        for each in filter(None, (spec, previous)):
            if _to_settings(each) != _to_settings(first):
                yield f"something is left: {name} has {_to_settings(each)}"
        if swarm.update_state(name) in ("updating", "rollback_started"):
            yield f"an update does not end: {name}"
        # Docker may take a lost task for a failure of the update, or miss a failure.
        hosts = {swarm.host_of(task.get("NodeID", "")) for task in swarm.tasks_of(name)}
        if (self.has_new_leader or self.lost & hosts) and (version != FIRST or service.fatal_worker):
            if version == GOOD and not swarm.running(name):
                yield f"a replica is lost: {name} has none"
            return
        wanted, running = GOOD if version == GOOD else FIRST, swarm.running(name)
        if (seen := version_of(spec["TaskTemplate"])) != wanted:
            yield f"a {version} deployment ends wrongly: {name} has the version {seen}, wanted: {wanted}"
        elif any(version_of(task["Spec"]) != wanted for task in running):
            yield f"a {version} deployment ends wrongly: {name} has tasks of another version"
        lasting = [task for task in running if swarm.host_of(task["NodeID"]) != service.fatal_worker]
        if len(lasting) != service.replicas:
            yield f"a replica is lost: {name} has {len(lasting)} of {service.replicas}"

    def _count_missing(self, service: MovingService, swarm: SwarmReading) -> int:
        """Return the number of replicas that do not run, although they never had a task on a lost node."""
        on_lost = (task for task in swarm.tasks_of(service.name) if swarm.host_of(task.get("NodeID", "")) in self.lost)
        slots = {task["Slot"] for task in (*swarm.running(service.name), *on_lost)}
        return service.replicas - len(slots | {slot for name, slot in self.early_stops if name == service.name})


def _lacks_moved_replica(service: MovingService, swarm: SwarmReading) -> bool:
    """Return whether a replica does not run for which a move has created a task."""
    moved = (task for task in swarm.tasks_of(service.name) if task["Spec"]["Placement"].get("Constraints"))
    return bool({task["Slot"] for task in moved} - {task["Slot"] for task in swarm.running(service.name)})


def _to_settings(spec: Json) -> str:
    """Return the parts of a spec that a move edits."""
    return json.dumps([spec["Labels"], spec["TaskTemplate"]["Placement"], spec["UpdateConfig"]], sort_keys=True)
