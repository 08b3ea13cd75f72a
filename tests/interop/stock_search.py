"""The search for harm on real Engines with three managers: one random scenario for each seed, under `attach --auto`.

| variable | meaning |
|---|---|
| `STOCK_SEARCH_MINUTES` | New scenarios begin for this long. Default: 3. |
| `STOCK_SEARCH_SEEDS` | These seeds instead of random ones, such as `7,12`. |
| `STOCK_SEARCH_DEPLOYMENTS` | The second chapter makes at least so many during pauses. Default: 2. |
| `STOCK_SEARCH_SWARMLAB` | The program of another checkout. |

Events happen at chosen writes of swarmlab, which a relay holds up, so they hit the same step on a slow machine. Behind
the relay, swarmlab has no control socket of SwarmKit.
"""

import contextlib
import itertools
import json
import os
import random
import signal
import subprocess
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from pathlib import Path

from docker import APIClient
from interop.hosts import PATIENCE_SECONDS, SWARMLAB, end, until
from interop.steps import Steps
from interop.stock_invariants import Excuse, StockInvariants, SwarmHistory, SwarmReading, version_of
from interop.stock_relay import DockerRelay
from interop.stock_scenarios import (
    FIRST,
    WORKERS,
    MovingService,
    ScenarioEvent,
    StockScenario,
    draw_paused_deployments,
    draw_scenario,
)
from interop.stock_stage import LOCAL_IMAGES, Stage
from interop.stock_swarm import IMAGE, QUICK, StockSwarm

from swarmlab.attached.swarm.state_config import NAME as STATE_CONFIG

#: A scenario ends after so many of swarmlab's readings without a write: if all is well, and if not.
QUIET_READINGS, LAST_READINGS = 6, 45
#: Timeout of a scenario, and how long it goes on after its first harm.
SCENARIO_SECONDS, AFTERMATH_SECONDS = 600, 30
SLEEP = (IMAGE, "sleep", "9999")


@contextlib.contextmanager
def stage(steps: Steps) -> Iterator[Stage]:
    steps.title("random scenarios in a stock swarm")
    steps.step("three managers and three workers")
    with StockSwarm(workers=len(WORKERS), managers=3) as swarm:
        swarm.docker("swarm", "update", "--task-history-limit", "100", "--dispatcher-heartbeat", "5s")
        steps.shown("docker node ls", swarm.docker("node", "ls"))
        yield Stage(swarm.hosts, swarm, steps)


