"""Finds the files that a run reads, and stops an experiment in which one of them changes."""

import hashlib
import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import numpy as np
from msgspec.structs import asdict

from swarmlab import api
from swarmlab.formats.notation.file_reads import watch_reads
from swarmlab.laboratory.experiment.named_strategies import list_scenario_strategies, list_trace_strategies
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.traces.generation.generators import GENERATORS
from swarmlab.laboratory.traces.sources import SWARM, is_scenario, open_cluster, open_trace, path_of, split_workload
from swarmlab.laboratory.traces.trace import Trace

#: The options of built-in plugins and queues that name an input file.
_FILE_OPTIONS = ("images.table", "slurm.associations", "slurm.qos", "slurm.sshare", "usage_file.path")


class InputSources(NamedTuple):
    """What a run reads. The workload has no transforms, which read nothing."""

    workload: str
    cluster: str
    files: tuple[str, ...]

    @classmethod
    def of(cls, run: Run) -> InputSources:
        """Return those of a run."""
        files = [run.parameters[option] for option in _FILE_OPTIONS if option in run.parameters]
        return cls(" + ".join(_list_sources(run.workload)), run.cluster, tuple(files))


class FixedInputs(NamedTuple):
    """The inputs of a run at one time."""

    sources: InputSources
    #: {absolute path: SHA-256}
    files: Mapping[str, str]
    #: Hashes of the tasks and machines, which variables can change too, and of the notes about them. Empty for a
    #: running cluster and for invalid inputs.
    content: str = ""
    remarks: str = ""
    #: As in `Run`.
    named_strategies: tuple[str, ...] = ()


class _FileHashes(dict[str, str]):
    """{absolute path: SHA-256 when it was first added}. That of a file which cannot be read is empty."""

    def __init__(self, paths: Iterable[str] = ()) -> None:
        for path in paths:
            self.add(path)

    def add(self, file: str | Path) -> None:
        path = os.path.abspath(os.path.expanduser(file))  # noqa: PTH100, PTH111
        if path in self:
            return
        self[path] = ""
        if os.access(path, os.R_OK) and Path(path).is_file():  # A pipe can be read only once.
            with Path(path).open("rb") as opened:
                self[path] = hashlib.file_digest(opened, "sha256").hexdigest()


def read_inputs(sources: InputSources) -> FixedInputs:
    """Read the inputs as a run would."""
    files = _FileHashes(sources.files)
    pieces = [*_list_sources(sources.workload), *_list_sources(sources.cluster)]
    if any(piece.partition(":")[0] == SWARM for piece in pieces):
        return FixedInputs(sources, dict(files))
    content, remarks = list[object](), list[object]()
    named: tuple[str, ...] = ()
    try:
        with watch_reads(files.add):
            if sources.cluster:
                cluster = open_cluster(sources.cluster)
                content += cluster.machines, cluster.events
                remarks.append(cluster.notes)
            if is_scenario(sources.workload):
                files.add(sources.workload)
                named = list_scenario_strategies(sources.workload)
            elif not all(map(_is_generator, _list_sources(sources.workload))):
                trace = open_trace(sources.workload)
                content += _list_content(trace)
                remarks.append(trace.about)
                named = list_trace_strategies(trace)
    except api.SwarmlabError:
        return FixedInputs(sources, dict(files))  # Its first run reports that, with the exit code of a failed run.
    return FixedInputs(sources, dict(files), _to_digest(content), _to_digest(remarks), named)


@contextmanager
def require_inputs(wanted: FixedInputs) -> Iterator[None]:
    """Raise InvalidSpec if the block has read other inputs, also in place of the error of a half-written file."""
    read = _FileHashes(wanted.files)
    try:
        with watch_reads(read.add):
            yield
    except api.SwarmlabError:
        _compare(wanted, read)
        raise
    _compare(wanted, read)


def _compare(wanted: FixedInputs, read: Mapping[str, str]) -> None:
    present = _FileHashes(wanted.files)
    changed = [path for path, digest in wanted.files.items() if not digest == read[path] == present[path]]
    # A new file in a directory may be a report, which the reader ignores.
    added = [path for path in read if path not in wanted.files]
    if added and wanted.content and read_inputs(wanted.sources).content != wanted.content:
        changed += added
    if changed:
        raise api.InvalidSpec(
            f"{os.path.relpath(changed[0])} has changed during the experiment, wanted: the same input for all runs; "
            "start it again"
        )


def _list_content(trace: Trace) -> Iterator[object]:
    """Yield all fields but the remarks. The text of an array would omit its middle."""
    values = [value for name, value in asdict(trace).items() if name not in ("about", "usage")]
    if usage := trace.usage:
        values += usage.at, usage.curve, usage.amounts, usage.end
    for value in values:
        yield hashlib.sha256(value.tobytes()).digest() if isinstance(value, np.ndarray) else value


def _list_sources(text: str) -> list[str]:
    return [piece for joint, piece in split_workload(text) if joint == "+"]


def _is_generator(source: str) -> bool:
    return source.partition(":")[0] in GENERATORS and not path_of(source)


def _to_digest(values: object) -> str:
    return hashlib.sha256(repr(values).encode()).hexdigest()
