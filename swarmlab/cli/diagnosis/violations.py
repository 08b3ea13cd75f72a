"""`violations`: lists tasks that violate a hard rule, and moves them."""

import argparse

from swarmlab import api
from swarmlab.cli.connection.client import Client, connect, names_of
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.output.formats import count_text, show, show_data
from swarmlab.cli.output.table import Column
from swarmlab.cli.rebalance.commands import show_plan, started_text
from swarmlab.formats.notation.errors import CommandError, UsageError

COLUMNS: tuple[Column[api.Violation], ...] = (
    Column("SERVICE", lambda one: one.service_name),
    Column("TASK", lambda one: f"{one.service_name}.{one.slot or one.node_id}"),
    Column("NODE", lambda one: one.hostname or one.node_id),
    Column("TERM", lambda one: one.term),
    Column("REASON", lambda one: one.reason, fold=True),
    Column("TASK ID", lambda one: one.task_id, wide=True),
)


async def violations(options: argparse.Namespace) -> None:
    """List the violations, or show or start the moves that end them. Raises CommandError if any remain."""
    if (options.apply or options.check_index) and not options.repair:
        raise UsageError("--apply and --check-index need --repair", "swarmlab violations")
    async with connect(options) as client:
        found = await client.violations()
        if options.apply:
            await _begin(client, options)
            return
        if options.repair:
            plan = await client.rebalance_plan(api.RebalanceOrder(repair=True))
            show_plan(plan, await names_of(client), options.output, "violations --repair --apply")
            moved = {move.task for move in plan.moves}
            found = tuple(one for one in found if one.task_id not in moved)
    if not options.repair:
        show(found, COLUMNS, output=options.output, name=lambda one: one.task_id)
    if found:
        tasks = count_text(len({one.task_id for one in found}), "task")
        if options.repair:
            raise CommandError(f"no move was found for {tasks} that violate a hard rule", Exit.VIOLATED)
        raise CommandError(f"{tasks} with a violated hard rule; --repair shows moves that end this", Exit.VIOLATED)


async def _begin(client: Client, options: argparse.Namespace) -> None:
    order = api.RebalanceOrder(repair=True, check_index=options.check_index or 0)
    started = await client.rebalance_apply(order)
    if not show_data((move.task for move in started.moves), [started], options.output):
        print(started_text(started))
