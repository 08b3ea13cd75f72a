"""The invariants of `stock_search`. They are judged on Docker's JSON alone, and none of them has a time in seconds.

The tasks of a lost node do not count. A move and an update that stop first may lack one replica each. Anything else
needs an `Excuse`. A deployment during a pause has none of those for a change during a move.
"""

import json
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from enum import Enum
from typing import NamedTuple

from attached.swarm.swarmkit_model import Json
from interop.stock_scenarios import BROKEN, FIRST, GOOD, MovingService, StockScenario

from swarmlab.attached.swarm.spec_edits import to_owner_spec

#: A mark delays restarts on its node. It may last for so many of swarmlab's readings, also if a killed process left it.
MARK_READINGS = 12
#: Bystanders that no update replaces.
_STURDY = ("db", "cache")
#: Rows of the contract's table.
_CHANGE, _FAILURE = (
    "You change the service, its registry login or the old node.",
    "The leader changes, or a node fails.",
)


class Excuse(Enum):
    """Where an invariant does not hold, and why that is accepted. The search counts each use."""

    def __init__(self, what: str, *sources: str) -> None:
        self.what, self.sources = what, sources

    # Within the contract. The sources are its words in docs/guides/docker-swarm.md.
    ROLLBACK = "a rollback stops the moving replica early", _CHANGE, "One more replica stops"
    TWO_MISSING = "an update and a move stop one replica each", _CHANGE, "One more replica stops"
    PAUSED_MOVE = "both tasks of a move run in a paused deployment", _CHANGE, "two tasks of a replica overlap"
    LEADER_STOPS = "a new leader stops one replica that is being moved or updated", _FAILURE, "a second one stops early"
    PAUSE = "a node stays paused while swarmlab reaches no leader", "or reaches no leader.", "The node stays paused"
    MARK_WAIT = "the restart of a bystander waits for a marked node", "It may pause the old node for about two seconds"
    LATE_CRASH = "a replica is missing after its task has crashed on the target", "it brings the replica back"

    # Docker does the same without any move. The source is the chapter of `stock_limits` that shows it.
    LATE_ROLLBACK = "a late rollback keeps the restart of a broken task", "a_rollback_keeps_a_task_that_does_not_run"
    LEADER_RESUMES = "a new leader replaces an outdated bystander", "a_new_leader_begins_each_update_again"
    FAILED_UPDATE = "an update fails with a node", "a_lost_node_fails_an_update_and_uses_up_restarts"
    NO_RESTARTS = "a lost node uses up the restarts of a replica", "a_lost_node_fails_an_update_and_uses_up_restarts"
    DOUBLED = "a lost node pauses an update, and a slot keeps two tasks", "a_paused_update_leaves_two_tasks_in_a_slot"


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

    def tasks_on(self, name: str, hosts: set[str]) -> list[Json]:
        return [task for task in self.tasks_of(name) if task.get("NodeID") and self.host_of(task["NodeID"]) in hosts]

    def template_of(self, name: str) -> Json:
        template: Json = self.services[name]["Spec"]["TaskTemplate"]
        return template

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
        #: (excuse, service or node)
        self.excused: set[tuple[Excuse, str]] = set()
        #: {service: the slot whose old task a rollback has stopped early}
        self.early_stops: dict[str, int] = {}
        #: {id: task} of all readings. Of a slot with `max_attempts`, Docker keeps only the last tasks.
        self._seen: dict[str, Json] = {}
        #: {(node, its labels): swarmlab's reading at which it was first seen paused}
        self._paused_at: dict[tuple[str, str], int] = {}

    def find_harms(self, swarm: SwarmReading, readings: int) -> Iterator[str]:
        """Yield what must not be at any instant. `readings`: those that swarmlab has made."""
        self._seen |= {task["ID"]: task for task in swarm.tasks}
        self.has_new_leader |= swarm.leader != self._first.leader
        for key, node in swarm.nodes.items():
            self.has_new_leader |= node["Status"]["State"] == "unknown"
            if node["Status"]["State"] == "down":
                self.lost.add(swarm.host_of(key))
            if node["Spec"]["Availability"] == "pause":
                yield from self._check_pause(swarm, key, readings)
            else:  # The next mark may have the same label.
                self._paused_at = {mark: at for mark, at in self._paused_at.items() if mark[0] != key}
        for name in self._bystanders:
            kept = {task["ID"] for task in swarm.running(name)} | self.crashed
            for task in self._first.running(name):
                if task["ID"] not in kept and swarm.host_of(task["NodeID"]) not in self.lost:
                    is_outdated = task["Spec"]["ContainerSpec"] != swarm.template_of(name)["ContainerSpec"]
                    if not self._excuses(Excuse.LEADER_RESUMES, name, self.has_new_leader and is_outdated):
                        yield f"a bystander restarts: {name} on {swarm.host_of(task['NodeID'])}"
        for service in self._scenario.services:
            yield from self._check_replicas(service, swarm)
            if "VERSION" in str(swarm.services[service.name]["Spec"]["Labels"]):
                yield f"a label has the environment: {service.name}"

    def _seen_on(self, swarm: SwarmReading, name: str, hosts: set[str]) -> list[Json]:
        return swarm._replace(tasks=[*self._seen.values()]).tasks_on(name, hosts)

    def _excuses(self, excuse: Excuse, name: str, applies: object) -> bool:
        applies = applies and not (self._scenario.pauses and _CHANGE in excuse.sources)
        if applies:
            self.excused.add((excuse, name))
        return bool(applies)

    def _check_pause(self, swarm: SwarmReading, node: str, readings: int) -> Iterator[str]:
        mark = node, str(swarm.nodes[node]["Spec"]["Labels"])
        states = {swarm.host_of(key): each["Status"]["State"] for key, each in swarm.nodes.items()}
        is_cut_off = "unknown" in states.values() or states.get(self._scenario.manager) == "down"
        if self._excuses(Excuse.PAUSE, node, is_cut_off):
            self._paused_at[mark] = readings
        for name in self._bystanders:
            is_waiting = any(
                task["DesiredState"] == "running" and not task.get("NodeID") for task in swarm.tasks_of(name)
            )
            self._excuses(Excuse.MARK_WAIT, name, is_waiting and self._first.tasks_on(name, {swarm.host_of(node)}))
        if readings - self._paused_at.setdefault(mark, readings) > MARK_READINGS:
            yield f"bystanders wait: {swarm.host_of(node)} stays paused"

    def _check_replicas(self, service: MovingService, swarm: SwarmReading) -> Iterator[str]:
        name, version, tasks = service.name, self.deployed.get(service.name), swarm.tasks_of(service.name)
        missing = set(range(1, service.replicas + 1)) - _to_slots(swarm.running(name))
        missing -= _to_slots(self._seen_on(swarm, name, self.lost)) | {self.early_stops.get(name)}
        doomed = self._seen_on(swarm, name, {service.fatal_worker})
        # Docker may delete a crashed task between two readings.
        present = {task["ID"] for task in tasks}
        deleted = (task for task in doomed if task["DesiredState"] == "running" and task["ID"] not in present)
        crashed = (*deleted, *(task for task in doomed if task["Status"]["State"] == "failed"))
        if self._excuses(Excuse.LATE_CRASH, name, late := missing & _to_slots(crashed)):
            missing -= late
        moving = missing & _to_slots(task for task in tasks if task["Spec"]["Placement"].get("Constraints"))
        if (
            version == BROKEN
            and swarm.update_state(name).startswith("rollback")
            and self._seen_on(swarm, name, self.lost)
        ):
            slots = _to_slots(task for task in tasks if version_of(task["Spec"]) == BROKEN) & missing - moving
            slots &= _to_slots(task for task in tasks if task["DesiredState"] in ("ready", "running"))
            is_owners = not swarm.template_of(name)["Placement"].get("Constraints")
            if self._excuses(Excuse.LATE_ROLLBACK, name, slots and is_owners and service.order == "start-first"):
                missing.remove(min(slots))
        stops = bool(moving) and service.move_order == "stop-first", bool(version) and service.order == "stop-first"
        # No automatic move follows a deployment. After a pause, it costs only what its own order costs.
        allowed = int(stops[1] if self._scenario.pauses and version else any(stops))
        if len(missing) > allowed:
            is_accepted = service.accepts_rollbacks or not service.has_default_order
            allowed += self._excuses(Excuse.TWO_MISSING, name, all(stops) and is_accepted)
        if len(missing) > allowed:
            allowed += self._excuses(Excuse.LEADER_STOPS, name, self.has_new_leader and (moving or version))
        if len(missing) > allowed and moving and self._excuses(Excuse.ROLLBACK, name, self._may_stop_early(service)):
            self.early_stops[name] = min(moving)
            allowed += 1
        if len(missing) > allowed:
            cause = f"a {version} deployment" if version else "a move"
            yield f"{cause} costs replicas: {name} lacks {len(missing)}, wanted: at most {allowed}"

    def _may_stop_early(self, service: MovingService) -> bool:
        """Return whether a rollback may cut one move short, and the owner has accepted that."""
        events = {(each.kind, each.argument) for each in self._scenario.events if each.written == service.name}
        rolls_back = ("deploy", BROKEN) in events and service.failure_action == "rollback"
        return rolls_back and service.accepts_rollbacks and service.name in self.deployed.keys() - self.early_stops

    def find_paused(self, swarm: SwarmReading) -> list[str]:
        """Return the services whose owners have yet to roll a broken deployment back."""
        broken = (name for name, version in self.deployed.items() if version == BROKEN)
        # A new leader keeps a new task that does not run yet, so even a broken update may complete.
        return [
            name
            for name in broken
            if swarm.update_state(name) == "paused"
            or (
                self.has_new_leader
                and (swarm.update_state(name), version_of(swarm.template_of(name))) == ("completed", BROKEN)
            )
        ]

    def find_unfinished(self, swarm: SwarmReading, *, has_halted: bool) -> Iterator[str]:
        """Yield what must not be in the end."""
        is_watched = not (self.has_new_leader or self.was_killed or self._scenario.manager in self.lost)
        broken = (each for each in self._scenario.services if self.deployed.get(each.name) == BROKEN)
        has_failures = self.has_new_leader or any(each.failure_action == "rollback" for each in broken)
        # What a deployment stops after the loss of a node can look like the work of a move.
        has_failures |= bool(self.lost) and (not is_watched or bool(self.deployed))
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
        on_lost = self._seen_on(swarm, name, self.lost)
        if previous is not None and version == GOOD:  # `attach` keeps the rollback of a deployment during a move.
            previous = to_owner_spec(previous)
        for each in filter(None, (spec, previous)):
            if _to_settings(each) != _to_settings(first):
                yield f"something is left: {name} has {_to_settings(each)}"
        if swarm.update_state(name) in ("updating", "rollback_started"):
            yield f"an update does not end: {name}"
        wanted, running = GOOD if version == GOOD else FIRST, swarm.running(name)
        seen = {version_of(spec["TaskTemplate"]), *(version_of(task["Spec"]) for task in running)}
        has_failed = any(version_of(task["Spec"]) == GOOD for task in on_lost)
        if seen != {wanted} and not self._excuses(Excuse.FAILED_UPDATE, name, has_failed):
            yield f"a {version} deployment ends wrongly: {name} has the versions {sorted(seen)}, wanted: {wanted}"
        lasting = [task for task in running if swarm.host_of(task["NodeID"]) != service.fatal_worker]
        if doubled := {slot for slot, tasks in Counter(task["Slot"] for task in lasting).items() if tasks > 1}:
            moved = (task for task in lasting if task["Spec"]["Placement"].get("Constraints"))
            is_paused = service.order == "start-first" and swarm.update_state(name).endswith("paused")
            of_move = doubled & _to_slots(moved) - _to_slots(on_lost)
            if self._excuses(
                Excuse.PAUSED_MOVE, name, is_paused and on_lost and version != FIRST and len(of_move) == 1
            ):
                doubled -= of_move
            if doubled and not self._excuses(Excuse.DOUBLED, name, is_paused and doubled <= _to_slots(on_lost)):
                yield f"something is left: {name} has two tasks in the slots {sorted(doubled)}"
        if len(_to_slots(lasting)) != service.replicas:
            has_no_restarts = service.fatal_worker and len(_to_slots((*lasting, *on_lost))) == service.replicas
            if not self._excuses(Excuse.NO_RESTARTS, name, has_no_restarts):
                yield f"a replica is lost: {name} has {len(lasting)} of {service.replicas}"


def _to_slots(tasks: Iterable[Json]) -> set[int]:
    return {task["Slot"] for task in tasks}


def _to_settings(spec: Json) -> str:
    """Return the parts of a spec that a move edits."""
    parts = spec["Labels"], spec["TaskTemplate"]["Placement"], spec["UpdateConfig"], spec.get("RollbackConfig")
    return json.dumps(parts, sort_keys=True)
