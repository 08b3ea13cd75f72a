"""Stores all runs of a comparison in a directory with these files.

ARM/seed-N/   the result of a run, as `results.save` writes it, and placements.csv; in a sweep, below workload-N/
runs.csv      a row for each successful run: workload, arm, seed, folder, title
jobs.csv      the rows of all runs' jobs, each after its workload, arm and seed
*_periods.csv the rows of all runs' task_periods.csv and node_periods.csv
.runs/        the same runs, from which --resume continues
"""

import csv
import io
import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain, product
from pathlib import Path
from typing import NamedTuple

from swarmlab import api
from swarmlab.framework.output_files import open_output
from swarmlab.framework.output_lock import make_output_directory
from swarmlab.laboratory.experiment.execution.results import (
    MANIFEST,
    RUN_COLUMNS,
    RUN_FILES,
    ResultTable,
    TableColumns,
    load,
    read_head,
    read_rows,
    require_own_tables,
    save,
    write_rows,
)
from swarmlab.laboratory.experiment.meters.reason_recorder import RecordedPlacement, read_placements
from swarmlab.laboratory.experiment.period_tables import KEYS, LAYOUTS, PRIVATE, merge_tables
from swarmlab.laboratory.experiment.runs import RunReasons, RunResult
from swarmlab.plugin import JobResult
from swarmlab.plugin_host.discovery.python_arguments import PathArgument, to_path

RUNS, JOBS = "runs.csv", "jobs.csv"
_PLACEMENTS = "placements.csv"
#: As `RUN_COLUMNS`.
TRIAL_COLUMNS = {
    RUNS: TableColumns((*KEYS, "folder"), ("title",)),
    JOBS: TableColumns((*KEYS, *RUN_COLUMNS[JOBS].required), RUN_COLUMNS[JOBS].optional),
}
TRIAL_COLUMNS |= {file: RUN_COLUMNS[file] for file in LAYOUTS}
#: Most characters of an arm's name in that of its folder.
_NAME = 60


class ArmRun(NamedTuple):
    """A run of a comparison."""

    workload: str
    arm: str
    seed: int
    result: RunResult


