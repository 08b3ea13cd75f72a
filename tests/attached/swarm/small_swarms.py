"""Random small swarms under `attach --auto`, and the invariants of their moves.

The invariants are judged on the model alone: on its containers, its nodes, and the tasks that its managers stop. What
swarmlab reports is compared with that.
"""

import copy
import random
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import datetime

from attached.swarm.mover_harness import AttachedHarness
from attached.swarm.swarmkit_model import ImageModel, Json, SwarmKitModel, TaskStop

from swarmlab import api
from swarmlab.attached.swarm.spec_edits import find_label, has_remains, read_label
from swarmlab.scheduling.rebalancer.state import load_state

NFS = {"DriverConfig": {"Name": "local", "Options": {"type": "nfs", "o": "addr=192.0.2.1", "device": ":/data"}}}
#: {kind of service: its mounts}
MOUNTS: dict[str, list[Json]] = {
    "clock": [{"Type": "bind", "Source": "/etc/localtime", "Target": "/etc/localtime", "ReadOnly": True}],
    "share": [{"Type": "volume", "Source": "share", "Target": "/data", "VolumeOptions": NFS}],
    "volume": [{"Type": "volume", "Source": "data", "Target": "/data"}],
    "pinned": [{"Type": "bind", "Source": "/srv/db", "Target": "/data"}],
}
KINDS = ("plain", "plain", "clock", "share", "share", "share", "volume", "pinned", "declared", "unread", "job")
#: Kinds whose tasks have data on their node, or may have; and jobs.
STAYING = ("volume", "pinned", "declared", "unread", "job")
#: Seconds of one run, and of the time after it in which nothing happens from outside.
DURATION, AFTERMATH = 150, 250
#: A paused node delays the restart of a task by at most this.
LONGEST_PAUSE = api.seconds(3)


class HarmError(AssertionError):
    """A move has broken the invariant that the message begins with."""


@dataclass
class ServiceFacts:
    """What the owner of a service knows."""

    kind: str
    image: ImageModel
    #: The spec as the owner has left it.
    spec: Json
    #: When something else than a move last touched it: the owner, a crash, or the loss of a node.
    disturbed: list[api.Instant] = field(default_factory=list)
    #: The owner has deployed it, or renewed its login.
    is_updated: bool = False


