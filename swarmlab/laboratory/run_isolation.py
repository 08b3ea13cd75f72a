"""Keeps the runs of `compare` independent of each other, although they share the caller's process."""

import os
import random
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

import numpy as np

from swarmlab import api
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.memoized_values import MemoizedValues
from swarmlab.laboratory.object_digests import (
    TableHasher,
    cache_table_hashes,
    find_variables,
    hash_state,
    list_reached_objects,
)
from swarmlab.plugin_host.discovery.frozen_code import list_imported_modules
from swarmlab.plugin_host.processes.shared_libraries import seed_generators


@contextmanager
def keep_caches_empty(arguments: Sequence[object]) -> Iterator[None]:
    """Remove what the block adds to empty caches. `RunIsolation` would take that for a value of the program."""
    memoized = MemoizedValues(list_reached_objects(arguments, lambda _: b"not read"))
    try:
        yield
    finally:
        memoized.forget()


class RunIsolation:
    """Seeds the global random generators and empties caches for each run, and refuses code that leaves other state.

    Args:
        arguments: The strategies, plugins and queues, as the caller has passed them.
        sources: The user's code that the runs load from files. Its helper modules are imported only once.
    """

    def __init__(self, arguments: Sequence[object], sources: Mapping[str, bytes]) -> None:
        files = {name: os.path.abspath(file) for name, file in list_imported_modules().items()}  # noqa: PTH100
        self._code = [*arguments, *(sys.modules[name] for name, file in files.items() if file in sources)]
        hash_table = cache_table_hashes()
        objects = list_reached_objects(self._code, hash_table)
        self._memoized = MemoizedValues(objects)
        self._variable_hashes = _hash_variables(objects, hash_table)
        self._hash = hash_state(self._code, hash_table)

    @contextmanager
    def isolate(self, run: Run) -> Iterator[None]:
        """Let the block execute the run. Raises InvalidSpec if it has changed a variable that later runs share."""
        python_state, numpy_state = random.getstate(), np.random.get_state(legacy=False)
        self._memoized.forget()  # Creating the job may have filled a cache.
        seed_generators(str(run.decision_seed))
        try:
            yield
        finally:
            self._memoized.forget()
            random.setstate(python_state)
            np.random.set_state(numpy_state)
        if hash_state(self._code) != self._hash:
            raise api.InvalidSpec(
                f"a run has changed {self._name_change()}, which later runs would inherit, wanted: a class that "
                "creates its state in __init__, cluster.rng for random numbers, or a functools.cache that is empty "
                "when compare begins; call its cache_clear()"
            )

    def _name_change(self) -> str:
        hash_table = cache_table_hashes()
        hashes = _hash_variables(list_reached_objects(self._code, hash_table), hash_table)
        changed = {name for name, _ in self._variable_hashes.items() ^ hashes.items()}
        return ", ".join(sorted(changed)) or "an object that was passed"


def _hash_variables(objects: Sequence[object], hash_table: TableHasher) -> dict[str, str]:
    return {name: hash_state(value, hash_table) for name, value in find_variables(objects).items()}
