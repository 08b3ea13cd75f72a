"""The kinds of step that a row consists of."""

import shlex
from dataclasses import dataclass


@dataclass(frozen=True)
class Command:
    """A command of swarmlab, without the program's name."""

    line: str
    exit_codes: tuple[int, ...] = (0,)

    @property
    def words(self) -> list[str]:
        return shlex.split(self.line)

    def __str__(self) -> str:
        return f"swarmlab {self.line}"


@dataclass(frozen=True)
class Script:
    """A file of `user_code`, for the Python that has the program installed."""

    file: str
    scale: int

    def __str__(self) -> str:
        return f"python {self.file} {self.scale}"


@dataclass(frozen=True)
class StartCluster:
    """Starts a local cluster with simulated tasks, and waits until its workers are ready."""

    workers: int

    @property
    def words(self) -> list[str]:
        return shlex.split(f"--strategy rebalance --workers {self.workers} --executor sim --plain --seed 1")

    def __str__(self) -> str:
        return f"swarmlab {shlex.join(self.words)}"


@dataclass(frozen=True)
class StopCluster:
    """Stops that cluster."""


@dataclass(frozen=True)
class Idle:
    """Sends no command to the cluster. `is_scraped`: its metrics are requested once a second."""

    seconds: int
    is_scraped: bool = False

    def __str__(self) -> str:
        return f"{'scrape' if self.is_scraped else 'wait'} for {self.seconds} s"


Step = Command | Script | StartCluster | StopCluster | Idle
