"""Variations of an author's cluster: what happens to any cluster, and what is unusual.

The ordinary ones keep the author's names and labels, on which a plugin may rely.
"""

import random
from collections.abc import Callable, Iterator, Sequence

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import count_of
from swarmlab.plugin import MoveRules
from swarmlab.plugin.move_rules import ONE_REPLICA
from swarmlab.plugin_host.usage_history import UsageHistory, to_slots
from swarmlab.scheduling.scheduler.columns.demand import job_of
from swarmlab.testing.reference_checker import NodeAccounting
from swarmlab.testing.sampled_case import SampledCase

#: Most changes of one variation, and most tasks that one change has placed again.
MAX_CHANGES = 3
MAX_PENDING = 40
#: Time between the last change and the checks, so that no guard finds a task too young.
SETTLE = api.MINUTE

_PENDING = api.TaskStatus(state=api.TaskState.PENDING)
#: Returns the changed cluster; None if this one has nothing to change in that way.
_Change = Callable[[SampledCase, random.Random], SampledCase | None]


def list_busy(states: Sequence[SampledCase]) -> Sequence[SampledCase]:
    """Return the states that are worth varying: those with tasks, if there are any."""
    return [state for state in states if state.snapshot.count(api.Task)] or states


def vary(states: Sequence[SampledCase], rng: random.Random) -> SampledCase:
    """Return one of the states after a few random changes.

    Half of the results are from a state with moves, if there is one: a mover may act in few states of its run.
    """
    moving = [state for state in states if state.has_moves]
    case = rng.choice(moving if moving and rng.random() < 0.5 else list_busy(states))
    wanted = len(case.story) + rng.randint(1, MAX_CHANGES)
    for change in rng.sample(_CHANGES, len(_CHANGES)):
        if len(case.story) < wanted and (changed := change(case, rng)) is not None:
            case = changed.with_wait(SETTLE)
    return case


def list_unusual(case: SampledCase, rng: random.Random) -> Iterator[SampledCase]:
    """Yield the cluster with each thing that an author's scenario seldom has, but a real cluster may."""
    view = case.snapshot
    found = [_add_unlabelled_service(case)]
    if ready := _list_ready(case):
        model = ready[0]
        bare = replace(model, spec=replace(model.spec, annotations=api.Annotations()))
        empty = replace(model, description=replace(_describe(model), resources=api.Resources()))
        for node, oddity in ((bare, "a node without labels"), (empty, "a node without CPUs or memory")):
            joined = case.with_change(f"{oddity} joins", _copy_node(case, node), oddity=oddity)
            found.append(_add_tasks(joined, rng) or joined)
        stops = [action for node in ready for action in _close_node(case, _with_state(node, api.NodeState.DOWN))]
        found.append(case.with_change("all nodes fail", stops, oddity="no ready node"))
    removals: list[api.Action] = [api.Delete(api.Task, task.id) for task in view.tasks()]
    removals += [api.Delete(api.Service, service.id) for service in view.services()]
    found.append(case.with_change("all services are removed", removals, oddity="no tasks"))
    yield from (one.with_wait(SETTLE) for one in found if one is not None)


# Nodes


def _join_node(case: SampledCase, rng: random.Random) -> SampledCase | None:
    if not (ready := _list_ready(case)):
        return None
    model = rng.choice(ready)
    return case.with_change(f"a node like {api.node_name(model)} joins", _copy_node(case, model))


def _lose_node(case: SampledCase, rng: random.Random) -> SampledCase | None:
    if len(ready := _list_ready(case)) < 2:
        return None
    node = rng.choice(ready)
    drained = replace(node, spec=replace(node.spec, availability=api.Availability.DRAIN))
    closed, what = rng.choice(((_with_state(node, api.NodeState.DOWN), "fails"), (drained, "is drained")))
    return case.with_change(f"{api.node_name(node)} {what}", _close_node(case, closed))


def _empty_node(case: SampledCase, rng: random.Random) -> SampledCase | None:
    used = [node for node in _list_ready(case) if any(task.node_id == node.id for task in _list_loose(case))]
    if not used:
        return None
    node = rng.choice(used)
    others = [one.id for one in _list_ready(case) if one is not node]
    tasks = [task for task in _list_loose(case) if task.node_id == node.id]
    text = f"the tasks of {api.node_name(node)} run on other nodes"
    return _relocate(case, text, tasks, lambda: rng.sample(others, len(others)))


