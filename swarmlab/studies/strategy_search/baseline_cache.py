"""Stores the baseline's runs in the user's cache directory, so that each is simulated only once."""

import hashlib
import importlib.util
import os
from collections.abc import Iterable
from functools import cache
from pathlib import Path
from tempfile import NamedTemporaryFile

import msgspec

from swarmlab import api
from swarmlab.edges.directories import create_directory, find_cache
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.studies.strategy_search.judged_run import JudgedRun

#: Packages whose code decides the result of a run.
PACKAGES = ("swarmlab", "swarmlab_strategies", "swarmlab_plugins")


def private_folder(name: str = "") -> Path:
    """Return the referee's folder, or a folder in it, in the user's cache directory. Only the user can open it.

    Raises:
        StateError: It cannot be created.
    """
    folder = find_cache() / "referee" / name
    try:
        create_directory(folder)
        if folder.stat().st_mode & 0o077:
            folder.chmod(0o700)
    except OSError as error:
        raise api.StateError(f"{folder}: {error.strerror}, wanted: a directory that only you can open") from error
    return folder


class BaselineCache:
    """Results of baseline runs, in a file for each. The file's name is the hash of the code and of all settings.

    Args:
        contents: What the runs read beside their settings, such as a trace or the baseline's own file.
    """

    def __init__(self, contents: Iterable[bytes] = ()) -> None:
        self._folder = private_folder("baselines")
        self._hash = hashlib.sha256(_code_hash())
        for content in contents:
            self._hash.update(hashlib.sha256(content).digest())

    def load(self, run: Run) -> JudgedRun | None:
        """Return the stored result; None if there is none, or if its file is damaged."""
        try:
            checksum, _, text = self._path(run).read_bytes().partition(b"\n")
        except FileNotFoundError:
            return None
        if hashlib.sha256(text).hexdigest().encode() != checksum:
            return None
        return msgspec.json.decode(text, type=JudgedRun)

    def store(self, run: Run, judged: JudgedRun) -> None:
        """Store a result. Other evaluations never see an incomplete file."""
        text = msgspec.json.encode(judged)
        with NamedTemporaryFile(dir=self._folder, delete=False) as file:  # Its mode is 0600.
            file.write(hashlib.sha256(text).hexdigest().encode() + b"\n" + text)
        Path(file.name).replace(self._path(run))

    def _path(self, run: Run) -> Path:
        name = self._hash.copy()
        name.update(msgspec.json.encode(run, order="sorted"))
        return self._folder / name.hexdigest()


@cache
def _code_hash() -> bytes:
    """Return a hash that changes with the source of `PACKAGES`: of sizes and times, as for Python's compiled files."""
    found = hashlib.sha256()
    for package in PACKAGES:
        spec = importlib.util.find_spec(package)
        for root in (spec and spec.submodule_search_locations) or ():
            for folder, folders, names in os.walk(root):  # `pathlib` takes three times as long.
                folders[:] = sorted(name for name in folders if name != "__pycache__")
                for name in sorted(name for name in names if name.endswith(".py")):
                    status = os.stat(f"{folder}/{name}")  # noqa: PTH116
                    found.update(f"{folder}/{name} {status.st_size} {status.st_ctime_ns}\n".encode())
    return found.digest()
