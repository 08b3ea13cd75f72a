"""The key under which a finished run is stored: a hash of all that decides its result."""

import hashlib
import os
import platform
import sys
import time
from contextlib import suppress
from functools import cache
from importlib import import_module
from pathlib import Path

import swarmlab
from swarmlab.laboratory.experiment.execution.backends import RunJob
from swarmlab.laboratory.experiment.execution.candidate_process import are_shipped
from swarmlab.laboratory.experiment.execution.results import list_versions
from swarmlab.laboratory.experiment.run_host import list_specs
from swarmlab.plugin_host.discovery.loading import SHIPPED

#: Built-in plugins that write a file or read live samples.
_WITH_EFFECTS = frozenset({"decisions", "usage_file", "usage_prometheus"})


def to_key(job: RunJob, executor: str) -> str:
    """Return the key; empty if the inputs are not fixed. `executor` names what runs the job, such as "ray"."""
    if job.inputs is None or not job.inputs.content:
        return ""
    parts = (
        job.run,
        [*job.inputs.files.values(), job.inputs.content, job.inputs.remarks],
        [hashlib.sha256(source).digest() for _, source in sorted(job.sources.items())],
        job.objects,
        executor,
        _hash_installation(),
    )
    return hashlib.sha256(repr(parts).encode()).hexdigest()


class CacheRule:
    """Decides which jobs of one experiment may use the cache."""

    def __init__(self) -> None:
        self._are_shipped = cache(are_shipped)

    def is_self_contained(self, job: RunJob) -> bool:
        """Return whether a job runs only built-in code, which reads nothing that its key lacks, and writes nothing."""
        return not job.python and not has_effects(job) and self._are_shipped(_list_all_specs(job))


def has_effects(job: RunJob) -> bool:
    """Return whether a built-in plugin of a job writes a file or reads live samples."""
    return not _WITH_EFFECTS.isdisjoint(_list_all_specs(job))


def _list_all_specs(job: RunJob) -> tuple[str, ...]:
    return (*list_specs(job.run), *job.run.measures, *job.run.baseline_measures)


def stamp_installation() -> str:
    """Return a hash that changes for good when a file of swarmlab is written, even if the edit is undone."""
    digest = hashlib.sha256(os.fsencode(platform.node()))  # The containers of an image have equal files.
    for file in _list_source_files():
        with suppress(FileNotFoundError):
            digest.update(repr((file, os.stat(file).st_ctime_ns)).encode())  # noqa: PTH116
    return digest.hexdigest()[:16]


def is_installation_unchanged() -> bool:
    """Return whether swarmlab's files are still those that this process has imported, so that keys are true."""
    return not any(map(has_changed_since_import, _list_source_files()))


def has_changed_since_import(file: str) -> bool:
    """Return whether a file was written since swarmlab was imported. A time in the future is from another clock."""
    try:
        return swarmlab._IMPORTED_NS <= os.stat(file).st_ctime_ns <= time.time_ns()  # noqa: PTH116
    except FileNotFoundError:
        return True


@cache
def _hash_installation() -> bytes:
    digest = hashlib.sha256(repr((sys.version, platform.machine(), dict(list_versions()))).encode())
    for file in _list_source_files():
        digest.update(hashlib.sha256(Path(file).read_bytes()).digest())
    return digest.digest()


@cache
def _list_source_files() -> list[str]:
    files = []
    for package in ("swarmlab", *SHIPPED):
        for root in import_module(package).__path__:
            for folder, folders, names in os.walk(root):  # `pathlib` takes three times as long.
                folders[:] = sorted(set(folders) - {"__pycache__"})
                files += [f"{folder}/{name}" for name in sorted(names) if name.endswith(".py")]
    return files
