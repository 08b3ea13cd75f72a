"""The page of a live cluster, its history and its recording show what the commands and the event log say."""

import json
import random
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest
from page_faults import find_faults
from page_reader import ShownArm, read_arms
from support.browser import open_page, start_browser
from support.command_line import SWARMLAB
from support.live_cluster import LiveCluster, live_cluster
from support.waiting import PATIENCE_SECONDS, wait_until
from task_log_oracle import Event, follow_task_log
from true_facts import SECOND, Place, Resources, TrueFacts, facts_between

FLAGS = ("--strategy", "spread", "--managers", "3", "--workers", "2", "--executor", "sim", "--metrics", "127.0.0.1:0")
#: Positions that are compared in the history and in the recording, and those at which labels are read, too.
POSITIONS, LABELED = 40, 8
DAY = 86_400 * SECOND


class Operator:
    """Runs commands, and keeps their effects as the input of the oracle."""

    def __init__(self, cluster: LiveCluster) -> None:
        self._cluster = cluster
        self._steps: list[Event] = []
        #: A command takes effect at most this long after it was given.
        self._longest_command = 0
        for node in self.ask("node", "ls"):
            name, resources = node["description"]["hostname"], node["description"]["resources"]
            capacity = Resources(resources["nano_cpus"] / 1e9, resources["memory_bytes"])
            self._steps.append({"at": 0, "event": "input-node", "name": name, "changes": {"capacity": capacity}})

    def ask(self, *words: str) -> Any:
        return json.loads(self._cluster.ok(*words, "-o", "json"))

    def run(self, command: str, event: str = "input-other", **fields: Any) -> None:
        begun = time.time_ns()
        self._steps.append({"at": begun, "event": event, **fields})
        self._cluster.ok(*command.split())
        self._longest_command = max(self._longest_command, time.time_ns() - begun)

    def create(self, name: str, cpus: float, flags: str = "") -> None:
        command = f"service create -d --name {name} --reserve-cpu {cpus} --restart-delay 1s {flags} any x"
        self.run(command, "input-service", name=name, reservation=Resources(cpus))

    def stop(self, node: str) -> None:
        self.run(f"node stop {node}", "input-node", name=node, changes={"answers": False})

    def read_timeline(self) -> list[TrueFacts]:
        log = [
            {"at": _parse_time(line["at"]), "component": line["component"], "event": line["name"], **line["fields"]}
            for line in map(json.loads, self._cluster.ok("events", "-o", "jsonl").splitlines())
        ]
        return follow_task_log([*self._steps, *log], "spread")

    def find_faults(self, arm: ShownArm, timeline: list[TrueFacts]) -> list[str]:
        if arm.clock == "now":
            return find_faults(arm, timeline[-1:], timeline)
        at, slack = _parse_clock(arm.clock, timeline[-1].at), SECOND + self._longest_command
        return find_faults(arm, facts_between(timeline, at - slack, at + SECOND + slack), timeline)