def _enlarge_node(case: SampledCase, rng: random.Random) -> SampledCase | None:
    if not (ready := _list_ready(case)):
        return None
    node = rng.choice(ready)
    old = _describe(node).resources or api.Resources()
    larger = replace(old, nano_cpus=2 * old.nano_cpus, memory_bytes=2 * old.memory_bytes)
    update = api.Update(replace(node, description=replace(_describe(node), resources=larger)))
    return case.with_change(f"{api.node_name(node)} is twice as large", [update])


def _copy_node(case: SampledCase, model: api.Node) -> list[api.Action]:
    """Return the actions that add such a node, with a pending task of each global service that the model has."""
    number = case.snapshot.count(api.Node) + 1
    description = replace(_describe(model), hostname=f"{api.node_name(model)}-like{number}")
    node = replace(model, id=api.NodeId(f"node{number}v{case.snapshot.version}"), description=description)
    bound = [task for task in case.snapshot.tasks_on(model.id) if _is_bound(task)]
    return [api.Create(node), *(api.Create(_to_pending(case, task, node=node.id)) for task in bound)]


def _close_node(case: SampledCase, node: api.Node) -> list[api.Action]:
    """Return the actions that store the node, which takes no tasks, and replace those that it has."""
    actions: list[api.Action] = [api.Update(node)]
    for task in case.snapshot.tasks_on(node.id):
        actions.append(api.Delete(api.Task, task.id))
        if not _is_bound(task) and not job_of(task):
            actions.append(api.Create(_to_pending(case, task)))
    return actions


def _list_ready(case: SampledCase) -> list[api.Node]:
    return [node for node in case.snapshot.nodes() if api.node_takes_tasks(node)]


def _describe(node: api.Node) -> api.NodeDescription:
    return node.description or api.NodeDescription()


def _with_state(node: api.Node, state: api.NodeState) -> api.Node:
    return replace(node, status=replace(node.status, state=state))


# Tasks


def _add_tasks(case: SampledCase, rng: random.Random) -> SampledCase | None:
    if not (tasks := _list_loose(case)):
        return None
    model, count = rng.choice(tasks), rng.randint(1, 6)
    last = max((task.slot for task in case.snapshot.tasks_of(model.service_id)), default=0)
    new = [_to_pending(case, model, last + number if model.slot else 0, number) for number in range(1, count + 1)]
    text = f"{model.service_annotations.name} gets {count_of(count, 'more task')}"
    return case.with_change(text, [*map(api.Create, new)])


def _remove_task(case: SampledCase, rng: random.Random) -> SampledCase | None:
    tasks = [task for task in _list_loose(case) if not task.slot or len(case.snapshot.tasks_of(task.service_id)) > 1]
    if not tasks:
        return None
    task = rng.choice(tasks)
    return case.with_change(f"{task.service_annotations.name} loses a task", [api.Delete(api.Task, task.id)])


def _place_again(case: SampledCase, rng: random.Random) -> SampledCase | None:
    if not (tasks := [task for task in _list_loose(case) if task.node_id]):
        return None
    name = rng.choice(tasks).service_annotations.name
    own = [task for task in tasks if task.service_annotations.name == name]
    chosen, what = rng.choice(((tasks, "all tasks"), (own, f"the tasks of {name}")))
    if len(chosen) > MAX_PENDING:
        chosen, what = rng.sample(chosen, MAX_PENDING), f"{MAX_PENDING} of {what}"
    actions: list[api.Action] = [api.Delete(api.Task, task.id) for task in chosen]
    actions += [api.Create(_to_pending(case, task)) for task in chosen]
    return case.with_change(f"{what} are placed again", actions)


def _scatter_tasks(case: SampledCase, rng: random.Random) -> SampledCase | None:
    nodes = [node.id for node in _list_ready(case)]
    return _relocate(case, "the tasks run on random nodes", _list_loose(case), lambda: rng.sample(nodes, len(nodes)))


def _crowd_tasks(case: SampledCase, rng: random.Random) -> SampledCase | None:
    nodes = [node.id for node in _list_ready(case)]
    rng.shuffle(nodes)
    return _relocate(case, "the tasks crowd on few nodes", _list_loose(case), lambda: nodes)


