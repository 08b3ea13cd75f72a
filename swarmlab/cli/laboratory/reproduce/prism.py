"""`reproduce adrs-prism`: compares scores of the benchmark with its proven optimum."""

import argparse
from collections.abc import Sequence
from fractions import Fraction
from pathlib import Path

from swarmlab import api
from swarmlab.cli.laboratory.parallel import run_parallel
from swarmlab.cli.output.formats import report_failures, show
from swarmlab.cli.output.table import Column
from swarmlab.laboratory.experiment.runs import CandidateLimits
from swarmlab.studies.reproduce.machine_bound import require_solver
from swarmlab.studies.reproduce.prism import (
    PUBLISHED,
    SEED,
    make_instances,
    place_greedily,
    pressure,
    score,
    solve_instance,
)
from swarmlab.studies.reproduce.prism_program import run_program


class ProgramScore(api.Value, frozen=True, kw_only=True):
    """Score of one program."""

    program: str
    score: float
    #: Number of instances with an optimal placement; None for published scores.
    optimal: int | None = None
    instances: int
    published: bool = False
    #: The score is above the bound, beyond rounding.
    above_bound: bool = False
    #: Highest possible score.
    bound: float

    @property
    def note(self) -> str:
        """Text about the origin of the score."""
        remarks = {"published": self.published, "above the bound": self.above_bound}
        return ", ".join(remark for remark, holds in remarks.items() if holds)


COLUMNS: tuple[Column[ProgramScore], ...] = (
    Column("PROGRAM", lambda row: row.program),
    Column("SCORE", lambda row: f"{row.score:g}"),
    Column("OPTIMAL IN", lambda row: "" if row.optimal is None else f"{row.optimal} of {row.instances}"),
    Column("NOTE", lambda row: row.note),
    Column("BOUND", lambda row: f"{row.bound:.5f}", wide=True),
)


def adrs_prism(options: argparse.Namespace) -> int:
    """Solve the instances; exit code 1 if the optimum of one is not proven."""
    require_solver()
    instances = make_instances(seed=SEED if options.seed is None else options.seed)
    program = list(run_program(Path(options.program), instances, CandidateLimits())) if options.program else None
    solved = run_parallel(solve_instance, instances, options, "instances")
    best = [pressure(instance, found.choice) for instance, found in solved.items()]
    bounds = [found.bound for found in solved.values()]
    bound = score(bounds)

    def measured(program: str, pressures: Sequence[Fraction]) -> ProgramScore:
        optimal = sum(one == other for one, other in zip(pressures, bounds, strict=True))
        own = round(score(pressures), 3)
        return ProgramScore(program=program, score=own, optimal=optimal, instances=len(instances), bound=bound)

    greedy = [pressure(instance, place_greedily(instance)) for instance in instances]
    rows = [measured("seed program", greedy), measured("optimum", best)]
    if program is not None:
        rows.insert(1, measured(options.program, program))
    if options.seed in (None, SEED):
        rows += [_published(program, text, len(instances), bound) for program, text in PUBLISHED.items()]
    rows.sort(key=lambda row: row.score)
    show(rows, COLUMNS, output=options.output)
    unproven = sum(one != other for one, other in zip(best, bounds, strict=True))
    return report_failures([f"the optimum of {unproven} instances is not proven"] if unproven else [])


def _published(program: str, text: str, instances: int, bound: float) -> ProgramScore:
    rounding = 0.5 * 10.0 ** -len(text.partition(".")[2])
    return ProgramScore(
        program=program,
        score=float(text),
        instances=instances,
        published=True,
        above_bound=float(text) - rounding > bound,
        bound=bound,
    )
