"""Caches check results by service and by node from one plan to the next, and evicts those that a change affects."""

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from swarmlab import api
from swarmlab.framework.store import Snapshot, diff_snapshots
from swarmlab.scheduling.moves import promise_id
from swarmlab.scheduling.scheduler.columns.derived_facts import DerivedFacts


class _ChangedOwners(NamedTuple):
    """The ids of the services and nodes that changed between two snapshots, or whose tasks or promises changed."""

    services: set[str]
    nodes: set[str]


def carry_by_service[T](facts: DerivedFacts, name: str, view: Snapshot, *inputs: object) -> dict[api.ServiceId, T]:
    """Return the cache `name`, keyed by service, which is kept from plan to plan.

    An entry is evicted if its service, the service's tasks or its promise change. All are, if a node or `inputs`
    change.
    """
    return _carry(facts, name, view, lambda changed: changed.services, view.table(api.Node), *inputs)


def carry_by_node[T](facts: DerivedFacts, name: str, view: Snapshot) -> dict[api.NodeId, T]:
    """Return the cache `name`, keyed by node, which is kept from plan to plan.

    An entry is evicted if its node or the node's tasks change. All are, if a service changes.
    """
    return _carry(facts, name, view, lambda changed: changed.nodes, view.table(api.Service))


def _carry(
    facts: DerivedFacts, name: str, view: Snapshot, select: Callable[[_ChangedOwners], Iterable[str]], *inputs: object
) -> dict[Any, Any]:
    last: list[tuple[Snapshot, dict[Any, Any]]] = facts.get(name, lambda: [(view, {})], *inputs)
    before, values = last[0]
    if before is not view:
        values = values.copy()  # The rules of the earlier snapshot may still be in use.
        for key in select(facts.get("changed owners", lambda: _find_changed(before, view), before, view)):
            values.pop(key, None)
        last[0] = view, values
    return values


def _find_changed(before: Snapshot, after: Snapshot) -> _ChangedOwners:
    changed = _ChangedOwners(set(), set())
    for change in diff_snapshots(before, after):
        for each in change.old, change.object:
            match each:
                case api.Task():
                    changed.services.add(each.service_id)
                    changed.nodes.add(each.node_id)
                case api.Service():
                    changed.services.add(each.id)
                case api.Resource():
                    changed.services.add(each.id.removeprefix(promise_id("")))
                case api.Node():
                    changed.nodes.add(each.id)
    return changed
