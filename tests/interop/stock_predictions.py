"""From the export of a random home lab to the command that `ab` prints: the prediction has to come true.

$PREDICTION_SEED selects another swarm.
"""

import contextlib
import json
import os
import random
import re
import shlex
import time
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from interop.hosts import PATIENCE_SECONDS, REGISTRY, loopback_registry, until
from interop.steps import Steps
from interop.stock_stage import Attached, Stage, attached
from interop.stock_swarm import StockSwarm

#: The rebalancer is done if it has been idle for this time.
QUIET_SECONDS = 20


class DrawnService(NamedTuple):
    name: str
    replicas: int
    reserved_mib: int
    #: "mount", "image" or "".
    volume: str


class DrawnSwarm(NamedTuple):
    has_dedicated_manager: bool
    #: Of each node that runs tasks. The last one is away during the deployment.
    memory_gib: list[int]
    services: list[DrawnService]


def draw_swarm(seed: int) -> DrawnSwarm:
    rng = random.Random(f"swarm {seed}")
    memory = [rng.choice((4, 8, 16)) if seed % 2 else 8 for _ in range(rng.choice((3, 3, 4)))]
    sizes = rng.choice(((0,), (0, 0, 128, 512), (64, 128, 256, 512)))
    services = []
    for number in range(rng.randint(8, 13)):
        replicas = 1 if rng.random() < 0.8 else rng.randint(2, 4)
        volume = rng.choices(("", "mount", "image"), (8, 1, 1))[0]
        services.append(DrawnService(f"app{number}", replicas, rng.choice(sizes), volume))
    return DrawnSwarm(seed % 3 == 0, memory, services)


class _HomeLab(StockSwarm):
    def __init__(self, drawn: DrawnSwarm) -> None:
        super().__init__(workers=len(drawn.memory_gib) - (not drawn.has_dedicated_manager))
        self.drawn = drawn
        self.active = (*self.managers, *self.workers)[-len(drawn.memory_gib) :]

    def _start(self) -> None:
        for name, size in zip(self.active, self.drawn.memory_gib, strict=True):
            self.hosts[name].memory, self.hosts[name].pulls_images = size, True
        super()._start()

    def count_tasks(self) -> dict[str, int]:
        with contextlib.closing(self.api()) as client:
            tasks, names = client.tasks(filters={"desired-state": "running"}), self.nodes()
        found = Counter(names[task["NodeID"]] for task in tasks if task["Status"]["State"] == "running")
        return {name: found[name] for name in self.active}

    def deploy(self) -> None:
        """Give each service an image that only the registry has, and leave the last node empty."""
        self.docker("node", "update", "--availability", "active", self.active[0])
        self.docker("node", "update", "--availability", "drain", self.active[-1])
        for name, replicas, reserved, volume in self.drawn.services:
            image = f"{REGISTRY}/{name}:1"
            self.manager.import_busybox(image, "VOLUME /data" if volume == "image" else f"ENV APP={name}")
            self.docker("push", image)
            self.docker("rmi", image)
            flags = [f"--name={name}", f"--replicas={replicas}", f"--reserve-memory={reserved}M"]
            flags += [f"--mount=source={name},target=/data"] if volume == "mount" else []
            self.docker("service", "create", "--detach", "--stop-grace-period=1s", *flags, image, "sleep", "10000")
        wanted = sum(each.replicas for each in self.drawn.services)
        until(lambda: sum(self.count_tasks().values()) == wanted, what="all tasks run")
        self.docker("node", "update", "--availability", "active", self.active[-1])

    def export(self) -> str:
        nodes, services = (self.docker(kind, "ls", "-q").split() for kind in ("node", "service"))
        tasks, file = self.docker("service", "ps", "-q", *services).split(), self.manager.home / "cluster.json"
        file.write_text(f"{self.docker('inspect', *nodes, *services)}\n{self.docker('inspect', *tasks)}\n")
        return str(file)


@contextlib.contextmanager
def stage(steps: Steps) -> Iterator[Stage]:
    steps.title("predictions for a stock swarm")
    drawn = draw_swarm(int(os.environ.get("PREDICTION_SEED", "3")))
    with _HomeLab(drawn) as swarm, loopback_registry(*swarm.hosts):
        swarm.deploy()
        yield Stage(swarm.hosts, swarm, steps)


