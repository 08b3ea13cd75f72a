"""Lets plugins and the strategy choose the replicas that a scale-down removes."""

from collections.abc import Mapping, Sequence
from functools import cache, partial

import numpy as np

from swarmlab import api
from swarmlab.plugin import Host, Scores
from swarmlab.plugin.decisions import merge_scores
from swarmlab.plugin.hosting.round_pause import LONGEST_ROUND
from swarmlab.scheduling.orchestrator.services import choose_slots_to_keep, find_slot_nodes
from swarmlab.scheduling.orchestrator.slots import ServiceContext
from swarmlab.scheduling.scheduler.awaited_tasks import weigh_replicas
from swarmlab.scheduling.scheduler.columns.demand import is_active, room_of
from swarmlab.scheduling.scheduler.view import SchedulerView

#: An answer serves one more removal for each multiple of this in the product of replicas and remaining removals.
#: Otherwise the time would grow with the square of the replicas.
MOST_EXACT = 100_000


def choose_removals(
    context: ServiceContext, slots: Mapping[int, Sequence[api.Task]], count: int, view: SchedulerView, host: Host
) -> dict[int, str]:
    """Return {removed slot: the policies that have preferred it}. A live manager pauses before only `count` remain."""
    service, clock = context.service.id, host.caller.deadlines
    began = 0 if clock is None else clock.now()
    choose = partial(choose_slots_to_keep, find_branch=cache(context.find_branch), keeps_running=True)
    stopping = (task for task in view.snapshot.tasks_of(service) if view.is_on_node(task) and not is_active(task))
    view, group = view.with_rooms([*map(room_of, stopping)], 1), view.group_of(service)
    # A slot with several tasks, or without a running one, has no score, and is removed before the others.
    tasks = {number: task for number, (task, *others) in slots.items() if not others and view.is_on_node(task)}
    tasks = {number: task for number, task in tasks.items() if task.status.state is api.TaskState.RUNNING}
    indexes = {number: view.nodes.index(task.node_id) for number, task in tasks.items()}
    is_ordered = not host.hooks.scale_downs and vars(type(host.registry.select(group).strategy)).get("removes_in_order")
    removals: dict[int, str] = {}
    weights: dict[int, int] = {}
    while (surplus := len(slots) - count) > 0:
        asked = [number for number in slots if number in tasks]
        node_indexes = np.array([indexes[number] for number in asked], np.int64)
        parts = host.scale_down(group, [tasks[number].id for number in asked], node_indexes, view) if asked else []
        scores = _to_keys(parts, asked)
        if not removals and service in view.dependents:
            # Of the replicas that serve the same followers, the one with the lowest score is kept.
            nodes = find_slot_nodes(slots)
            order = sorted(nodes, key=lambda number: scores.get(number, (np.inf,)))
            weights = weigh_replicas(service, {number: nodes[number] for number in order}, view)
            if sum(weight > 0 for weight in weights.values()) > count:  # Another order may need fewer.
                weights = weigh_replicas(service, nodes, view)
        step = min(1 + surplus * len(slots) // MOST_EXACT, (surplus + 1) // 2)
        if is_ordered:  # The order holds once the slots without a score are gone.
            step = min(surplus, len(slots) - len(asked) or surplus)
        kept = {number: slots[number] for number in choose(slots, len(slots) - step, weights=weights, scores=scores)}
        removed = [number for number in slots if number not in kept]
        preferred = {part.plugin: set(np.compress(part.values > part.values.min(), asked).tolist()) for part in parts}
        for number in removed:
            removals[number] = ", ".join(name for name in preferred if number in preferred[name])
        if step == surplus or (clock is not None and clock.now() - began > LONGEST_ROUND):
            break
        leaving = [task.id for number in removed for task in slots[number] if view.is_on_node(task)]
        view, slots = view.without_tasks(leaving, service), kept
    return removals


def _to_keys(parts: Sequence[Scores], slots: Sequence[int]) -> dict[int, tuple[float, float]]:
    """Return {slot: the sum of the plugins' scores, and the strategy's score}."""
    deciding = merge_scores([part for part in parts if part.decides], len(slots))
    others = merge_scores([part for part in parts if not part.decides], len(slots))
    return dict(zip(slots, zip(deciding.tolist(), others.tolist(), strict=True), strict=True))
