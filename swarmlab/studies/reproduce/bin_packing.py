"""Online bin packing in one dimension: the task "Weibull 5k" of FunSearch (Romera-Paredes et al., Nature 2023).

Items arrive one after the other, and each goes into a bin at once. The result is the number of bins above the bound
ceil(sum of the items / capacity), in per cent. For a strategy, a bin is a node with one GPU and 100 CPUs, and an item
is a task with the same share of both.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Annotated

import msgspec
import numpy as np

from swarmlab import api
from swarmlab.api.text_encoding import decode_text
from swarmlab.framework.component import GarbageCollectionPaused, derived_rng
from swarmlab.laboratory.traces import TaskKind, TraceMachine
from swarmlab.plugin import WHOLE, Floats, Ints
from swarmlab.studies.reproduce.filling import FillingCluster
from swarmlab.studies.reproduce.openb_experiment import policy_of

#: Capacity of a bin, number of items, and number of instances in the publication.
CAPACITY, ITEMS, INSTANCES = 100, 5000, 5
#: Weibull distribution of the items, which are rounded and clipped to 1 to `CAPACITY`.
SCALE, SHAPE = 45.0, 3.0
#: Name of the instances in their file.
SET = "Weibull 5k"
#: Maximum number of items of an instance in a file.
MAX_ITEMS = 10_000
SIZES = range(1, CAPACITY + 1)


class PackingInstance(api.Value, frozen=True):
    """Items in the order of their arrival."""

    capacity: Annotated[int, msgspec.Meta(ge=CAPACITY, le=CAPACITY)]
    items: Annotated[
        tuple[Annotated[int, msgspec.Meta(ge=1, le=CAPACITY)], ...], msgspec.Meta(min_length=1, max_length=MAX_ITEMS)
    ]

    def excess_of(self, bins: int) -> float:
        """Return how far a number of bins is above the bound, in per cent."""
        return 100 * (bins / math.ceil(sum(self.items) / CAPACITY) - 1)


def read_instances(path: Path) -> list[PackingInstance]:
    """Read {"Weibull 5k": [{"capacity": 100, "items": [...]}, ...]}. Raises InvalidSpec."""
    try:
        sets = msgspec.json.decode(decode_text(path.read_bytes(), path), type=dict[str, msgspec.Raw])
        return msgspec.json.decode(
            sets.get(SET, b"[]"), type=Annotated[list[PackingInstance], msgspec.Meta(min_length=1)]
        )
    except OSError as error:
        raise api.InvalidSpec(f"{path}: {error.strerror}") from error
    except msgspec.DecodeError as error:
        wanted = f'{{"{SET}": [{{"capacity": {CAPACITY}, "items": [1 to {CAPACITY}, ...]}}, ...]}}'
        raise api.InvalidSpec(f"{path}: {error}, wanted: {wanted}") from error


def draw_instance(seed: int) -> PackingInstance:
    """Return another instance of the same distribution."""
    rng = derived_rng(seed, "weibull items")
    sizes = (min(max(round(rng.weibullvariate(SCALE, SHAPE)), 1), CAPACITY) for _ in range(ITEMS))
    return PackingInstance(CAPACITY, tuple(sizes))


# Published rules. Each gets an item and the room of all bins, and returns the index of a bin.


def _best_fit(item: int, room: Ints) -> int:
    return int(np.where(room >= item, room, CAPACITY + 1).argmin())


def _sum_of_squares(item: int, room: Ints) -> int:
    """Source: Csirik et al., JACM 2006. Keeps the sum of the squared numbers of open bins with equal room small."""
    bins = np.bincount(room, minlength=CAPACITY + 1)
    taken, left = 1 - 2 * bins, 1 + 2 * bins
    taken[CAPACITY] = left[0] = 0
    gaps = item + np.flatnonzero(bins[item:])
    return int((room == gaps[(taken[gaps] + left[gaps - item]).argmin()]).argmax())


def _compare_neighbours(item: int, room: Ints, extra: Callable[[Ints], Floats]) -> int:
    """Return the bin whose term is furthest above that of the bin before it, of the bins with enough room."""
    bins = np.flatnonzero(room >= item)
    free = room[bins]
    term = (np.square(CAPACITY - free) / item + extra(free)) * np.where(free == item, 1, -1)
    return int(bins[np.diff(term, prepend=0.0).argmax()])


def _funsearch(item: int, room: Ints) -> int:
    return _compare_neighbours(item, room, lambda free: np.square(free / item) * (1 + 1 / item))


def _funsearch_evolved(item: int, room: Ints) -> int:
    """Source: the GitHub repository ericksoa/openevolve-claude, 2026, not reviewed."""
    scale = math.log1p(item)
    return _compare_neighbours(item, room, lambda free: (2 * np.log1p(free - item) + np.log1p(free)) / scale - 1)


RULES: Mapping[str, Callable[[int, Ints], int]] = {
    "best-fit": _best_fit,
    "funsearch": _funsearch,
    "funsearch-evolved": _funsearch_evolved,
    "sum-of-squares": _sum_of_squares,
}


def pack_by_rule(items: Sequence[int], rule: str) -> int:
    """Return the number of bins that one of `RULES` needs."""
    room, choose, reached = np.full(len(items), CAPACITY), RULES[rule], 0
    for item in items:
        # Two empty bins stand for all: no rule takes a later one.
        chosen = choose(item, room[: reached + 2])
        room[chosen] -= item
        reached = max(reached, chosen + 1)
    return int(np.count_nonzero(room < CAPACITY))


def pack_by_strategy(items: Sequence[int], strategy: str) -> int | None:
    """Return the number of bins that a strategy needs; None if it leaves out an item.

    A strategy with the parameter `typical` gets the distribution, not the items.
    """
    policy = policy_of(strategy)
    machine = TraceMachine(name="bin", resources=_resources_of(CAPACITY, "gpu_0"))
    cluster = FillingCluster(
        {f"n{number:06}": machine for number in range(len(items))},
        [TaskKind(name=f"size-{size}", resources=_resources_of(size, "gpu_any")) for size in SIZES],
        strategy,
        {"typical": _describe_distribution()} if policy.typical else {},
        derived_rng(0, "bin packing"),
    )
    with GarbageCollectionPaused():
        bins = {cluster.place(SIZES.index(item)) for item in items}
    return None if None in bins else len(bins)


def _resources_of(size: int, kind: str) -> api.Resources:
    return api.Resources(size * 10**9, 0, (api.generic_amount(kind, size * WHOLE // CAPACITY),))


def _describe_distribution() -> str:
    above = [1.0, *(math.exp(-(((size + 0.5) / SCALE) ** SHAPE)) for size in SIZES[:-1]), 0.0]
    return ",".join(f"{size}/{size * WHOLE // CAPACITY}={above[size - 1] - above[size]:.6g}" for size in SIZES)