def _compare(stage: Stage, workload: str) -> str:
    """Return the report of `ab`, after the step that it names, if any."""

    def run(*flags: str) -> str:
        words = ("ab", "--workload", workload, "--candidate", "rebalance", "--jobs", "1", "-o", "wide", *flags)
        return stage.steps.shown(f"swarmlab {' '.join(words)}", stage.swarmlab(*words, check=False))

    report = run()
    step = re.search(r"--(?:candidate-)?set\s+\S*rebalancer\.allow=[a-z,-]*[a-z]", report)
    return run(*step[0].split()) if step else report


def _wait_until_done(process: Attached) -> None:
    busy_at = time.monotonic()

    def is_done() -> bool:
        nonlocal busy_at
        time.sleep(3)
        if json.loads(process("rebalance", "status", "-o", "json")).get("moving"):
            busy_at = time.monotonic()
        return time.monotonic() > busy_at + QUIET_SECONDS

    until(is_done, 4 * PATIENCE_SECONDS, "the moves end")


def _read_prediction(report: str) -> dict[str, int]:
    [listed] = re.findall(r"on each node at the end: ([^.]*)", " ".join(report.split()))
    return {name: int(count) for name, count in re.findall(r"(\w+) (\d+)", listed)}


def _follow_the_report(stage: Stage, report: str, *flags: str) -> None:
    swarm, steps, before = stage.swarm, stage.steps, stage.swarm.count_tasks()
    [command] = re.findall(r"^ +swarmlab attach (.*)", report, re.MULTILINE)
    predicted = _read_prediction(report)
    with attached(swarm.manager, "winner", *shlex.split(command), *flags) as process:
        _wait_until_done(process)
        steps.shown("swarmlab rebalance status", stage.swarmlab("rebalance", "status"))
    after = swarm.count_tasks()
    is_true = after != before and all(abs(after[name] - predicted[name]) <= 1 for name in after)
    steps.checked(is_true, f"before {before}, predicted {predicted}, real {after}")


def the_prediction_comes_true(stage: Stage) -> None:
    _follow_the_report(stage, _compare(stage, stage.swarm.export()))


def _compare_both(stage: Stage) -> str:
    exported, live = _compare(stage, stage.swarm.export()), _compare(stage, "swarm")
    stage.steps.checked(_read_prediction(exported) == _read_prediction(live), "the export and the swarm agree")
    return exported


def finished_and_blocked_services_are_predicted(stage: Stage) -> None:
    swarm, image = stage.swarm, f"{REGISTRY}/shop:1"
    swarm.docker("service", "rm", *swarm.docker("service", "ls", "-q").split())
    swarm.docker("node", "update", "--availability", "drain", swarm.active[-1])
    swarm.manager.import_busybox(image, "ENV APP=shop")
    swarm.docker("push", image)
    create = ("service", "create", "--detach", "--stop-grace-period=1s", "--label=com.docker.stack.namespace=shop")
    for name, flag in ("migrate", "--restart-condition=none"), ("seed", "--restart-condition=on-failure"):
        swarm.docker(*create, f"--name={name}", "--replicas=2", flag, image, "sleep", "0")
    until(lambda: swarm.docker("service", "ps", "migrate", "seed").count("Complete") == 4, what="the one-shots end")
    size, rollback = len(swarm.active), ("--update-failure-action=rollback", "--update-order=start-first")
    swarm.docker(*create, "--name=api", f"--replicas={3 * size}", *rollback, image, "sleep", "10000")
    swarm.docker(*create, "--name=mail", f"--replicas={size}", image, "sleep", "10000")
    until(lambda: sum(swarm.count_tasks().values()) == 4 * size, what="all tasks run")
    swarm.docker("node", "update", "--availability", "active", swarm.active[-1])
    report = _compare_both(stage)
    _follow_the_report(stage, report)
    service, label = re.search(r"stays underloaded[^:]*: (\w+) \(.*?with the label ([\w.=]+)", report).groups()
    swarm.docker("service", "update", "--detach", "--label-add", label, service)
    # As the report says, the service would otherwise wait for an hour after this update.
    _follow_the_report(stage, _compare_both(stage), "--rollback-time=0s")


CHAPTERS = (the_prediction_comes_true, finished_and_blocked_services_are_predicted)
