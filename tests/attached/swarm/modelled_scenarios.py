"""The scenarios and invariants of the search on real Engines, `interop.stock_search`, on the model of SwarmKit."""

import copy
from collections import Counter
from collections.abc import Callable
from functools import partial

from attached.swarm.mover_harness import AttachedHarness
from attached.swarm.swarmkit_model import ImageModel, Json, SwarmKitModel
from interop.stock_invariants import StockInvariants, SwarmHistory, SwarmReading, version_of
from interop.stock_scenarios import BROKEN, FIRST, WORKERS, MovingService, ScenarioEvent, draw_scenario

from swarmlab import api
from swarmlab.scheduling.rebalancer import pause, resume

#: A scenario ends so long after the last write or event: if all is well, and if not.
QUIET, LAST = api.seconds(15), api.seconds(90)


class _ScenarioModel(SwarmKitModel):
    def image_of(self, task: Json) -> ImageModel:
        return ImageModel(0.5, is_broken=True) if version_of(task["Spec"]) == BROKEN else super().image_of(task)


class ModelledScenario:
    """The scenario of one seed. `pauses` is as in `StockScenario`."""

    def __init__(self, seed: int, *, pauses: bool = False) -> None:
        self.scenario = draw_scenario(seed)._replace(pauses=pauses)
        self._swarm = _ScenarioModel(*WORKERS, seed=seed)
        for service in self.scenario.services:
            self._create(service)
        self._create_bystanders()
        self._first = copy.deepcopy(self._read())
        self._invariants = StockInvariants(self.scenario, self._first)
        self._attached: AttachedHarness | None = None
        self._actions: list[tuple[int, Callable[[], None]]] = []
        self._writes: Counter[str] = Counter()
        self._readings, self._active_at = 0.0, self._swarm.now
        self.history = SwarmHistory(lambda: f"{self._swarm.now % api.HOUR / api.SECOND:.2f}")
        self._start(b"")

    def _create(self, service: MovingService) -> None:
        swarm, name, second = self._swarm, service.name, service.replicas // 2 * service.is_on_two
        swarm.images[name] = ImageModel(start=5, stop=3, dies_on={service.fatal_worker: 7})
        limit = {"Condition": "on-failure", "MaxAttempts": 1, "Delay": api.SECOND}
        template: Json = {
            "ContainerSpec": {"Image": name, "Env": [f"VERSION={FIRST}"], "Healthcheck": {"Test": ["CMD", "true"]}},
            "RestartPolicy": limit if service.fatal_worker else {"Condition": "any", "Delay": 8 * api.SECOND},
            "Networks": [{"Target": service.stack}] * service.has_overlay,
        }
        if service.has_share:
            template["ContainerSpec"]["Mounts"] = [
                {"Type": "volume", "Source": f"{service.stack}_share", "Target": "/s"}
            ]
        swarm.create(name, service.replicas - second, second, 0, **template)
        pace = {"Parallelism": 1, "Order": service.order, "Delay": 2 * api.SECOND, "Monitor": 2 * api.SECOND}
        swarm.services[name]["Spec"] |= {
            "Labels": service.to_stack_file(FIRST)["services"]["app"]["deploy"]["labels"]
            | {"com.docker.stack.namespace": service.stack},
            "UpdateConfig": {**pace, "FailureAction": service.failure_action},
            **({"RollbackConfig": pace} if service.has_rollback_config else {}),
        }

    def _create_bystanders(self) -> None:
        swarm, scenario = self._swarm, self.scenario
        data = {"Image": "db", "Mounts": [{"Type": "volume", "Source": "db", "Target": "/db"}]}
        first, there = ({"Constraints": [f"node.id=={node}"]} for node in (WORKERS[0], scenario.fragile_worker))
        swarm.create("db", 1, 0, 0, ContainerSpec=data, Placement={} if scenario.has_loose_database else first)
        swarm.create("cache", 1, 0, 0, Placement=first)
        if scenario.fragile == "jobs":
            counts = [3 * (node == scenario.fragile_worker) for node in WORKERS]
            resources = {"Reservations": {"MemoryBytes": swarm.memory[scenario.fragile_worker] // 4}}
            swarm.create("ledger", *counts, ContainerSpec=data, Resources=resources)
            swarm.create_job("report", *counts, Resources=resources)
        elif scenario.fragile:
            swarm.create_global("proxy", "paused" if scenario.fragile == "paused" else "updating", Placement=there)

    def run(self) -> list[str]:
        """Return the harms."""
        swarm, end = self._swarm, self._swarm.now + 10 * api.MINUTE
        while swarm.now < end:
            if due := next((each for each in self._actions if each[0] <= swarm.now), None):
                self._actions.remove(due)
                self._active_at = swarm.now
                due[1]()
            elif not (swarm.step() or self._act()):
                reading, before = self._read(), swarm.now
                self.history.note_changes(reading)
                if harms := list(self._invariants.find_harms(reading, int(self._readings))):
                    return harms
                if self._attached is not None and not self._actions and swarm.now > self._active_at + QUIET:
                    if paused := self._invariants.find_paused(reading):
                        self._later(0, partial(swarm.roll_back, paused[0]))
                        continue
                    has_halted = bool(self._attached.fields_of("rebalance-halted"))
                    unfinished = list(self._invariants.find_unfinished(reading, has_halted=has_halted))
                    if not unfinished or swarm.now > self._active_at + LAST:
                        return unfinished
                times = [*(at for at, _ in self._actions), *([self._attached.next_time] if self._attached else [])]
                swarm.pass_time(*map(api.Instant, times))
                self._readings += (swarm.now - before) / AttachedHarness.PERIOD * (self._attached is not None)
        return ["the scenario does not end"]

    def _read(self) -> SwarmReading:
        swarm = self._swarm
        return SwarmReading({node["ID"]: node for node in swarm.read_nodes()}, swarm.services, [*swarm.tasks.values()])

    def _act(self) -> bool:
        """Let swarmlab do one thing. If that is a write, begin its events."""
        attached = self._attached
        if attached is not None and (key := attached.next_written):
            name = "node" if key in WORKERS else key
            self._writes[name] += 1
            self._active_at = self._swarm.now
            for event in self.scenario.events:
                if (event.written, event.number) == (name, self._writes[name]):
                    self._later(event.seconds, partial(self._carry_out, event))
            self.history.note(f"swarmlab writes {key}")
        return attached is not None and attached.act()

    def _later(self, seconds: float, action: Callable[[], None]) -> None:
        if seconds < 0:
            action()
        else:
            self._actions.append((self._swarm.now + api.seconds(seconds), action))

    def _start(self, state: bytes) -> None:
        self._attached = AttachedHarness(self._swarm, {"mode": "auto"}, state)

    def _carry_out(self, event: ScenarioEvent) -> None:
        swarm, invariants = self._swarm, self._invariants
        self.history.note(str(event))
        if event.kind == "kill" and self._attached is not None:
            self._later(int(event.argument) + 2, partial(self._start, self._attached.state))
            self._attached, invariants.was_killed = None, True
        elif event.argument in WORKERS:
            invariants.lost.add(event.argument)
            swarm.cut_power(event.argument)
            self._later(20, partial(swarm.down.discard, event.argument))
        elif event.argument == "leader":
            invariants.has_new_leader = True
            swarm.change_leader()
        elif event.kind == "crash":
            [task] = self._first.running("cache")
            invariants.crashed.add(task["ID"])
            swarm.crash(swarm.tasks[task["ID"]])
        elif event.kind in ("update", "deploy"):
            (self._deploy_during_pause if self.scenario.pauses else self._deploy)(event)

    def _deploy_during_pause(self, event: ScenarioEvent) -> None:
        """Do what `rebalance pause --wait` does, again if swarmlab is killed. Then deploy, and resume at once."""
        if self._attached is not None:
            core = self._attached.core
            if not core.rebalance_status().paused:
                core.store.commit(pause(core.view, "")[0])
            if not core.rebalance_status().moving:
                self._deploy(event)
                core.store.commit(resume(core.view)[0])
                return
        self._later(0.1, partial(self._deploy_during_pause, event))

    def _deploy(self, event: ScenarioEvent) -> None:
        swarm = self._swarm
        self._invariants.deployed[event.written] = event.argument
        spec = copy.deepcopy((swarm if event.kind == "update" else self._first).services[event.written]["Spec"])
        spec["TaskTemplate"]["ContainerSpec"]["Env"] = [f"VERSION={event.argument}"]
        swarm.write(event.written, swarm.services[event.written]["Version"]["Index"], spec)
