"""How rolling updates of two replicas end on a real Docker Engine, and the steps of each such case.

`update_table.txt` has the results. `interop/stock_updates.py` records them, and `sim/test_update_table.py` runs the
same steps in the simulator.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple, Protocol

TABLE = Path(__file__).with_suffix(".txt")
SECOND = 10**9
#: In seconds. They are far apart, so that a busy machine keeps the order of the events.
EARLY_EXIT, SECOND_UPDATE, RESTART_DELAY, MONITOR, LATE_EXIT = 2, 8, 30, 14, 27
#: {behavior of a version: its command}
COMMANDS = {
    "works": ["sleep", "1000"],
    "unhealthy": ["sleep", "1000"],
    "exits-0": ["sleep", str(EARLY_EXIT)],
    "exits-1": ["sh", "-c", f"sleep {EARLY_EXIT}; exit 1"],
    "fails-late": ["sh", "-c", f"sleep {LATE_EXIT}; exit 1"],
    "cannot-start": ["/missing"],
}
_STARTED = ("running", "complete", "failed", "rejected")


class UpdateCase(NamedTuple):
    #: The behaviors of three versions. The third one, unless it is "-", is deployed during the update to the second.
    v1: str
    v2: str
    v3: str
    mode: str
    restart: str
    order: str
    action: str
    parallelism: str
    ratio: str

    def to_spec(self, name: str, version: str) -> dict:
        """Return a service spec for Docker's API."""
        behavior = getattr(self, version)
        container = {"Image": "busybox:latest", "Command": COMMANDS[behavior], "StopSignal": "SIGKILL"}
        container["Labels"] = {"version": version}
        if behavior == "unhealthy":
            container["Healthcheck"] = {"Test": ["CMD", "false"], "Interval": EARLY_EXIT * SECOND, "Retries": 1}
        restart = {"Condition": self.restart, "Delay": RESTART_DELAY * SECOND}
        rollout = {"Parallelism": int(self.parallelism), "Order": self.order}
        rollout |= {"Delay": MONITOR * SECOND, "Monitor": MONITOR * SECOND}
        return {
            "Name": name,
            "TaskTemplate": {"ContainerSpec": container, "RestartPolicy": restart},
            "Mode": {"Global": {}} if self.mode == "global" else {"Replicated": {"Replicas": 2}},
            "UpdateConfig": {**rollout, "FailureAction": self.action, "MaxFailureRatio": float(self.ratio)},
            "RollbackConfig": {**rollout, "FailureAction": "pause"},
        }


class UpdateOutcome(NamedTuple):
    state: str
    #: The version of each running task that works.
    serving: tuple[str, ...]

    @classmethod
    def parse(cls, text: str) -> UpdateOutcome:
        state, *serving = text.split()
        return cls(state, tuple(serving))

    def __str__(self) -> str:
        return " ".join((self.state, *self.serving))


class UpdateRow(NamedTuple):
    case: UpdateCase
    docker: UpdateOutcome
    #: Only for a deliberate difference. The reason is the case in the manual's table of differences.
    swarmlab: UpdateOutcome | None = None
    reason: str = ""


def read_rows() -> Iterator[UpdateRow]:
    for line in TABLE.read_text().splitlines():
        if line and not line.startswith("#"):
            case, docker, *difference = line.split(" | ")
            row = UpdateRow(UpdateCase(*case.split()), UpdateOutcome.parse(docker))
            if difference:
                row = row._replace(swarmlab=UpdateOutcome.parse(difference[0]), reason=difference[1])
            yield row


class ServiceDriver(Protocol):
    """One service on a cluster of two workers."""

    def deploy(self, version: str) -> None: ...

    def read_state(self) -> str:
        """Return the state of the update; "updating" if it has none yet."""

    def list_tasks(self) -> list[tuple[str, str]]:
        """Return the version and the state of each task."""

    def sleep(self, seconds: float) -> None: ...


def run_case(case: UpdateCase, service: ServiceDriver) -> UpdateOutcome:
    """Deploy the versions, and return the outcome once the pending restarts are over."""

    def count(version: str, states: tuple[str, ...]) -> int:
        counts = Counter(service.list_tasks())
        return sum(counts[version, state] for state in states)

    def wait(is_done: Callable[[], object]) -> bool:
        for _ in range(90):
            if is_done():
                return True
            service.sleep(1)
        return False

    service.deploy("v1")
    assert wait(lambda: count("v1", ("running",) if case.v1 == "works" else ("complete", "failed")) >= 2)
    service.sleep(1)
    service.deploy("v2")
    if case.v3 != "-":
        assert wait(lambda: count("v2", _STARTED))
        service.sleep(SECOND_UPDATE)
        service.deploy("v3")
    wait(lambda: service.read_state() not in ("updating", "rollback_started"))  # Docker may never end it.
    service.sleep(RESTART_DELAY + SECOND_UPDATE)
    running = sorted(version for version, state in service.list_tasks() if state == "running")
    return UpdateOutcome(service.read_state(), tuple(each for each in running if getattr(case, each) == "works"))
