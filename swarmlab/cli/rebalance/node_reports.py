"""What a plan says about nodes: which of them get empty or could go, and what keeps the others."""

import shlex
from collections.abc import Sequence
from typing import Any

from swarmlab import api
from swarmlab.cli.connection.client import ObjectNames
from swarmlab.cli.output.formats import count_text, print_line

#: A suggested command names at most so many nodes.
_MAX_NODES = 10


def to_nodes_document(nodes: Sequence[api.RebalanceNode], names: ObjectNames) -> dict[str, Any]:
    """Return the JSON fields of a plan about nodes; none for any other plan."""
    documents = [
        {
            "node": each.node,
            "name": names[each.node],
            "tasks": each.tasks,
            "can_go": each.can_go,
            "kept": [{"service": one.service, "task": one.task, "reason": one.reason} for one in each.kept],
            "needs_opt_in": list(each.needs_opt_in),
        }
        for each in nodes
    ]
    return {"nodes": documents} if nodes else {}


def format_emptying(plan: api.RebalancePlan, names: ObjectNames) -> str:
    """Return the first line of a plan that empties nodes."""
    states = (
        f"{names[each.node]} keeps {count_text(len(each.kept), 'task')}"
        if each.kept
        else f"{names[each.node]} {'gets' if each.tasks else 'is'} empty"
        for each in plan.nodes
    )
    return f"{count_text(len(plan.moves), 'move')}: {', '.join(states)}"


def format_spare(nodes: Sequence[api.RebalanceNode], names: ObjectNames) -> str:
    """Return how many nodes could go, and which."""
    spare = [each for each in nodes if each.can_go]
    text = f"{len(spare)} of {count_text(len(nodes), 'node')} could go"
    if not spare:
        return text
    if moves := sum(each.tasks for each in spare):
        text += f" after {count_text(moves, 'move')}"
    condition = ", if their workloads opted in" if any(each.needs_opt_in for each in spare) else ""
    return f"{text}{condition}: {', '.join(names[each.node] for each in spare)}"


def show_next_step(nodes: Sequence[api.RebalanceNode], names: ObjectNames, flags: Sequence[str]) -> None:
    """Print the command that plans the moves from the spare nodes, if these have tasks."""
    spare = [each for each in nodes if each.can_go]
    if any(each.tasks for each in spare):
        words = [word for each in spare[:_MAX_NODES] for word in ("--empty", names[each.node])]
        which = "them" if len(spare) <= _MAX_NODES else f"the first {_MAX_NODES}"
        print()
        print_line(f"To plan emptying {which}: swarmlab rebalance plan {shlex.join([*flags, *words])}")


def show_kept_nodes(nodes: Sequence[api.RebalanceNode], names: ObjectNames) -> None:
    """Print what keeps each node. Nodes with the same reasons are listed together."""
    groups: dict[tuple[str, ...], list[str]] = {}
    for node in (each for each in nodes if each.kept):
        owners: dict[str, dict[str, None]] = {}
        for one in node.kept:
            owners.setdefault(one.reason, {})[names[one.service or one.task] if one.task else ""] = None
        lines = tuple(f"{', '.join(whose)}: {reason}".removeprefix(": ") for reason, whose in owners.items())
        groups.setdefault(lines, []).append(names[node.node])
    for lines, kept in groups.items():
        print()
        print_line(f"what keeps {', '.join(kept)}:")
        for line in lines:
            print_line(f"  {line}")