class SmallSwarm:
    """One random run."""

    def __init__(self, seed: int) -> None:
        self._rng = rng = random.Random(seed)
        self.swarm = swarm = SwarmKitModel(*(f"n{number}" for number in range(1, rng.choice((3, 3, 4)) + 1)), seed=seed)
        swarm.memory = {node: rng.choice((4, 8, 8, 16)) << 30 for node in swarm.nodes}
        self.services: dict[str, ServiceFacts] = {}
        for number in range(rng.randint(5, 9)):
            self._create(f"s{number}")
        self._create_members(random.Random(f"members {seed}"))
        self._create_bystanders(random.Random(f"bystanders {seed}"))
        self._allows_single = rng.random() < 0.85
        self._settings = {"mode": "auto", "cooldown": "20s", "drift": "20s", "halt-after": "9"}
        self._settings["allow"] = "one-replica" if self._allows_single else ""
        self.attached: AttachedHarness | None = AttachedHarness(swarm, self._settings)
        self.instances = [self.attached]
        #: When instances were killed, and when nodes lost their power.
        self._kills: list[api.Instant] = []
        self._losses: list[api.Instant] = []
        self._paused_since: dict[str, api.Instant] = {}
        self._missing_since: dict[tuple[str, int], api.Instant] = {}
        self._checked_stops = 0
        self._kills_at_a_mark = rng.random() < 0.1
        #: (time, action), unsorted. Most actions come in the first seconds, in which the moves begin.
        self._actions: list[tuple[int, Callable[[], None]]] = []
        for _ in range(rng.choice((0, 0, 1, 2, 4))):
            action = rng.choice((self._crash, self._crash, self._deploy, self._lose_node, self._kill, self._log_in))
            self._later(rng.uniform(0, rng.choice((4, 15, DURATION))), action)

    def _create(self, name: str) -> None:
        rng, swarm = self._rng, self.swarm
        kind, replicas = rng.choice(KINDS), rng.choice((1, 1, 1, 1, 3, 6))
        image = swarm.images[name] = ImageModel(
            start=rng.choice((0.5, 0.5, 3, 50)), stop=rng.choice((0.5, 2, 8, 40, 75))
        )
        image.volumes, image.is_on_manager = ("/data",) * (kind in ("declared", "unread")), kind != "unread"
        unfit = rng.choice(swarm.nodes[1:])
        match rng.randrange(7):
            case 0:
                image.missing_on = (unfit,)
            case 1:
                image.dies_on = {unfit: 3}
        container = {"Image": name, "Mounts": MOUNTS.get(kind, []), "StopGracePeriod": api.seconds(image.stop + 1)}
        restart = {"Condition": "none" if kind == "job" else "any", "Delay": api.seconds(rng.choice((5, 5, 120)))}
        placement = {"Constraints": ["node.id==n1"]} if kind == "pinned" else {}
        counts = [replicas, *[0] * (len(swarm.nodes) - 1)]
        swarm.create(name, *counts, ContainerSpec=container, RestartPolicy=restart, Placement=placement)
        spec = swarm.services[name]["Spec"]
        if rng.random() < 0.4:
            pace = {"Delay": api.seconds(rng.choice((0, 30))), "Monitor": api.seconds(10)}
            spec["UpdateConfig"] = {"Parallelism": 1, "FailureAction": "continue", "Order": "stop-first", **pace}
        if rng.random() < 0.3:
            spec["Labels"]["swarmlab.rebalance.allow"] = "one-replica"
        self.services[name] = ServiceFacts(kind, image, copy.deepcopy(spec))
        if replicas > 1 and rng.random() < 0.2:
            swarm.log_in(name, "renewed")

    def _create_members(self, rng: random.Random) -> None:
        """Now and then, create a database with one task on each node. Docker restarts each of them on its own node."""
        if rng.random() < 0.1:
            swarm = self.swarm
            swarm.create("members", *[1] * len(swarm.nodes), ContainerSpec={"Image": "db", "Mounts": MOUNTS["volume"]})
            self.services["members"] = ServiceFacts(
                "volume", ImageModel(), copy.deepcopy(swarm.services["members"]["Spec"])
            )

    def _create_bystanders(self, rng: random.Random) -> None:
        """Create services that never move, and that nobody touches. Some of them suffer from a write of their node."""
        swarm = self.swarm
        here = [node == "n1" for node in swarm.nodes]
        kind = rng.choice(("", "", "", "", "jobs", "jobs", "update", "update", "constraint"))
        if kind == "jobs":
            resources = {"Reservations": {"MemoryBytes": swarm.memory["n1"] // rng.choice((4, 20))}}
            swarm.create_job("report", *(6 * each for each in here), Resources=resources)
            swarm.create("db", *(2 * each for each in here), Resources=resources)
        elif kind == "update":
            swarm.create_global("proxy", rng.choice(("paused", "paused", "updating", "")))
        elif kind == "constraint":
            swarm.create("db", *map(int, here), Placement={"Constraints": ["node.labels.disk==ssd"]})
        if "db" in swarm.services:
            swarm.services["db"]["Spec"]["Labels"]["swarmlab.rebalance"] = "never"

    # --- what happens from outside

    def _later(self, seconds: float, action: Callable[[], None]) -> None:
        self._actions.append((self.swarm.now + api.seconds(seconds), action))

    def _pick(self) -> tuple[str, ServiceFacts]:
        """Return a service to disturb; most often one that is being moved."""
        moving = [name for name, service in self.swarm.services.items() if has_remains(service)]
        name = self._rng.choice(moving if moving and self._rng.random() < 0.6 else list(self.services))
        self.services[name].disturbed.append(self.swarm.now)
        return name, self.services[name]

    def _crash(self) -> None:
        running = [task for task in self.swarm.live(self._pick()[0]) if task["Status"]["State"] == "running"]
        if running:
            self.swarm.crash(self._rng.choice(running))

    def _deploy(self) -> None:
        """Deploy a stack, which writes the whole spec, or update one setting."""
        name, facts = self._pick()
        facts.is_updated, value = True, [f"V={self.swarm.now}"]
        if self._rng.random() < 0.5:
            facts.spec["TaskTemplate"]["ContainerSpec"]["Env"] = value
            self.swarm.write(name, self.swarm.services[name]["Version"]["Index"], facts.spec)
        else:
            facts.spec["Labels"]["team"] = value[0]
            self.swarm.edit(name, lambda spec: spec["Labels"].update(team=value[0]))

    def _log_in(self) -> None:
        name, facts = self._pick()
        facts.is_updated = True
        self.swarm.log_in(name, str(self.swarm.now))

    def _lose_node(self) -> None:
        node = self._rng.choice(self.swarm.nodes)
        self.swarm.cut_power(node)
        self._losses.append(self.swarm.now)
        self._later(self._rng.uniform(5, 40), lambda: self.swarm.down.discard(node))

    def _kill(self) -> None:
        if self.attached is not None:
            state, self.attached = self.attached.state, None
            self._kills.append(self.swarm.now)
            self._later(self._rng.uniform(0, 20), lambda: self._start(state))

    def _start(self, state: bytes) -> None:
        self.attached = AttachedHarness(self.swarm, self._settings, state)
        self.instances.append(self.attached)

    # --- the run

    def run(self) -> None:
        """Run to the end. Raises `HarmError`."""
        swarm = self.swarm
        end = api.after(swarm.now, api.seconds(DURATION + AFTERMATH))
        limit = api.after(end, api.seconds(900))
        while swarm.now < end or (swarm.now < limit and self._is_moving()):
            due = next((each for each in self._actions if each[0] <= swarm.now), None)
            if due is not None:
                self._actions.remove(due)
                due[1]()
            elif self._is_marked_for_kill():
                self._kill()
            elif not (swarm.step() or (self.attached is not None and self.attached.act())):
                self._check_moment()
                times = [limit, *(at for at, _ in self._actions), *([self.attached.next_time] if self.attached else [])]
                swarm.pass_time(*map(api.Instant, times))
        self._check_end()

    def _is_marked_for_kill(self) -> bool:
        """Return whether to kill the mover in the short time in which a node has its mark."""
        return self._kills_at_a_mark and not self._kills and bool(self.swarm.marked) and self._rng.random() < 0.05

    def _is_moving(self) -> bool:
        return (
            self.attached is None or self.attached.core.is_moving or self.attached.core.rebalance_status().under_way > 0
        )

    def _is_calm(self, name: str) -> bool:
        """Return whether only moves have happened to the service so far."""
        return not (self.services[name].disturbed or self._kills or self._losses)

    def _stops_by_moves(self) -> list[TaskStop]:
        """Return the stops of tasks that no owner has caused."""
        return [stop for stop in self.swarm.stops if not self.services[stop.task["ServiceID"]].is_updated]

    # --- invariants

    def _check_moment(self) -> None:
        swarm, now = self.swarm, self.swarm.now
        for stop in swarm.stops[self._checked_stops :]:
            self._check_stop(stop)
        self._checked_stops = len(swarm.stops)
        for (name, _), count in Counter(
            (each["ServiceID"], each["Slot"]) for each in swarm.containers.values()
        ).items():
            facts = self.services.get(name)
            if count > 1 and facts and facts.kind == "share" and not facts.is_updated:
                raise HarmError(f"two writers: {name}")
        self._paused_since = {
            node: self._paused_since.get(node, now)
            for node, spec in swarm.node_specs.items()
            if spec["Availability"] != "active"
        }
        for node, since in self._paused_since.items():
            if now - since > LONGEST_PAUSE and not self._kills:
                raise HarmError(f"others are delayed: {node} is paused")
            here = [task for task in swarm.containers.values() if task["NodeID"] == node] if since == now else ()
            if not self._losses and any(self._is_settled_data(task) and self._is_displaced(task) for task in here):
                raise HarmError(f"others are displaced: {node} is paused, and has data")
        down = [name for name in self.services if self._is_taken_down(name)]
        if len(down) > 1:
            raise HarmError(f"services are down together: {down}")
        for name, facts in self.services.items():
            running = {task["Slot"] for task in swarm.live(name) if task["Status"]["State"] == "running"}
            missing = set(range(1, facts.spec["Mode"]["Replicated"]["Replicas"] + 1)) - running
            if len(missing) > 1 and self._is_calm(name):
                raise HarmError(f"replicas are missing: {name}")
            for slot in running:
                self._missing_since.pop((name, slot), None)
            # The old task stops; a new one starts on the target, or fails there and another starts on the source.
            longest = api.seconds(facts.image.stop + facts.image.start + 15)
            for slot in missing:
                if self._awaits_restart_on_source(name, slot):
                    self._missing_since[name, slot] = now
                if now - self._missing_since.setdefault((name, slot), now) > longest and self._is_calm(name):
                    raise HarmError(f"a replica is not brought back: {name}.{slot}")

    def _is_taken_down(self, name: str) -> bool:
        """Return whether no task of the service runs, although none has failed."""
        tasks = self.swarm.tasks_of(name) if self._is_calm(name) else []
        return bool(tasks) and not any(task["Status"]["State"] in ("running", "failed", "rejected") for task in tasks)

    def _awaits_restart_on_source(self, name: str, slot: int) -> bool:
        """Return whether Docker has put the restart on the node that the last move has left. That keeps its delay."""
        stops = [stop.task for stop in self.swarm.stops if (stop.task["ServiceID"], stop.task["Slot"]) == (name, slot)]
        waiting = [task for task in self.swarm.live(name) if (task["Slot"], task["DesiredState"]) == (slot, "ready")]
        has_failed = any(
            (task["Slot"], task["Status"]["State"]) == (slot, "failed") for task in self.swarm.tasks_of(name)
        )
        return has_failed and any(task.get("NodeID") == stop["NodeID"] for task in waiting for stop in stops[-1:])

    def _is_displaced(self, task: Json) -> bool:
        """Return whether Docker would restart the task on its node for certain, if that were not paused."""
        swarm = self.swarm
        others = [
            each for each in swarm.tasks.values() if each is not task and each["DesiredState"] in ("ready", "running")
        ]
        own = Counter(each["NodeID"] for each in others if each["ServiceID"] == task["ServiceID"])
        every = Counter(each["NodeID"] for each in others)
        ranks = {node: (own[node], every[node]) for node in swarm.nodes if node not in swarm.down}
        at_home = ranks.pop(task["NodeID"])
        return at_home < min(ranks.values())

    def _is_settled_data(self, task: Json) -> bool:
        facts = self.services.get(task["ServiceID"])
        return facts is not None and facts.kind in ("volume", "declared") and not facts.disturbed

    def _check_stop(self, stop: TaskStop) -> None:
        name = stop.task["ServiceID"]
        if name not in self.services:
            raise HarmError(f"a bystander is stopped ({stop.cause}): {name}")
        facts = self.services[name]
        if facts.is_updated:
            return
        parts = read_label(stop.spec)
        if parts is not None and stop.task["NodeID"] != parts.source and self._is_calm(name):
            raise HarmError(f"a needless restart: {name}")
        if facts.kind in STAYING:
            raise HarmError(f"{'a job is stopped' if facts.kind == 'job' else 'data is left behind'}: {name}")
        is_single = facts.spec["Mode"]["Replicated"]["Replicas"] == 1
        if is_single and not self._allows_single and not facts.spec["Labels"]:
            raise HarmError(f"the only replica moves: {name}")

    def _check_end(self) -> None:
        swarm = self.swarm
        for name, facts in self.services.items():
            if swarm.services[name]["Spec"] != facts.spec or find_label(swarm.services[name]["Spec"]):
                raise HarmError(f"a spec is changed: {name}")
        if swarm.marked:
            raise HarmError(f"a node is changed: {swarm.marked}")
        records = [record for instance in self.instances for record in instance.records]
        results = [(at, fields) for at, name, fields in records if name == "rebalance-move"]
        begun = {fields["task"]: fields for _, name, fields in records if name == "move-begun"}
        self._check_results(results, begun)
        reported = {fields["task"] for _, name, fields in records if name in ("rebalance-move", "task-replaced")}
        for stop in self._stops_by_moves():
            if stop.task["ID"] not in reported and self._is_calm(stop.task["ServiceID"]):
                raise HarmError(f"a replaced task is not reported: {stop.task['ServiceID']}")
        self._check_pace()

    def _check_results(self, results: list, begun: dict) -> None:
        made = load_state(self.instances[-1].core.view).made
        failed: set[tuple[str, str]] = set()
        for _, result in results:
            name, way = result["service"], (result["service"], result["to"])
            facts = self.services[name]
            if result["outcome"] != "left" and way in failed and self._is_calm(name):
                raise HarmError(f"a failed move is repeated: {way}")
            if result["outcome"] == "failed" and result["to"] in (*facts.image.missing_on, *facts.image.dies_on):
                failed.add(way)
            if result["outcome"] != "moved":
                continue
            new = self.swarm.tasks[begun[result["task"]]["new_task"]] if result["task"] in begun else {}
            budget = [each.target for each in made if each.task == result["task"]]
            if new.get("NodeID") != result["to"] or budget[-1:] != [result["to"]]:
                raise HarmError(f"the result is not true: {result}, the task is on {new.get('NodeID')}")
            if result["to"] in facts.image.dies_on and self._is_calm(name):
                raise HarmError(f"the monitor does not hold: {result}")

    def _check_pace(self) -> None:
        """Check that the next task is created at least `delay` after the last one has begun to run."""
        for name, facts in self.services.items():
            delay = facts.spec.get("UpdateConfig", {}).get("Delay", 0)
            tasks = [task for task in self.swarm.tasks_of(name) if _is_evicted_from_first_node(task)]
            for task in tasks if self._is_calm(name) else ():
                since = _to_instant(task["Status"]["Timestamp"]) if task["Status"]["State"] == "running" else 0
                if any(other is not task and 0 <= _to_instant(other["CreatedAt"]) - since < delay for other in tasks):
                    raise HarmError(f"the delay does not hold: {name}")


def _is_evicted_from_first_node(task: Json) -> bool:
    """Return whether a move has created the task, from a marked node or from that on which all tasks begin."""
    first, *_ = task["Spec"]["Placement"].get("Constraints") or [""]
    return first.startswith("node.labels") or first == "node.id!=n1"


def _to_instant(text: str) -> int:
    return api.seconds(datetime.fromisoformat(text).timestamp())
