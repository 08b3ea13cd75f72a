"""Benchmark "prism" of the ADRS suite: models on GPUs, with the optimum of each instance.

Each instance places models on GPUs of 80 GB. The pressure of a GPU is its load (requests per latency target, summed)
divided by its free memory; the highest pressure of an instance is to be small. The score of a program is
1 + 1 / (mean of the highest pressures).

All loads have the common denominator `UNIT`, so a pressure is a fraction of small whole numbers. Whether a placement
below a given pressure exists is a bin packing problem in one dimension: load / (memory - size) < p / q holds exactly if
q x load + p x size < p x memory. CP-SAT answers it, and each answer is the next pressure to beat. So the last
placement is optimal, without rounding.

Source: github.com/skydiscover-ai/skydiscover, benchmarks/ADRS/prism.
"""

import math
from collections.abc import Sequence
from fractions import Fraction

import numpy as np

from swarmlab import api
from swarmlab.studies.reproduce.machine_bound import require_solver

#: Memory of a GPU in GB.
GPU_MEMORY = 80
#: Instances and seed of the benchmark.
INSTANCES, SEED = 50, 42
#: Common multiple of all latency targets.
UNIT = math.lcm(*range(5, 10))
#: Pressure of a GPU without free memory.
FULL = Fraction(1_000_000 * UNIT)
#: Limit of the solver for one question, in deterministic seconds. Each needs less than one.
EFFORT = 60.0

#: The GPU of each model.
GpuChoice = tuple[int, ...]


class PlacedModel(api.Value, frozen=True):
    """A model to place."""

    #: GB of memory.
    size: int
    #: Requests, and their latency target.
    rate: int
    target: int

    @property
    def load(self) -> int:
        """Requests per latency target, in parts of `UNIT`."""
        return self.rate * UNIT // self.target


class PrismInstance(api.Value, frozen=True):
    """GPUs, and the models to place on them."""

    gpus: int
    models: tuple[PlacedModel, ...]


class PrismOptimum(api.Value, frozen=True):
    """Best placement that was found for an instance."""

    choice: GpuChoice
    #: No placement has a lower pressure than this.
    bound: Fraction


#: {program: its published score, with the published digits}
PUBLISHED = {
    "GEPA": "26.233",
    "OpenEvolve": "26.244",
    "ShinkaEvolve": "26.256",
    "LEVI": "26.256",
    "AdaEvolve": "26.37",
    "EvoX": "30.52",
}


def make_instances(count: int = INSTANCES, seed: int = SEED) -> list[PrismInstance]:
    """Return the instances of the benchmark, or others from another seed."""
    rng = np.random.RandomState(seed)
    found = []
    for _ in range(count):
        gpus = int(rng.randint(5, 10))
        # Drawn in this order: size, rate, target.
        models = [
            PlacedModel(*(int(rng.randint(*ends)) for ends in ((10, 30), (1, 10), (5, 10)))) for _ in range(2 * gpus)
        ]
        found.append(PrismInstance(gpus, tuple(models)))
    return found


def pressure(instance: PrismInstance, choice: GpuChoice) -> Fraction:
    """Return the highest pressure of a placement, in parts of 1 / `UNIT`.

    Raises:
        InvalidSpec: The choice is not one of a GPU for each model, or a GPU has no memory left.
    """
    if len(choice) != len(instance.models):
        raise api.InvalidSpec(f"{len(choice)} models are placed, wanted: {len(instance.models)}")
    load, free = [0] * instance.gpus, [GPU_MEMORY] * instance.gpus
    for model, gpu in zip(instance.models, choice, strict=True):
        if not 0 <= gpu < instance.gpus:
            raise api.InvalidSpec(f"a model is on GPU {gpu}, wanted: from 0 to {instance.gpus - 1}")
        load[gpu] += model.load
        free[gpu] -= model.size
    if min(free) < 0:
        raise api.InvalidSpec(f"GPU {free.index(min(free))} holds {GPU_MEMORY - min(free)} GB, wanted: {GPU_MEMORY}")
    return max(Fraction(*pair) if pair[1] else FULL for pair in zip(load, free, strict=True))


def score(pressures: Sequence[Fraction]) -> float:
    """Return the score for the highest pressure of each instance."""
    return 1 + float(UNIT * len(pressures) / sum(pressures))


def place_greedily(instance: PrismInstance) -> GpuChoice:
    """Return the placement of the benchmark's seed program.

    The models with the highest load come first. Each goes to the GPU with the lowest pressure that has room for it.

    Raises:
        InvalidSpec: A model does not fit.
    """
    load, free = [0] * instance.gpus, [GPU_MEMORY] * instance.gpus
    choice = [0] * len(instance.models)
    for at in sorted(range(len(choice)), key=lambda at: -instance.models[at].load):
        model = instance.models[at]
        room = [gpu for gpu in range(instance.gpus) if 0 < free[gpu] >= model.size]
        if not room:
            raise api.InvalidSpec(f"a model of {model.size} GB fits on no GPU; free are {free}")
        gpu = choice[at] = min(room, key=lambda gpu: Fraction(load[gpu], free[gpu]))
        load[gpu] += model.load
        free[gpu] -= model.size
    return tuple(choice)


def solve_instance(instance: PrismInstance) -> PrismOptimum:
    """Return an optimal placement, which equals its bound."""
    choice = place_greedily(instance)
    while True:
        best = pressure(instance, choice)
        better, proven = _place_below(instance, best)
        if better is None:
            return PrismOptimum(choice, best if proven else _average_pressure(instance))
        choice = better


def _place_below(instance: PrismInstance, limit: Fraction) -> tuple[GpuChoice | None, bool]:
    """Return a placement with a pressure below `limit`, or None and whether it is proven that there is none."""
    require_solver()
    from ortools.sat.python import cp_model

    model = cp_model.CpModel()
    room = limit.numerator * GPU_MEMORY - 1
    needs = [limit.denominator * each.load + limit.numerator * each.size for each in instance.models]
    on = [[model.new_bool_var(f"{at}.{gpu}") for gpu in range(instance.gpus)] for at in range(len(needs))]
    for row in on:
        model.add_exactly_one(row)
    for gpu in range(instance.gpus):
        model.add(sum(need * row[gpu] for need, row in zip(needs, on, strict=True)) <= room)
    # GPUs are interchangeable: the n-th largest model is on one of the first n.
    for rank, at in enumerate(sorted(range(len(needs)), key=lambda at: -needs[at])):
        for gpu in range(rank + 1, instance.gpus):
            model.add(on[at][gpu] == 0)
    solver = cp_model.CpSolver()
    solver.parameters.num_workers = 1
    solver.parameters.max_deterministic_time = EFFORT
    status = solver.solve(model)
    if status not in (cp_model.OPTIMAL, cp_model.FEASIBLE):
        return None, status == cp_model.INFEASIBLE
    return tuple(next(gpu for gpu, here in enumerate(row) if solver.value(here)) for row in on), True


def _average_pressure(instance: PrismInstance) -> Fraction:
    """Return the pressure of one GPU with all memory and all models. No placement is below it on all GPUs."""
    free = GPU_MEMORY * instance.gpus - sum(model.size for model in instance.models)
    return Fraction(sum(model.load for model in instance.models), free)