def _relocate(
    case: SampledCase, text: str, tasks: Sequence[api.Task], list_nodes: Callable[[], Sequence[api.NodeId]]
) -> SampledCase | None:
    """Put each running task on the first of `list_nodes` that can take it. The rules of plugins are not read."""
    accounting, actions = NodeAccounting(case.snapshot.nodes(), case.snapshot.tasks()), []
    for task in tasks:
        if task.node_id and not task.assigned_generic_resources:
            accounting.add_task(task, task.node_id, -1)
            target = next((node for node in list_nodes() if not accounting.objection(task, node)), task.node_id)
            accounting.add_task(task, target)
            if target != task.node_id:
                actions.append(api.Update(replace(task, node_id=target)))
    return case.with_change(text, actions) if actions else None


def _free_single_replicas(case: SampledCase, _: random.Random) -> SampledCase | None:
    """Lift the guard that most often hides all tasks of a small scenario from its mover."""
    actions = []
    for service in case.snapshot.services():
        names = service.spec.annotations
        if service.spec.replicated == api.ReplicatedService(1) and MoveRules.ALLOW not in names.labels:
            names = replace(names, labels={**names.labels, MoveRules.ALLOW: ONE_REPLICA})
            actions.append(api.Update(replace(service, spec=replace(service.spec, annotations=names))))
    return case.with_change("single replicas may move", actions) if actions else None


def _add_unlabelled_service(case: SampledCase) -> SampledCase | None:
    model = next((task for task in _list_loose(case) if task.service_id), None)
    if model is None or (service := case.snapshot.service(model.service_id)) is None:
        return None
    names = api.Annotations(f"other-than-{api.name_of(service)}")
    spec = replace(service.spec, annotations=names, replicated=api.ReplicatedService(0))
    service = replace(service, id=api.ServiceId("otherservice"), spec=spec)
    model = replace(model, service_id=service.id, service_annotations=names)
    tasks = [_to_pending(case, model, slot, slot) for slot in (1, 2)]
    oddity = "a service without labels"
    return case.with_change(f"{oddity} is deployed", [api.Create(service), *map(api.Create, tasks)], oddity=oddity)


def _is_bound(task: api.Task) -> bool:
    """Return whether the task belongs to its node, as that of a global service does."""
    return bool(task.service_id) and not task.slot and bool(task.node_id)


def _list_loose(case: SampledCase) -> list[api.Task]:
    """Return the tasks that could be on any node, and are no part of a job."""
    tasks = case.snapshot.tasks()
    return [task for task in tasks if not (_is_bound(task) or job_of(task)) and task.job_iteration is None]


def _to_pending(
    case: SampledCase, model: api.Task, slot: int | None = None, number: int = 0, node: str = ""
) -> api.Task:
    """Return a new task like the model, by default in its slot. `number` tells several of them apart."""
    return replace(
        model,
        id=api.TaskId(f"{model.id}v{case.snapshot.version}n{number}"),
        slot=model.slot if slot is None else slot,
        node_id=api.NodeId(node),
        status=_PENDING,
        assigned_generic_resources=(),
    )


# Usage and time


def _change_usage(case: SampledCase, rng: random.Random) -> SampledCase | None:
    running = [task for task in case.snapshot.tasks() if task.status.state is api.TaskState.RUNNING]
    if case.usage is None or not running:
        return None
    name = rng.choice(running).service_annotations.name
    slots = to_slots([task for task in running if task.service_annotations.name == name])
    factor, words = rng.choice(((0.0, "nothing"), (0.5, "half as much"), (3.0, "three times as much")))
    usage = UsageHistory(case.usage.source, case.usage.interval)
    for one in case.usage.samples:
        is_changed = np.isin(one.slots, slots) & (one.amounts > 0)
        usage.samples += (one._replace(amounts=np.where(is_changed, np.round(one.amounts * factor), one.amounts)),)
    return case.with_change(f"{name} uses {words}").with_usage(usage)


def _pass_time(case: SampledCase, rng: random.Random) -> SampledCase:
    hours, words = rng.choice(((1, "an hour passes"), (60, "60 hours pass"), (365 * 24, "a year passes")))
    return case.with_change(words).with_wait(hours * api.HOUR)


_CHANGES: tuple[_Change, ...] = (
    *(_join_node, _lose_node, _empty_node, _enlarge_node),
    *(_add_tasks, _remove_task, _place_again, _scatter_tasks, _crowd_tasks, _free_single_replicas),
    *(_change_usage, _pass_time),
)
