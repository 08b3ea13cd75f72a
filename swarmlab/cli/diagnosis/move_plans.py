"""Rebalance plans from the event log, for `explain plan`."""

import json
from collections.abc import Mapping

import msgspec

from swarmlab import api
from swarmlab.cli.connection.client import Client, ObjectNames
from swarmlab.cli.output.formats import count_text, format_instant

#: Labels of a task that replaces a moved one.
MOVE_FROM = "swarmlab.move.from"
MOVE_TO = "swarmlab.move.to"
#: Number of plans to show.
PLANS = 3
_RECORD = ("rebalancer", "rebalance-plan")
_MOVE = ("task", "service", "from", "to", "reason")


class RecordedMovePlan(api.Value, frozen=True, kw_only=True):
    """The fields of an event `rebalance-plan`: moves, unmoved services and refused moves, with reasons."""

    at: api.Instant
    trigger: str
    strategy: str
    version: int
    #: Imbalance before and after, in units of the strategy, and the lower bound of the number of moves.
    before: float
    after: float
    bound: int
    #: Each with service, from, to, reason, and optional fields such as gain and cost, as texts.
    moves: tuple[Mapping[str, str], ...] = ()
    kept: tuple[Mapping[str, str], ...] = ()
    refused: tuple[Mapping[str, str], ...] = ()


async def read_plans(client: Client) -> list[RecordedMovePlan]:
    """Return the last plans of the event log, the newest last.

    Raises:
        NotFound: There is none.
    """
    names = ObjectNames.of(await client.list_nodes(), await client.list_services(), ())
    found = [_read_plan(event, names) async for event in client.events(0) if (event.component, event.name) == _RECORD]
    if not found:
        raise api.NotFound("no rebalance plan since the start of the manager; 'swarmlab rebalance plan' makes one")
    return found[-PLANS:]


def _read_plan(event: api.LabEvent, names: ObjectNames) -> RecordedMovePlan:
    fields = json.loads(event.fields)
    for part in ("moves", "kept", "refused"):
        fields[part] = [{key: names[str(value)] for key, value in entry.items()} for entry in fields[part]]
    return msgspec.convert({"at": event.at, **fields}, RecordedMovePlan)


def plan_text(plan: RecordedMovePlan) -> str:
    """Return the plan as text."""
    lines = [
        f"{format_instant(plan.at)[:19]}Z strategy {plan.strategy}, trigger {plan.trigger}, version {plan.version}: "
        f"{count_text(len(plan.moves), 'move')}",
    ]
    if plan.before or not plan.moves:
        restarts = f"restarted tasks: {len(plan.moves)}, at least {plan.bound} needed"
        lines.append(f"  imbalance {plan.before:g} -> {plan.after:g}; {restarts}")
    for move in plan.moves:
        more = "".join(f", {key} {value}" for key, value in move.items() if key not in _MOVE)
        lines.append(f"  {move['service']} {move['from']} -> {move['to']}: {move['reason']}{more}")
    lines += [f"  not moved: {one['service']}: {one['reason']}" for one in plan.kept]
    lines += [f"  refused: {one['task']} -> {one['to']}: {one['why']}" for one in plan.refused]
    return "\n".join(lines)
