"""The shadow commands: strategies that run beside the live one, for comparison only."""

import argparse
from collections.abc import Mapping, Sequence

from swarmlab import api
from swarmlab.cli.connection.client import connect
from swarmlab.cli.output.formats import show
from swarmlab.cli.output.table import Column


async def ls(options: argparse.Namespace) -> None:
    """Print a comparison of each shadow strategy with the live one."""
    async with connect(options) as client:
        show_shadows(await client.shadows(), options.output)


async def set(options: argparse.Namespace) -> None:  # noqa: A001 - the command's name
    """Replace the shadow strategies."""
    await _set(options, options.names)


async def unset(options: argparse.Namespace) -> None:
    """Run no shadow strategies."""
    await _set(options, ())


async def _set(options: argparse.Namespace, names: Sequence[str]) -> None:
    async with connect(options) as client:
        show_shadows(await client.set_shadows(names), options.output)


def show_shadows(shadows: Sequence[api.ShadowSummary], output: str) -> None:
    """Print a row for each shadow strategy."""
    columns: list[Column[api.ShadowSummary]] = [
        Column("STRATEGY", lambda one: one.strategy),
        Column("TASKS", lambda one: str(one.tasks)),
        Column("ELSEWHERE", lambda one: moved_share(one)),
        Column("UNPLACED", lambda one: str(one.unplaced), wide=True),
        Column(
            "IMBALANCE", lambda one: _pair(_of_tasks(one.imbalance), _of_tasks(one.live_imbalance), len(one.imbalance))
        ),
        Column("REGRET", lambda one: _pair(one.regret, one.live_regret, one.judged)),
        Column("CPU", lambda one: f"{one.seconds:.1f}s", wide=True),
        Column("MISSED", lambda one: str(one.missed)),
        Column("ERROR", lambda one: one.error, fold=True),
    ]
    if not any(one.error for one in shadows):
        columns.pop()
    show(shadows, columns, output=output)


def moved_share(one: api.ShadowSummary) -> str:
    """Return the share of tasks that the shadow strategy puts on other nodes, or on none."""
    return f"{1 - one.same / one.tasks:.0%}" if one.tasks else "-"


def _of_tasks(imbalance: Mapping[str, float]) -> float:
    return imbalance.get("tasks", 0.0)


def _pair(own: float, live: float, known: int) -> str:
    return f"{own:.2f} (is {live:.2f})" if known else "-"
