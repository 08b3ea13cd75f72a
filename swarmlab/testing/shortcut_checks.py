"""Compares each shortcut that the host takes for a strategy or plugin with the calls that it leaves out."""

from collections import Counter
from collections.abc import Iterator, Sequence

import numpy as np
from msgspec.structs import replace

from swarmlab.plugin import ClusterView, Group, Moves, Placement, Plan, Strategy
from swarmlab.plugin.strategy import is_node_local
from swarmlab.plugin_host.hooks import shortcuts
from swarmlab.plugin_host.host import Host
from swarmlab.testing.formula_checks import find_wrong_formulas

#: Nodes that get a task for a trial, for each group.
TRIED_NODES = 3


def find_wrong_shortcuts(host: Host, groups: Sequence[Group], view: ClusterView) -> Iterator[str]:
    """Yield a sentence for each declaration or rule that does not hold on this cluster."""
    for group in groups:
        yield from _check_hooks(host, group, view)
    yield from find_wrong_formulas(host, groups, view)
    # The tasks of a job are placed all or none, so never one by one.
    yield from _check_plans(host, [group for group in groups if not group.job], view)


def _read_results(host: Host, group: Group, view: ClusterView, plugin: str) -> list[object]:
    scores = [each.values.tolist() for each in host.score(group, view) if each.plugin == plugin]
    return [*scores, *(each.mask.tolist() for each in host.filter(group, view, (plugin,)))]


def _check_hooks(host: Host, group: Group, view: ClusterView) -> Iterator[str]:
    nodes, name = view.nodes, host.strategy.name
    for plugin, code in host.hooks.plugins.items():
        if shortcuts.is_stateless_plugin(code):
            first, second = (_read_results(host, group, view, plugin) for _ in range(2))
            if first != second:
                yield f"{plugin} declares is_stateless, but a second call has another result"
    for at in view.capacity(group).nonzero()[0][:TRIED_NODES].tolist():
        is_here = np.arange(len(nodes)) == at
        after, step = (
            view.after(Placement.of(group.id, 1 * is_here)),
            f"a task of {group.service_name} on {nodes.ids[at]}",
        )
        if is_node_local(type(host.strategy)):
            old, new = (np.array(_read_results(host, group, each, name) or [0 * is_here]) for each in (view, after))
            if ((abs(old[0] - new[0]) > 1e-9) & ~is_here).any():
                yield f"{name} declares is_node_local, but {step} changes the score of another node"
        for plugin in (plugin for plugin, code in host.hooks.plugins.items() if shortcuts.is_static_plugin(code)):
            if _read_results(host, group, view, plugin) != _read_results(host, group, after, plugin):
                yield f"{plugin} declares is_static, but {step} changes its result"
        if (host.affinity(group, view), host.gang(group)) != (host.affinity(group, after), host.gang(group)):
            yield f"{step} changes the terms or the gang of its service, which are read once; use a filter or a score"
        if host.hooks.costs and (view.node_costs(contents := view.node_contents()) != after.node_costs(contents)).any():
            yield f"{step} changes the cost of the same candidates; read the tasks only from the candidate"


def _check_plans(host: Host, groups: Sequence[Group], view: ClusterView) -> Iterator[str]:
    strategy, state, hooks = host.strategy, view.rng.getstate(), host.hooks
    cls = type(strategy)
    if (
        shortcuts.find_changing((*hooks.filters, *hooks.scorers), hooks)
        or hooks.limits
        or any(map(view.binding_terms, groups))
    ):
        return  # A difference might be that of a plugin.

    def place(batches: Sequence[Sequence[Group]]) -> Counter[tuple[str, int]]:
        view.rng.setstate(state)
        branch, placed = view.after(Moves()), Counter[tuple[str, int]]()
        for batch in batches:
            plan = host.would_place(batch, branch) or Plan()
            for each in plan.placements:
                placed.update((each.group, node) for node in each.nodes.repeat(each.counts).tolist())
            branch = branch.after(plan)
        return placed

    has_place = cls.place is not Strategy.place
    if not (
        shortcuts.is_stateless(cls) or (has_place and (shortcuts.places_in_order(cls) or shortcuts.places_singly(cls)))
    ):
        return
    whole = place([groups])
    is_random = view.rng.getstate() != state
    if shortcuts.is_stateless(cls) and (is_random or place([groups]) != whole):
        yield f"{cls.name} declares is_stateless, but {'draws random numbers' if is_random else 'changes its plan'}"
    if has_place and shortcuts.places_in_order(cls) and place([groups]) == whole != place([[each] for each in groups]):
        yield f"{cls.name} declares places_in_order, but has another result if it gets the groups one by one"
    singles = [[replace(group, count=1)] for group in groups for _ in range(group.count)]
    if has_place and shortcuts.places_singly(cls) and not is_random and place([groups]) == whole != place(singles):
        declared = "sorts_once" if vars(cls).get("sorts_once") else "places_singly"
        yield f"{cls.name} declares {declared}, but has another result if it gets the tasks one by one"