class TrialFolder:
    """Writes the runs one by one, so that the rows of all seeds need not fit in memory, and a kill leaves them."""

    def __init__(self, directory: Path, workloads: Sequence[str], arms: Mapping[str, str]) -> None:
        """`arms` is {name of an arm: its title}."""
        self._directory, self._workloads, self._arms = directory, workloads, list(arms)
        self._titles = arms
        self._names = [re.sub(r"[^\w=@+-]+", "_", arm)[:_NAME] for arm in arms]
        if len({name.casefold() for name in self._names}) < len(arms):
            self._names = [f"{place}-{name}" for place, name in enumerate(self._names)]
        #: {(place of the workload, place of the arm, seed): folder of the run}
        self._folders: dict[tuple[int, int, int], Path] = {}
        #: Titles of the arms whose version records no period tables, as an ordered set.
        self.arms_without_tables: dict[str, None] = {}

    def list_outputs(self) -> list[Path]:
        """Return its tables, and the files of earlier runs that it may replace."""
        files = [self._directory / name for name in TRIAL_COLUMNS]
        for workload, place in product(range(len(self._workloads)), range(len(self._arms))):
            earlier = (self._directory / self._to_folder(workload, place)).glob("seed-*/*")
            files += sorted(file for file in earlier if file.name in (*RUN_FILES, _PLACEMENTS))
        return files

    def _to_folder(self, workload: int, place: int) -> Path:
        return Path(f"workload-{workload + 1}" if len(self._workloads) > 1 else "", self._names[place])

    def add(self, workload: int, arm: str, result: RunResult) -> None:
        """Write a run on the workload at this place. Raises StateError."""
        place, seed = self._arms.index(arm), result.run.seed
        folder = self._to_folder(workload, place) / f"seed-{seed}"
        earlier = self._folders.pop((workload, place, seed), None)
        if earlier or not self._folders:
            self._write_runs()  # The table must not list a run while its files are being replaced.
        key = self._workloads[workload], arm, seed
        save(result, self._directory / folder, more_tables={_PLACEMENTS: _to_placements(result.reasons)}, key=key)
        if not result.packed_tables:
            self.arms_without_tables[self._titles[arm]] = None
        self._folders[workload, place, seed] = folder
        self._write_runs()

    def begin(self) -> None:
        """Let `load_runs` open the directory before its first run. Raises StateError."""
        for path in (self._directory / file for file in LAYOUTS):
            if path.exists() and (self._directory / MANIFEST).exists():
                raise api.StateError(f"{path} is a result of `sim run` and would be lost, wanted: another directory")
        for folder in sorted({file.parent for file in self.list_outputs()} - {self._directory}):
            require_own_tables(folder, RUN_COLUMNS)
        if not (self._directory / RUNS).exists():
            self._write_runs()

    def _list_keys(self) -> dict[Path, tuple[str, str, int]]:
        runs = sorted(self._folders.items())
        return {folder: (self._workloads[workload], self._arms[arm], seed) for (workload, arm, seed), folder in runs}

    def _write_runs(self) -> None:
        make_output_directory(self._directory)
        rows = [
            (workload, arm, seed, str(folder), self._titles[arm])
            for folder, (workload, arm, seed) in self._list_keys().items()
        ]
        try:
            for file in (JOBS, *LAYOUTS):
                (self._directory / file).unlink(missing_ok=True)
            write_rows(self._directory / RUNS, (*TRIAL_COLUMNS[RUNS].required, *TRIAL_COLUMNS[RUNS].optional), rows)
        except OSError as error:
            raise api.StateError(f"{self._directory}: cannot write the results: {error.strerror}") from error

    def finish(self) -> None:
        """Write the tables of all runs. Without any run, those of an earlier test stay. Raises StateError."""
        if not self._folders:
            self.begin()
            return
        self._write_runs()
        directory, keys = self._directory, self._list_keys()
        try:
            if with_jobs := [folder for folder in keys if (directory / folder / JOBS).exists()]:
                rows = (
                    (*keys[folder], *row) for folder in with_jobs for row in read_rows(directory / folder / JOBS)[1:]
                )
                write_rows(directory / JOBS, (*KEYS, *JobResult._fields), rows)
            for name, layout in LAYOUTS.items():
                if sources := [path for folder in keys if (path := directory / folder / name).exists()]:
                    with open_output(directory / name, PRIVATE) as file:
                        text = io.TextIOWrapper(file, "utf-8", newline="")
                        merge_tables(layout, sources, text)
                        text.detach()
        except OSError as error:
            raise api.StateError(f"{directory}: cannot write the results: {error.strerror}") from error


def refuse_trial_directory(directory: Path) -> None:
    """Raise StateError if a directory has an A/B test, whose tables a single run would replace."""
    path = directory / RUNS
    if path.is_file() and set(TRIAL_COLUMNS[RUNS].required) <= set(read_head(path) or ()):
        raise api.StateError(f"{directory} has the results of `ab`, which would be lost, wanted: another directory")


def _to_placements(reasons: RunReasons | None) -> ResultTable:
    """Return a row for each task that got a node. Early versions record none."""
    reasons = reasons or RunReasons()
    initial = (RecordedPlacement(0.0, service, node) for service, node in reasons.initial)
    return ("seconds", "service", "node", "moved_from", "task"), chain(initial, read_placements(reasons))


def load_runs(directory: PathArgument) -> Iterator[ArmRun]:
    """Yield the runs that `swarmlab ab --output DIR` has written, one at a time, by workload, arm and seed.

    After an interruption, these are the runs before the first unfinished one.

    Raises:
        NotFound: The directory has no comparison.
        InvalidSpec: A file is damaged, or has a later format.
    """
    table = to_path(directory, "directory") / RUNS
    if not table.is_file():
        raise api.NotFound(f"{directory}: no comparison found, wanted: a directory with {RUNS}")
    try:
        rows = [(workload, arm, int(seed), folder) for workload, arm, seed, folder, *_ in read_rows(table)[1:]]
    except (OSError, ValueError, csv.Error) as error:
        raise api.InvalidSpec(f"{table}: cannot read the runs: {error}") from error
    for workload, arm, seed, folder in rows:
        yield ArmRun(workload, arm, seed, load(Path(directory, folder)))
