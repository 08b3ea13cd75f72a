"""Trace of the hook calls while a small cluster is placed and rebalanced, or during a simulation."""

import random
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, cast

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Group, Moves, Plan, Refusals, Scores, Strategy, Trigger
from swarmlab.plugin_host.discovery.loading import DEFAULT_PLUGINS, Catalog
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.service_health import slot_name
from swarmlab.scheduling.scheduler.views.view import SchedulerView
from swarmlab.testing.cases import Case, Machine, ServiceCase
from swarmlab.testing.move_trials import AGE, propose_moves, run_placed_tasks, trace_scale_downs
from swarmlab.testing.random_clusters import random_case
from swarmlab.testing.sampled_case import AnyCase, SampledCase
from swarmlab.testing.variations import vary

if TYPE_CHECKING:
    from swarmlab.control_plane.virtual.simulation import CommittingCluster
    from swarmlab.laboratory.experiment.runs import Run

#: Most nodes that one answer names.
MAX_NAMED = 50
#: Three equal nodes, a service with one running task, and a new service.
SMALL = Case((Machine(),) * 3, (ServiceCase(count=2, running=(1,), cpus=1), ServiceCase(count=1, memory_mib=512)))
#: For plugins that move tasks: also a service whose tasks are all on the first node.
UNEVEN = Case(SMALL.machines, (*SMALL.services, ServiceCase(count=0, running=(3,))))


class HookCall(api.Value, frozen=True, kw_only=True):
    """A call of a hook, with the plugin's answer."""

    hook: str
    plugin: str
    #: Id of the group in the arguments, or on an author's cluster the name of its service; "" if there is none.
    about: str = ""
    answer: str
    #: Virtual time of the call in a simulation.
    seconds: float | None = None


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
    host = Host.load(strategy, plugins, parameters, strict=True, catalog=catalog)
    small = UNEVEN if host.registry.moving_plugins else SMALL
    trace_case(small if seed is None else random_case(random.Random(seed)), host, calls.append)
    return calls


def trace_case(case: AnyCase, host: Host, on_call: Callable[[HookCall], None]) -> None:
    """Place and rebalance the cluster, and pass on each call. Raises PluginError if an answer is not valid."""
    for hook in host.hooks.powers:
        raise api.PluginError(hook.plugin, "", "switches machines, and no time passes here; --workload shows its calls")

    def record(hook: str, plugin: str, arguments: Mapping[str, Any], answer: object) -> None:
        if isinstance(case, SampledCase):
            if plugin not in DEFAULT_PLUGINS or answer:
                on_call(_to_named_call(hook, plugin, arguments, answer))
            return
        about = arguments.get("group")
        name = about.id if isinstance(about, Group) else ""
        on_call(HookCall(hook=hook, plugin=plugin, about=name, answer=summarize_answer(answer)))

    host.caller.on_call = record
    harness = run_placed_tasks(case, host, AGE)
    for proposer in host.registry.proposers:
        propose_moves(harness, proposer)
    if not host.registry.proposers:
        host.rebalance(harness.seen(host), Trigger("manual"))
    host.sample_measures(harness.seen(host))
    trace_scale_downs(case, host)


def trace_run(run: Run, catalog: Catalog | None, on_call: Callable[[HookCall], None]) -> None:
    """Run a scenario or workload, and pass on each call that serves a decision, and each new value of a measure.

    Raises the errors of `simulate`.
    """
    from swarmlab.laboratory.experiment.simulate import simulate_with_host
    from swarmlab.testing.sampled_run import is_real_plan, load_host

    host = load_host(run, catalog)
    #: {plugin: its last measures}
    measured: dict[str, str] = {}

    def follow(cluster: CommittingCluster, _: api.Duration) -> None:
        def record(hook: str, plugin: str, arguments: Mapping[str, Any], answer: object) -> None:
            group = arguments.get("group")
            is_for_metrics = isinstance(group, Group) and not (group.service or group.arrived)
            is_for_notes = isinstance(answer, Moves) and not is_real_plan(arguments["view"])
            if is_for_metrics or is_for_notes or (plugin in DEFAULT_PLUGINS and not answer):
                return
            call = _to_named_call(hook, plugin, arguments, answer)
            if hook == "swarmlab_measure":
                if measured.get(plugin) == call.answer:
                    return
                measured[plugin] = call.answer
            on_call(replace(call, seconds=round(cluster.elapsed / api.SECOND, 3)))

        host.caller.on_call = record

    simulate_with_host(run, host, watch=follow)


def draw_variation(run: Run, catalog: Catalog | None) -> tuple[SampledCase, Host]:
    """Return a random variation of a state of the run, and a new host for it. Raises the errors of `sample_run`."""
    from swarmlab.testing.sampled_run import load_host, sample_run

    return vary(sample_run(run, catalog).states, random.Random(run.seed)), load_host(run, catalog)


def _to_named_call(hook: str, plugin: str, arguments: Mapping[str, Any], answer: object) -> HookCall:
    group, view = arguments.get("group"), cast("Any", arguments.get("view"))
    if "tasks" in arguments and isinstance(answer, Scores):
        tasks = map(view.snapshot.task, arguments["tasks"][:MAX_NAMED])
        text = " ".join(f"{slot_name(task)}={value:.6g}" for task, value in zip(tasks, answer.values, strict=False))
    else:
        text = _name_answer(answer, view, arguments.get("groups", ())) if view is not None else summarize_answer(answer)
    return HookCall(hook=hook, plugin=plugin, about=group.service_name if group else "", answer=text)


def _name_answer(answer: object, view: SchedulerView, groups: Sequence[Group]) -> str:
    """Return an answer in one line, with the names of nodes, services and tasks."""
    names = view.nodes.hostnames

    def by_node(values: Mapping[int, str]) -> str:
        words = [f"{names[at]}{values[at]}" for at in sorted(values, key=lambda at: api.natural_sort_key(names[at]))]
        more = f" and {len(words) - MAX_NAMED:,} more" if len(words) > MAX_NAMED else ""
        return " ".join(words[:MAX_NAMED]) + more

    if isinstance(answer, Scores):
        values = {at: f"={answer.values[at]:.6g}" for at in view.nodes.ready.nonzero()[0].tolist()}
        return f"scores {by_node(values)} weight {answer.weight:g}"
    if isinstance(answer, Refusals):
        refused = by_node(dict.fromkeys(np.flatnonzero(answer.mask).tolist(), ""))
        return f"refuses {refused}: {answer.reason}" if refused else "refuses no node"
    if isinstance(answer, Plan) and answer.placements:
        services = {group.id: group.service_name for group in groups}
        parts = []
        for one in answer.placements:
            counts = {at: f"={count}" for at, count in zip(one.nodes.tolist(), one.counts.tolist(), strict=True)}
            parts.append(f"{services.get(one.group, one.group)}: {by_node(counts)}")
        return "; ".join(parts)
    if isinstance(answer, Moves) and answer.moves:
        parts, hostnames = [], dict(zip(view.nodes.ids, names, strict=True))
        for move in answer.moves:
            task = view.snapshot.task(move.task)
            assert task is not None, "the host has validated the moves"
            parts.append(f"{slot_name(task)} from {hostnames[task.node_id]} to {hostnames[move.to]}: {move.reason}")
        return "; ".join(parts)
    if isinstance(answer, list | tuple):
        return "; ".join(_name_answer(one, view, groups) for one in answer) or "nothing"
    return summarize_answer(answer)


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
