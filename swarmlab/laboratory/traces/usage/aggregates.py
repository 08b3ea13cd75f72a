"""Finds the series that are no containers: sums, means and limits that a table or a dashboard shows beside them."""

import re
from collections.abc import Collection, Iterator, Sequence

import numpy as np
from numpy.typing import NDArray

from swarmlab.laboratory.traces.trace import join_names
from swarmlab.laboratory.traces.usage.owners import derive_owner
from swarmlab.laboratory.traces.usage.samples import UsageSamples
from swarmlab.laboratory.traces.usage_curves import UNCHANGED

_STATISTIC = (
    "total|totals|sum|summe|gesamt|overall|all|cluster|avg|average|mean|median|max|maximum|min|minimum|p[0-9]{2}"
    "|limits?|requests?|requested|quota|capacity|allocatable|threshold"
)
_FILLER = "cpus?|cores|mem|memory|usage|used|use|of|per|pods?|containers?|grand"
#: A name with no other words, such as `avg` or `Total CPU`; or a query such as `sum(rate(...))`.
_AGGREGATE = re.compile(
    rf"(?i)\W*(?:(?:{_FILLER})[\W_]+)*(?:{_STATISTIC})(?:[\W_]+(?:{_FILLER}|{_STATISTIC}))*\W*"
    r"|(?:sum|avg|max|min) ?(?:by ?)?\(.*"
)
#: Exports round their numbers.
_TOLERANCE = 0.02
#: With fewer samples, a container may equal the sum or the mean of the others by chance.
_MIN_SAMPLES = 4


def leave_out_aggregates(files: Sequence[UsageSamples], services: Collection[str]) -> None:
    """Leave out the rows of such series. `services` are the names of the workload, without those of their stacks."""
    has_containers = any(file.names and not file.table.about.get("has_only_places") for file in files)
    for file in files:
        # Alone, the series of hosts may be a workload of virtual machines.
        if has_containers and file.table.about.get("has_only_places"):
            found = {place for place, name in enumerate(file.names) if name.name not in services}
        else:
            found = _find_aggregates(file, services)
        if found:
            seen = join_names(repr(file.names[place].name) for place in sorted(found))
            is_found = np.isin(file.series, list(found))
            file.table.leave_out(is_found, f"since {seen} is a sum, a mean or a limit, and no container")
            file.measured[is_found] = file.has_failed[is_found] = False


def _find_aggregates(file: UsageSamples, services: Collection[str]) -> set[int]:
    """Return the series that sum up others of this file. If all look like that, none does."""
    if file.is_own_table or file.is_of_one_engine:
        names = {"total", "sum"}.difference(services) if file.is_of_one_engine else set()
        found = {place for place, name in enumerate(file.names) if name.name.lower() in names}
    else:
        found = {
            place
            for place, name in enumerate(file.names)
            if name.name not in services and _AGGREGATE.fullmatch(name.name)
        }
        for amounts in file.amounts:
            rows = file.table.good & (amounts != UNCHANGED) & ~np.isin(file.series, list(found))
            found.update(_find_by_values(file, np.flatnonzero(rows), amounts, services))
    are_all = {file.names[place].name for place in found} >= {name.name for name in file.names}
    return set() if are_all else found


def _find_by_values(
    file: UsageSamples, rows: NDArray[np.int64], amounts: NDArray[np.int64], services: Collection[str]
) -> Iterator[int]:
    """Yield the series that equal the sum or the mean of the replicas with their name, or of all others."""
    rows = rows[np.argsort(file.series[rows], kind="stable")]
    places, firsts = np.unique(file.series[rows], return_index=True)
    owners = {place: derive_owner(file.names[place]) for place in places.tolist()}
    if all(owner.replica for owner in owners.values()):
        return
    times, rounds = np.unique(file.at[rows], return_inverse=True)
    values = amounts[rows].astype(np.float64)
    rows_of = dict(zip(owners, np.split(np.arange(len(rows)), firsts[1:]), strict=True))
    replicas: dict[str, list[int]] = {}
    for place, owner in owners.items():
        if owner.replica:
            replicas.setdefault(owner.service, []).append(place)

    def add_up(own: NDArray[np.int64]) -> NDArray[np.float64]:
        """Return for each round the number of these rows, their sum, and the sum of their squares."""
        return np.array([np.bincount(rounds[own], values[own] ** power, len(times)) for power in range(3)])

    whole = add_up(np.arange(len(rows)))
    for place, owner in owners.items():
        if owner.replica:
            continue
        value, at = values[rows_of[place]], rounds[rows_of[place]]
        if owner.service in replicas:
            count, total, _ = add_up(np.concatenate([rows_of[one] for one in replicas[owner.service]]))[:, at]
            if _is_close(value, total) or _is_close(value, total / count.clip(1)):
                yield place
                continue
        count, total, squares = whole[:, at] - [np.ones(len(value)), value, value**2]
        if file.names[place].name in services or len(value) < _MIN_SAMPLES or count.max() < 2 or total.min() <= 0:
            continue
        # If the others keep their proportions, any series may be their sum by chance.
        has_own_curves = np.ptp(squares / total**2) * count.max() > _TOLERANCE and np.ptp(value) > value.mean() / 10
        if has_own_curves and (_is_close(value, total) or _is_close(value, total / count)):
            yield place


def _is_close(value: NDArray[np.float64], other: NDArray[np.float64]) -> bool:
    return bool(value.any() and abs(value - other).max() <= _TOLERANCE * value.max())