@pytest.mark.long
def test_a_live_cluster_and_its_recording(tmp_path: Path) -> None:
    with live_cluster(tmp_path, *FLAGS) as cluster, start_browser() as browser, open_page(browser) as page:
        wait_until(lambda: cluster.ok("node", "ls").count(" Ready ") == 5, lambda: cluster.ok("node", "ls"), pause=0.1)
        operator = Operator(cluster)
        page.set_default_timeout(1000 * PATIENCE_SECONDS)
        page.goto(operator.ask("status")["page"])

        def check_present(has_happened: Callable[[TrueFacts], bool]) -> None:
            """Wait until the log has the effect of the last command, and the page shows the end of the log."""

            def find_present_faults() -> list[str]:
                timeline = operator.read_timeline()
                [[arm]] = read_arms(page, [None])
                return operator.find_faults(arm, timeline) if has_happened(timeline[-1]) else [str(timeline[-1])]

            wait_until(lambda: not find_present_faults(), find_present_faults, pause=0.2)

        operator.run("rebalance pause")  # Otherwise the page offers a plan, which is in no log.
        operator.create("web", 0.2, "--replicas 3")
        check_present(lambda facts: count_running(facts) == 3)
        operator.create("db", 1, "--constraint node.hostname==w1")
        check_present(lambda facts: count_running(facts) == 4)
        operator.create("train", 2, "--constraint node.labels.gpu==yes")
        check_present(lambda facts: count_unplaceable(facts) == 1)
        operator.create("huge", 900)
        check_present(lambda facts: (count_running(facts), count_unplaceable(facts)) == (4, 2))
        first = time.time_ns()
        with recording(cluster, tmp_path / "day.rec"):
            operator.run("node update --label-add gpu=yes w2", "input-labels", name="w2", labels={"gpu": "yes"})
            check_present(lambda facts: count_running(facts) == 5)
            update = "service update -d --reserve-cpu 1.5 --update-delay 1h web"
            operator.run(update, "input-service", name="web", reservation=Resources(1.5))
            check_present(lambda facts: count_running(facts, 1.5) == 1)
            operator.run("strategy set binpack")
            check_present(lambda facts: facts.strategy == "binpack")
            operator.run(
                "node update --availability drain w1", "input-node", name="w1", changes={"availability": "drained"}
            )
            check_present(lambda facts: (count_running(facts), count_unplaceable(facts)) == (4, 2))
            operator.stop("w2")
            check_present(lambda facts: (count_running(facts), count_unplaceable(facts)) == (3, 3))
        managers = [node for node in operator.ask("node", "ls") if node.get("manager_status")]
        for node in managers:
            if not node["manager_status"].get("leader"):
                operator.stop(node["description"]["hostname"])
        check_present(lambda facts: not facts.has_leader)

        timeline = operator.read_timeline()
        check_history(page, operator, timeline, first)
        cluster.ok("replay", str(tmp_path / "day.rec"), "--html", str(tmp_path / "day.html"))
        page.goto((tmp_path / "day.html").as_uri())
        check_history(page, operator, timeline, first)


def check_history(page: Any, operator: Operator, timeline: list[TrueFacts], first: int) -> None:
    """Compare the positions from the second of `first` on. Before that, the cluster was starting."""
    rng = random.Random(0)
    shares = [(part + rng.random()) / POSITIONS for part in range(POSITIONS)]
    labeled = [part / LABELED for part in range(LABELED)]
    arms = [arm for [arm] in read_arms(page, shares) + read_arms(page, labeled, ["w2"])]
    arms = [arm for arm in arms if arm.clock == "now" or _parse_clock(arm.clock, first) > first - SECOND]
    faults = [fault for arm in arms for fault in operator.find_faults(arm, timeline)]
    assert not faults, "\n".join(faults)
    assert {arm.strategy for arm in arms} == {"spread", "binpack"}


@contextmanager
def recording(cluster: LiveCluster, path: Path) -> Iterator[None]:
    with subprocess.Popen([*SWARMLAB, "record", "-q", "-f", path, "--socket", cluster.socket]) as recorder:
        try:
            wait_until(lambda: path.exists() and path.stat().st_size > 500, "nothing is recorded")
            yield
        finally:
            recorder.send_signal(signal.SIGINT)


def count_running(facts: TrueFacts, cpus: float | None = None) -> int:
    """Return the number of slots whose only task runs; with `cpus`, of those that reserve so many."""
    settled: list[tuple[Place, Resources]] = [
        one for slot in facts.slots if len(slot.places) == 1 for one in slot.places.items()
    ]
    return sum(place.state == "running" and cpus in (None, reservation.cpus) for place, reservation in settled)


def count_unplaceable(facts: TrueFacts) -> int:
    return sum(any(" on " in reason for reason in slot.reasons) for slot in facts.slots)


def _parse_time(text: str) -> int:
    """Return the nanoseconds of a time like 2026-01-31T12:00:00.123456789Z."""
    seconds, _, fraction = text.removesuffix("Z").partition(".")
    return int(datetime.fromisoformat(f"{seconds}Z").timestamp()) * SECOND + int(fraction.ljust(9, "0"))


def _parse_clock(clock: str, near: int) -> int:
    """Return the instant with this local time of day that is nearest to another."""
    today = datetime.fromisoformat(f"{datetime.fromtimestamp(near / SECOND).date()}T{clock}")
    at = int(today.timestamp()) * SECOND
    return min((at - DAY, at, at + DAY), key=lambda instant: abs(instant - near))
