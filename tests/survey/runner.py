"""Runs the steps of a row in a directory of its own, and adds up their cost."""

import os
import re
import subprocess
import time
import urllib.request
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from support.free_ports import free_port

from survey.inputs import write_inputs
from survey.processes import TreeUsage, kill_all, read_usage
from survey.rows import Row
from survey.steps import Command, Idle, Script, StartCluster, Step, StopCluster

SAMPLE_SECONDS = 0.1
#: A command that hangs uses no CPU, so it is also stopped after this multiple of the limit in elapsed time.
ELAPSED_FACTOR = 20
SOCKET = "cluster.sock"
_DECISIONS = re.compile(r"^log: +([0-9a-f]+)$", re.MULTILINE)


class CommandFailed(Exception):
    """A command has failed, so its row has no valid figures."""


class RowCost(NamedTuple):
    """The cost of some steps, including that of the cluster."""

    seconds: float = 0.0
    memory_bytes: int = 0
    #: Whether the limit has stopped a command. The figures are then lower bounds.
    is_cut_off: bool = False
    #: The digest of the decision log, if a command prints it.
    decisions: str = ""

    def followed_by(self, later: RowCost) -> RowCost:
        return RowCost(
            seconds=self.seconds + later.seconds,
            memory_bytes=max(self.memory_bytes, later.memory_bytes),
            is_cut_off=self.is_cut_off or later.is_cut_off,
            decisions=self.decisions + later.decisions,
        )


def measure_row(program: Path, row: Row, scale: int, directory: Path, limit: float) -> RowCost:
    """Return the cost of the row's steps. `limit`: CPU seconds for each command. Raises CommandFailed."""
    directory.mkdir(parents=True)
    write_inputs(directory, scale)
    with closing(StepRunner(program, directory, limit)) as runner:
        if runner.measure(row.setup).is_cut_off:
            raise CommandFailed(f"its setup takes over {limit:g} s; raise --limit")
        return runner.measure(row.steps)


class StepRunner:
    """Runs steps with one program. They see no settings, caches or clusters outside of the directory."""

    def __init__(self, program: Path, directory: Path, limit: float) -> None:
        self._program, self._directory, self._limit = program, directory, limit
        self._cluster: subprocess.Popen[bytes] | None = None
        self._metrics_address = ""
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("SWARMLAB_", "XDG_"))}
        inherited.pop("PYTHONPATH", None)
        self._environment = inherited | {
            "HOME": str(directory),
            "SWARMLAB_SOCKET": str(directory / SOCKET),
            "SWARMLAB_PULL": "never",
            "DOCKER_HOST": f"unix://{directory}/no-engine.sock",
            "KUBECONFIG": str(directory / "no-kubeconfig"),
        }

    def measure(self, steps: Sequence[Step]) -> RowCost:
        """Run the steps. If a cluster runs after them, its usage during them counts, too."""
        before, cost = self._read_cluster_usage(), RowCost()
        for step in steps:
            cost = cost.followed_by(self._run(step))
        after = self._read_cluster_usage()
        return cost._replace(
            seconds=cost.seconds + after.seconds - before.seconds,
            memory_bytes=cost.memory_bytes + after.memory_bytes,
        )

    def close(self) -> None:
        """Stop the cluster, if one runs. Its tasks are simulated, so a kill leaves nothing behind."""
        if self._cluster is not None and self._cluster.poll() is None:
            kill_all(self._cluster.pid)
            self._cluster.wait()
        self._cluster = None

    def _run(self, step: Step) -> RowCost:
        match step:
            case Command():
                return self._run_process([str(self._program), *step.words], step.exit_codes)
            case Script():
                return self._run_process([str(self._program.with_name("python")), step.file, str(step.scale)])
            case StartCluster():
                self._start_cluster(step)
            case StopCluster():
                self.close()
            case Idle():
                self._idle(step)
        return RowCost()

    def _spawn(self, words: Sequence[str], log: Path) -> subprocess.Popen[bytes]:
        with log.open("wb") as output:
            return subprocess.Popen(
                words,
                cwd=self._directory,
                env=self._environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
            )

    def _run_process(self, words: Sequence[str], exit_codes: Sequence[int] = (0,)) -> RowCost:
        log = self._directory / "command.log"
        process = self._spawn(words, log)
        cost = self._watch(process)
        if cost.is_cut_off:
            return cost
        output = log.read_text(errors="replace")
        if process.returncode not in exit_codes:
            raise CommandFailed(f"{words[0]} exits with {process.returncode}: {output[-400:].strip()}")
        return cost._replace(decisions="".join(_DECISIONS.findall(output)))

    def _watch(self, process: subprocess.Popen[bytes]) -> RowCost:
        """Return the cost of a process once it has ended, or has been killed at the limit."""
        deadline = time.monotonic() + ELAPSED_FACTOR * self._limit
        peak, has_ended = TreeUsage(), False
        try:
            # The kernel's totals lack the descendants that nobody waits for. So these are sampled.
            while not has_ended and peak.seconds <= self._limit and time.monotonic() < deadline:
                peak = TreeUsage(*map(max, peak, read_usage(process.pid)))
                time.sleep(SAMPLE_SECONDS)
                has_ended = os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None
        finally:
            kill_all(process.pid)
            _, status, totals = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
        return RowCost(
            seconds=max(peak.seconds, totals.ru_utime + totals.ru_stime),
            memory_bytes=max(peak.memory_bytes, 1024 * totals.ru_maxrss),
            is_cut_off=not has_ended,
        )

    def _start_cluster(self, step: StartCluster) -> None:
        self._metrics_address = f"127.0.0.1:{free_port()}"
        words = [*step.words, "--socket", str(self._directory / SOCKET), "--metrics", self._metrics_address]
        self._cluster = self._spawn([str(self._program), *words], self._directory / "cluster.log")
        deadline = time.monotonic() + ELAPSED_FACTOR * self._limit
        while self._count_ready_nodes() < step.workers:
            if self._read_cluster_usage().seconds > self._limit or time.monotonic() > deadline:
                raise CommandFailed(f"the {step.workers} workers are not ready within the limit; raise --limit")
            time.sleep(1)

    def _count_ready_nodes(self) -> int:
        if not (self._directory / SOCKET).exists():
            return 0
        log = self._directory / "nodes.log"
        self._watch(self._spawn([str(self._program), "node", "ls"], log))  # It fails until the manager leads.
        return log.read_text().count("Ready")

    def _read_cluster_usage(self) -> TreeUsage:
        if self._cluster is None:
            return TreeUsage()
        if self._cluster.poll() is not None:
            output = (self._directory / "cluster.log").read_text(errors="replace")
            raise CommandFailed(f"the cluster exits with {self._cluster.returncode}: {output[-400:].strip()}")
        return read_usage(self._cluster.pid)

    def _idle(self, step: Idle) -> None:
        without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        for _ in range(step.seconds):
            if step.is_scraped:
                with without_proxy.open(f"http://{self._metrics_address}/metrics", timeout=self._limit) as response:
                    response.read()
            time.sleep(1)