class StockScenarioRun:
    """One scenario, in a swarm without services."""

    def __init__(self, swarm: StockSwarm, scenario: StockScenario) -> None:
        self._swarm, self.scenario = swarm, scenario
        #: swarmlab runs here, where the power never fails.
        self._host = swarm.hosts.add_router()
        self._folder = Path(tempfile.mkdtemp(dir=self._host.home))
        self._log = f"{self._folder.name}/log"
        engine = Path(swarm.hosts[self.scenario.manager].docker_host.removeprefix("unix://"))
        self._relay = DockerRelay(self._folder / "docker.sock", engine, self._on_write)
        self._pool, self._lock = ThreadPoolExecutor(8), threading.Lock()
        #: Held from a pause to its end. One `resume` would end the pauses of all owners.
        self._pause_lock = threading.Lock()
        self._waiting = list(self.scenario.events)
        self._begun: list[Future[None]] = []
        self._writes: Counter[str] = Counter()
        #: swarmlab's reading at the last write or event.
        self._active_at = 0
        self._history = SwarmHistory(lambda: time.strftime("%H:%M:%S"))
        #: What has happened, by kind.
        self.counts: Counter[str] = Counter()

    def run(self) -> list[str]:
        """Return the harms."""
        assert STATE_CONFIG not in self._swarm.docker("config", "ls"), "an earlier scenario has left its state"
        self._create_services()
        self._create_fragile_bystanders()
        self._first = self._read()
        self._invariants = StockInvariants(self.scenario, self._first)
        with self._relay.serving(), self._pool:
            self._start_swarmlab()
            try:
                harms = self._observe()
            finally:
                self._waiting.clear()
                wait(self._begun)
                self._kill_swarmlab()
        self.counts.update(excuse.what for excuse, _ in self._invariants.excused)
        self.counts["default orders"] = sum(each.has_default_order for each in self.scenario.services)
        self.counts.update(
            moves=self._count("moved"), halts=self._count("rebalance-halted"), writes=self._writes.total()
        )
        self.counts.update({"lost nodes": len(self._invariants.lost), "new leaders": +self._invariants.has_new_leader})
        return harms

    @property
    def history(self) -> str:
        return "\n".join((*self._history.lines, self._host.tail(self._log, 200)))

    def _count(self, event: str) -> int:
        return self._host.tail(self._log, 10**6).count(f'"event": "{event}"')

    # --- the swarm

    def _read(self) -> SwarmReading:
        """Read the swarm, as soon as it has a leader. The nodes come last: they explain what the tasks show."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            try:
                with contextlib.closing(APIClient(self._swarm.docker_host, "1.41")) as client:
                    tasks, services = client.tasks(), {each["Spec"]["Name"]: each for each in client.services()}
                    return SwarmReading({node["ID"]: node for node in client.nodes()}, services, tasks)
            except OSError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(1)

    def _wait(self, holds: Callable[[SwarmReading], object], what: str) -> None:
        until(lambda: holds(self._read()), 2 * PATIENCE_SECONDS, what)

    def _wait_running(self, name: str, count: int) -> None:
        self._wait(lambda swarm: len(swarm.running(name)) == count, f"{count} tasks of {name} run")

    def _wait_placed(self) -> None:
        def is_placed(swarm: SwarmReading) -> bool:
            return all(map(swarm.tasks_of, swarm.services)) and all(task.get("NodeID") for task in swarm.tasks)

        self._wait(is_placed, "all tasks have nodes")

    def _set_worker(self, worker: str, availability: str) -> None:
        self._swarm.docker("node", "update", "--availability", availability, worker)

    def _create(self, name: str, *words: str) -> None:
        self._swarm.docker("service", "create", "--name", name, *QUICK, *words)

    def _update(self, name: str, *flags: str) -> None:
        self._swarm.docker("service", "update", "--detach", "--no-resolve-image", *flags, name)

    def _deploy(self, service: MovingService, version: str) -> None:
        file = self._folder / f"{service.stack}.json"
        file.write_text(json.dumps(service.to_stack_file(version)))
        self._swarm.docker("stack", "deploy", "--resolve-image", "never", "-c", str(file), service.stack)

    def _create_services(self) -> None:
        for worker in WORKERS[1:]:
            self._set_worker(worker, "pause")
        pinned = ("--constraint", f"node.hostname=={WORKERS[0]}")
        self._create("db", *(() if self.scenario.has_loose_database else pinned), "--mount", "src=db,dst=/db", *SLEEP)
        self._create("cache", *pinned, "--restart-delay", "1s", *SLEEP)
        self._create("slow", "--replicas", "2", "--update-delay", "1h", *SLEEP)
        for is_on_two, next_worker in zip((False, True), WORKERS[1:], strict=True):
            for service in self.scenario.services:
                if service.is_on_two == is_on_two:
                    self._deploy(service, FIRST)
            self._wait_placed()
            if is_on_two:
                self._update_one_of_two("slow")
            self._set_worker(next_worker, "active")
        for name, count in (("db", 1), ("cache", 1), *((each.name, each.replicas) for each in self.scenario.services)):
            self._wait_running(name, count)

    def _create_fragile_bystanders(self) -> None:
        kind, worker = self.scenario.fragile, self.scenario.fragile_worker
        if kind == "jobs":
            memory = next(iter(self._read().nodes.values()))["Description"]["Resources"]["MemoryBytes"]
            there = ("--constraint", f"node.hostname=={worker}", "--reserve-memory", str(memory * 24 // 100))
            self._create("ledger", "--replicas", "3", *there, "--mount", "src=ledger,dst=/db", *SLEEP)
            self._wait_running("ledger", 3)
            self._create("report", "--mode=replicated-job", "--replicas=4", "--max-concurrent=1", *there, IMAGE, "true")
            self._wait(lambda swarm: _count_in_state(swarm, "report", "complete") == 4, "the jobs end")
        elif kind == "paused":
            there = ("--constraint", f"node.hostname=={worker}", "--update-order=start-first", "--restart-delay=1h")
            self._create("proxy", "--mode=global", *there, *SLEEP)
            self._wait_running("proxy", 1)
            self._update("proxy", "--args", "missing")
            self._wait(lambda swarm: swarm.update_state("proxy") == "paused", "the update of proxy pauses")
        elif kind == "slow":  # Docker chooses which of two workers keeps the outdated task.
            apart = ("--constraint", f"node.hostname!={WORKERS[WORKERS.index(worker) - 1]}")
            self._create("proxy", "--mode=global", *apart, "--update-delay=1h", *SLEEP)
            self._update_one_of_two("proxy")

    def _update_one_of_two(self, name: str) -> None:
        self._wait_running(name, 2)
        self._update(name, "--env-add", "VERSION=next")
        self._wait(lambda swarm: any(version_of(task["Spec"]) for task in swarm.running(name)), f"a new task of {name}")

    def clear(self) -> None:
        """Remove all services and the stored state of swarmlab, and restore the nodes."""
        self._swarm.docker("service", "rm", *self._first.services)
        self._wait(lambda swarm: all("JobIteration" in task for task in swarm.tasks), "the tasks are gone")
        if (swarm := self._read()).tasks:  # Engine 20.10 keeps those of a job until another manager leads.
            self._swarm.hosts[swarm.leader].stop_engine()
            self._swarm.hosts[swarm.leader].start_engine()
            self._wait(lambda swarm: not swarm.tasks, "the tasks of the job are gone")
            self._wait(lambda swarm: {node["Status"]["State"] for node in swarm.nodes.values()} == {"ready"}, "nodes")
        with contextlib.closing(self._swarm.api()) as client:
            for network in client.networks(filters={"label": "com.docker.stack.namespace"}):
                client.remove_network(network["Id"])
            # After a stored halt, no later scenario would move a task.
            for config in client.configs(filters={"name": STATE_CONFIG}):
                client.remove_config(config["ID"])
            for node in client.nodes():
                if node["Spec"] != (spec := self._first.nodes[node["ID"]]["Spec"]):
                    client.update_node(node["ID"], node["Version"]["Index"], spec)

    # --- swarmlab, and the events

    def _start_swarmlab(self) -> None:
        program, folder = os.environ.get("STOCK_SEARCH_SWARMLAB", SWARMLAB), self._folder
        sockets = {"DOCKER_HOST": f"unix://{folder}/docker.sock", "SWARMLAB_SOCKET": f"{folder}/control.sock"}
        words = ("attach", "--auto", *LOCAL_IMAGES, "--metrics", "off", "--state-dir", f"{folder}/state")
        self._process = self._host.start(program, *words, log=self._log, env=sockets)

    def _kill_swarmlab(self) -> None:
        end(self._process, signal.SIGKILL)
        self._host.processes.remove(self._process)

    def _on_write(self, key: str, is_done: bool) -> None:
        name = next((name for name, service in self._first.services.items() if service["ID"] == key), "node")
        with self._lock:
            self._active_at = self._relay.readings
            self._writes[name] += not is_done
            step = name, self._writes[name], is_done
            due = [each for each in self._waiting if (each.written, each.number, each.seconds >= 0) == step]
            happened = [(each, self._begin(each)) for each in due]
        if is_done:
            self._history.note(f"swarmlab has written {self._first.host_of(key) if name == 'node' else name}")
        for event, has_happened in happened:
            if event.seconds <= 0:
                has_happened.wait(PATIENCE_SECONDS)

    def _begin(self, event: ScenarioEvent) -> threading.Event:
        has_happened = threading.Event()
        self._waiting.remove(event)
        self._begun.append(self._pool.submit(self._carry_out, event, has_happened))
        return has_happened

    def _carry_out(self, event: ScenarioEvent, has_happened: threading.Event) -> None:
        """Make the event happen, and then repair what it has broken."""
        time.sleep(max(event.seconds, 0))
        self._history.note(str(event))
        self.counts[event.kind] += 1
        if event.kind == "kill":
            self._invariants.was_killed = True
            self._kill_swarmlab()
            has_happened.set()
            time.sleep(int(event.argument))
            self._start_swarmlab()
        elif event.kind == "power":
            host = self._first.leader if event.argument == "leader" else event.argument
            self._invariants.lost.add(host)
            self._swarm.cut_power(host, has_happened.set)
            self._swarm.return_power(host)
        elif event.kind == "crash":
            [task] = self._first.running("cache")
            self._invariants.crashed.add(task["ID"])
            # Its node may have lost its power.
            self._swarm.hosts[WORKERS[0]].docker("kill", task["Status"]["ContainerStatus"]["ContainerID"], check=False)
        else:
            with self._paused(has_happened) if self.scenario.pauses else contextlib.nullcontext():
                self._invariants.deployed[event.written] = event.argument
                self.counts[event.argument] += 1
                until(lambda: self._deploy_version(event), what="the managers accept a deployment")
        has_happened.set()
        self._active_at = self._relay.readings

    @contextlib.contextmanager
    def _paused(self, has_happened: threading.Event) -> Iterator[None]:
        def rebalance(*words: str) -> str:
            command = (SWARMLAB, "rebalance", *words, "--socket", f"{self._folder}/control.sock")
            done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=SCENARIO_SECONDS)
            assert done.returncode == 0, done.stderr
            self._history.note(done.stderr + done.stdout)
            return done.stderr

        has_happened.set()  # The move has to go on.
        with self._pause_lock:
            self.counts["pauses that waited"] += "waiting for" in rebalance("pause", "--wait")
            yield
            rebalance("resume")

    def _deploy_version(self, event: ScenarioEvent) -> bool:
        if event.kind == "update":
            self._update(event.written, "--env-add", f"VERSION={event.argument}")
        else:
            self._deploy(next(each for each in self.scenario.services if each.name == event.written), event.argument)
        return True

    def _observe(self) -> list[str]:
        """Check the invariants until nothing happens any more."""
        harms: list[str] = []
        deadline = time.monotonic() + SCENARIO_SECONDS
        while time.monotonic() < deadline:
            time.sleep(0.5)
            is_calm = all(event.done() and event.result() is None for event in self._begun)
            swarm, readings = self._read(), self._relay.readings
            self._history.note_changes(swarm)
            for harm in self._invariants.find_harms(swarm, readings):
                if harm not in harms:
                    harms.append(harm)
                    deadline = min(deadline, time.monotonic() + AFTERMATH_SECONDS)
                    self._history.note(f"HARM: {harm}")
            if is_calm and self._process.poll() not in (None, -signal.SIGKILL):
                if readings > self._active_at + 1 or not self._invariants.lost & set(self._swarm.managers):
                    return [*harms, f"swarmlab has ended with {self._process.returncode}"]
                self._start_swarmlab()  # It does not start while the swarm has no leader.
            # The first plan may find the tasks too young. The next one comes 10 s later.
            quiet = readings - max(self._active_at, 0 if self._writes else QUIET_READINGS)
            if not is_calm or quiet < QUIET_READINGS:
                continue
            unfinished = list(self._invariants.find_unfinished(swarm, has_halted=self._count("rebalance-halted") > 0))
            if paused := self._invariants.find_paused(swarm):
                for name in paused:
                    self._swarm.docker("service", "rollback", "--detach", name)
                self._active_at = readings
            elif not unfinished or quiet >= LAST_READINGS:
                return [*harms, *unfinished]
        return harms or ["the scenario does not end"]


def _count_in_state(swarm: SwarmReading, name: str, state: str) -> int:
    return sum(task["Status"]["State"] == state for task in swarm.tasks_of(name))


def _find_seeds() -> Iterator[int]:
    if chosen := os.environ.get("STOCK_SEARCH_SEEDS"):
        return map(int, chosen.split(","))
    deadline = time.monotonic() + 60 * float(os.environ.get("STOCK_SEARCH_MINUTES", "3"))
    return itertools.takewhile(lambda _: time.monotonic() < deadline, itertools.count(random.randrange(10**6)))


def no_move_does_harm(stage: Stage) -> None:
    _search(stage, draw_scenario, _find_seeds(), Counter())


def a_deployment_during_a_pause_costs_no_more(stage: Stage) -> None:
    wanted, counts = int(os.environ.get("STOCK_SEARCH_DEPLOYMENTS", "2")), Counter[str]()
    seeds = itertools.takewhile(lambda _: counts["update"] + counts["deploy"] < wanted, range(3 * wanted))
    _search(stage, draw_paused_deployments, _find_seeds() if "STOCK_SEARCH_SEEDS" in os.environ else seeds, counts)
    stage.steps.checked(counts["pauses that waited"] > 0, "a pause has waited for a move")


def _search(stage: Stage, draw: Callable[[int], StockScenario], seeds: Iterator[int], counts: Counter[str]) -> None:
    failed = []
    for seed in seeds:
        run = StockScenarioRun(stage.swarm, draw(seed))
        stage.steps.step(f"seed {seed}: {run.scenario}")
        if harms := run.run():
            failed.append(f"STOCK_SEARCH_SEEDS={seed}: {'; '.join(harms)}")
            stage.steps.shown(failed[-1], run.history)
        else:
            stage.steps.checked(True, f"no harm: {dict(+run.counts)}")
        counts.update(run.counts, scenarios=1)
        run.clear()
    uses = (f"{counts.pop(excuse.what, 0):3} {excuse.what}" for excuse in Excuse)
    stage.steps.shown("excuses, once for each service or node of a scenario", "\n".join(uses))
    stage.steps.checked(not failed, "\n".join((f"in all: {dict(counts)}", *failed)))
    # In one scenario, all tasks may have to stay.
    stage.steps.checked(counts["scenarios"] < 5 or counts["moves"] > 0, f"{counts['moves']} tasks have moved")


CHAPTERS: tuple[Callable[[Stage], None], ...] = (no_move_does_harm, a_deployment_during_a_pause_costs_no_more)
