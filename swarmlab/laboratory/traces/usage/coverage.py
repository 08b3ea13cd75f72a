"""Reports the services whose usage is missing, which would otherwise look idle."""

from collections import Counter
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from itertools import compress

import numpy as np
from numpy.typing import NDArray

from swarmlab.laboratory.traces.trace import MAX_LOST, STACK_SERVICES, SkippedRows, Trace, join_names
from swarmlab.laboratory.traces.usage.owners import SeriesOwner
from swarmlab.laboratory.traces.usage.samples import SeriesName, UsageSamples
from swarmlab.laboratory.traces.usage_curves import UNCHANGED

_RESOURCES = "CPU", "memory"


class UsageCoverage:
    """What all files together measure of a workload. `tasks` is {service: its tasks}."""

    def __init__(
        self,
        files: Sequence[UsageSamples],
        owners: Mapping[SeriesName, SeriesOwner],
        tasks: Mapping[str, Sequence[int]],
    ) -> None:
        self._owners, self._tasks, self._path = owners, tasks, files[0].table.path
        settings = (file.table.settings.options.get("unmeasured", "") for file in files)
        self._accepted = [name.strip() for text in settings for name in text.split(",") if name]
        #: The tasks of the services with samples of CPU, and of memory.
        self._measured: tuple[set[int], set[int]] = set(), set()
        for file in files:
            for measured, amounts in zip(self._measured, file.amounts, strict=True):
                for service in self._count_rows(file, file.table.good & (amounts != UNCHANGED)):
                    measured.update(tasks.get(service, ()))

    def leave_out_strangers(self, file: UsageSamples) -> None:
        """Leave out the rows that are about no task, which stay `measured`. Add a doubt if a service lacks samples."""
        table = file.table
        is_foreign = np.array([name not in self._owners for name in file.names], np.bool_)[file.series] & table.good
        if not is_foreign.any():
            return
        seen = join_names(repr(file.names[place].name) for place in np.unique(file.series[is_foreign]).tolist())
        is_given = (file.amounts[:, is_foreign] != UNCHANGED).any(axis=1)
        if file.is_own_table:  # Here an empty cell means the reservation.
            is_given[:] = True
            measured = set.union(*self._measured)
        else:
            measured = set.intersection(*compress(self._measured, is_given))
        lacking = join_names(
            name for name, own in self._tasks.items() if own[0] not in measured and self._is_needed(name)
        )
        if lacking or not any(self._measured):
            wanted = lacking or join_names(self._tasks)
            table.leave_out(is_foreign, f"service is {seen}, wanted: a service such as {wanted}")
        table.good[is_foreign] = False
        if lacking:
            resource = "" if is_given.all() else f" of {_RESOURCES[int(is_given.argmax())]}"
            table.left_out.doubt(
                f"{table.path}: {lacking} got no usage{resource}, while {seen} found no service; rename these, or "
                f"leave them out with '{table.path}?skip={table.headers.get('service', 'COLUMN')}:NAME,NAME'"
            )

    def check_failed_samples(self, file: UsageSamples) -> None:
        """Add a doubt if many rows of a service have no value. A single one is usual when a container starts."""
        good, failed = (self._count_rows(file, rows) for rows in (file.table.good, file.has_failed))
        lost = [
            name
            for name, count in failed.items()
            if count > max(MAX_LOST * (count + good[name]), 1) and self._is_needed(name)
        ]
        if lost:
            counts = join_names(f"{name} ({failed[name]:,} of {failed[name] + good[name]:,})" for name in lost)
            file.table.left_out.doubt(
                f"{file.table.path}: samples of {counts} are -- or NaN, wanted: numbers; measure again, or accept it "
                f"with '{file.table.path}?unmeasured={','.join(lost)}'"
            )

    def check_stack(self, trace: Trace, report: SkippedRows) -> None:
        """Report the services of a stack that lack a measured resource: as a doubt, if they do not reserve it."""
        assert trace.usage is not None, "the trace has got the samples"
        lacking: list[str] = []
        #: {service: the resources of which it would use nothing}
        idle: dict[str, list[str]] = {}
        for row, amounts in enumerate(trace.usage.amounts):
            is_measured = np.isin(trace.curve, trace.usage.curve[amounts != UNCHANGED])
            for place, kind in enumerate(trace.kinds if is_measured.any() else ()):
                if kind.name in trace.about.get(STACK_SERVICES, ()) and not is_measured[trace.kind == place].all():
                    if (kind.resources.nano_cpus, kind.resources.memory_bytes)[row] or not self._is_needed(kind.name):
                        lacking.append(kind.name)
                    else:
                        idle.setdefault(kind.name, []).append(_RESOURCES[row])
        if lacking:
            report.note(f"Services without samples use only what they reserve: {join_names(lacking)}")
        if idle:
            names = join_names(f"{name} ({' and '.join(resources)})" for name, resources in idle.items())
            report.doubt(
                f"Tasks of {names} have neither samples nor a reservation; add the file of their node, or count them "
                f"as idle with '{self._path}?unmeasured={','.join(idle)}'"
            )

    def _is_needed(self, service: str) -> bool:
        return not any(fnmatchcase(service, pattern) for pattern in self._accepted)

    def _count_rows(self, file: UsageSamples, rows: NDArray[np.bool_]) -> Counter[str]:
        """Return how many of these rows each service has."""
        counts = Counter[str]()
        for name, count in zip(file.names, np.bincount(file.series[rows]).tolist(), strict=False):
            if count and name in self._owners:
                counts[self._owners[name].service] += count
        return counts
