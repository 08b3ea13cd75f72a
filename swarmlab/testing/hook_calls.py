"""Trace of the hook calls while a small cluster is placed and rebalanced."""

import random
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from swarmlab import api
from swarmlab.plugin import Catalog, Group, Host, Moves, Plan, Refusals, Scores, Strategy, Trigger
from swarmlab.testing.cases import Case, Machine, ServiceCase
from swarmlab.testing.move_trials import AGE, run_placed_tasks
from swarmlab.testing.random_clusters import random_case

#: Three equal nodes, a service with one running task, and a new service.
SMALL = Case((Machine(),) * 3, (ServiceCase(count=2, running=(1,), cpus=1), ServiceCase(count=1, memory_mib=512)))
#: For plugins that move tasks: also a service whose tasks are all on the first node.
UNEVEN = Case(SMALL.machines, (*SMALL.services, ServiceCase(count=0, running=(3,))))


class HookCall(api.Value, frozen=True, kw_only=True):
    """A call of a hook, with the plugin's answer."""

    hook: str
    plugin: str
    #: Id of the group in the arguments, "" if there is none.
    about: str = ""
    answer: str


def trace_hook_calls(
    strategy: str | type[Strategy],
    plugins: Sequence[str] = (),
    parameters: Mapping[str, Any] | None = None,
    *,
    seed: int | None = None,
    catalog: Catalog | None = None,
) -> list[HookCall]:
    """Return all calls in order, on `SMALL` or on a random cluster with `seed`. `catalog`: as for `Host.load`.

    Raises the errors of `Host.load`, and PluginError if an answer is not valid.
    """
    calls: list[HookCall] = []

    def record(hook: str, plugin: str, arguments: Mapping[str, Any], answer: object) -> None:
        about = arguments.get("group")
        name = about.id if isinstance(about, Group) else ""
        calls.append(HookCall(hook=hook, plugin=plugin, about=name, answer=summarize_answer(answer)))

    host = Host.load(strategy, plugins, parameters, strict=True, catalog=catalog)
    for hook in host.hooks.powers:
        raise api.PluginError(hook.plugin, "", "switches machines, and no time passes here; 'sim run --log' shows that")
    host.caller.on_call = record
    proposers = host.registry.proposers
    small = UNEVEN if host.registry.moving_plugins else SMALL
    harness = run_placed_tasks(small if seed is None else random_case(random.Random(seed)), host, AGE)
    for proposer in proposers or (None,):
        host.rebalance(harness.seen(host), Trigger("manual"), proposer)
    host.sample_measures(harness.seen(host))
    return calls


def summarize_answer(answer: object) -> str:
    """Return an answer in one line, with the relevant part of arrays."""
    if isinstance(answer, Scores):
        return f"scores {np.round(answer.values, 4).tolist()} weight {answer.weight:g}"
    if isinstance(answer, Refusals):
        return f"refuses {np.flatnonzero(answer.mask).tolist()}: {answer.reason}"
    if isinstance(answer, Plan):
        return (
            "; ".join(
                f"{placement.group}: {dict(zip(placement.nodes.tolist(), placement.counts.tolist(), strict=True))}"
                for placement in answer.placements
            )
            or "places nothing"
        )
    if isinstance(answer, Moves):
        return "; ".join(f"{move.task} to {move.to}: {move.reason}" for move in answer.moves) or "moves nothing"
    if isinstance(answer, list | tuple):
        return "; ".join(map(summarize_answer, answer)) or "nothing"
    return "nothing" if answer is None else str(answer)
