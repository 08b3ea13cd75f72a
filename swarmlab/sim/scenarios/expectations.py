"""Expectations of a scenario, among them convergence: store, nodes and managers agree, and nothing is left to do."""

from collections import Counter
from collections.abc import Iterator

from swarmlab import api
from swarmlab.api.quantities import format_duration
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.facts.task_states import is_excluded, is_live
from swarmlab.scheduling.moves import is_move
from swarmlab.scheduling.rebalancer import load_state
from swarmlab.sim.checkers import convergence_errors, hostname, is_schedulable, running_by_node
from swarmlab.sim.cluster import SimCluster, SimWorker
from swarmlab.sim.scenarios.scenario import Expectation

#: Time without commits after which a cluster can count as converged.
QUIET = api.Duration(60 * api.SECOND)


def failed_expectations(
    expected: Expectation,
    cluster: SimCluster,
    moves: int,
    restarts: int,
    plan: api.RebalancePlan | None,
    applied: bool | None,
) -> Iterator[str]:
    """Yield a text for each expectation that does not hold.

    `moves` and `restarts` are numbers so far, `plan` the last one that was requested, and `applied` whether one was
    accepted.
    """
    view = cluster.view
    table = running_by_node(view)
    for name, counts in expected.tasks.items():
        wanted = {node: count for node, count in sorted(counts.items()) if count}
        if table.get(name, {}) != wanted:
            yield f"tasks of {name} run on {table.get(name, {})}, expected {wanted}"
    for name, counts in expected.on.items():
        for node, count in counts.items():
            if table.get(name, {}).get(node, 0) != count:
                yield f"{table.get(name, {}).get(node, 0)} tasks of {name} run on {node}, expected {count}"
    for name, count in expected.running.items():
        if sum(table.get(name, {}).values()) != count:
            yield f"{sum(table.get(name, {}).values())} tasks of {name} run, expected {count}"
    nodes = [hostname(node) for node in view.nodes() if is_schedulable(node)]
    for name, most in expected.spread.items():
        each = [table.get(name, {}).get(node, 0) for node in nodes]
        if not each:
            yield f"no node may run tasks of {name}, expected max - min <= {most}"
        elif max(each) - min(each) > most:
            yield f"tasks of {name} run as {dict(zip(nodes, each, strict=True))}, expected max - min <= {most}"
    for name, count in expected.pending.items():
        pending = _pending_tasks(view, name)
        if len(pending) != count:
            yield f"{len(pending)} tasks of {name} are pending, expected {count}"
    for name, text in expected.reason.items():
        reasons = sorted({task.status.err for task in _pending_tasks(view, name)})
        if not any(text in reason for reason in reasons):
            yield f"tasks of {name} wait because of {reasons}, expected {text!r}"
    for name, count in expected.completed.items():
        completed = [
            task for task in view.tasks_of(find_service(view, name).id) if task.status.state == api.TaskState.COMPLETE
        ]
        if len(completed) != count:
            yield f"{len(completed)} tasks of {name} completed, expected {count}"
    for name, word in expected.update.items():
        status = find_service(view, name).update_status
        state = (status.state if status is not None else api.UpdateState.UNKNOWN).name.lower().replace("_", "-")
        if state != word:
            yield f"the update of {name} is {state}, expected {word}"
    if expected.moves is not None and moves != expected.moves:
        yield f"{moves} moves, expected {expected.moves}"
    if expected.moves_at_most is not None and moves > expected.moves_at_most:
        yield f"{moves} moves, expected at most {expected.moves_at_most}"
    shown = len(plan.moves) if plan is not None else None
    if expected.planned is not None and shown != expected.planned:
        yield f"{shown} moves planned, expected {expected.planned}"
    if expected.applied is not None and applied != expected.applied:
        yield f"the plan was {'accepted' if applied else 'not accepted'}, expected the opposite"
    halted = load_state(view).halted
    if expected.halted is not None and bool(halted) != expected.halted:
        yield (
            f"the rebalancer halted: {halted}, expected no halt"
            if halted
            else "the rebalancer did not halt, expected a halt"
        )
    if expected.restarts is not None and restarts != expected.restarts:
        yield f"{restarts} restarts, expected {expected.restarts}"
    if expected.at_rest:
        yield from unsettled_reasons(cluster)


def find_service(view: Snapshot, name: str) -> api.Service:
    """Return the service with this name. Raises `NotFound` if no service has this name."""
    service = view.by_name(api.Service, name)
    if service is None:
        raise api.NotFound(f"service {name!r} not found")
    return service


def _pending_tasks(view: Snapshot, name: str) -> list[api.Task]:
    return [
        task
        for task in view.tasks_of(find_service(view, name).id)
        if task.status.state <= api.TaskState.PENDING and is_live(task) and not is_move(task)
    ]


def unsettled_reasons(cluster: SimCluster) -> Iterator[str]:
    """Yield the reasons why the cluster has not converged; none if it has."""
    view = cluster.view
    yield from convergence_errors(view)
    quiet = api.between(cluster.last_commit, cluster.events.now)
    if quiet < QUIET:
        yield f"the last commit was {format_duration(quiet)} ago, wanted {format_duration(QUIET)} without commits"
    for worker in cluster.workers:
        if view.node(worker.node_id) is not None:
            yield from _node_differences(worker, view)
    for task in view.tasks():
        if not is_excluded(task):
            yield from _task_differences(task)
    yield from _excess_history(view)
    yield from cluster.managers.unsettled_reasons()


def _node_differences(worker: SimWorker, view: Snapshot) -> Iterator[str]:
    """Yield differences between the tasks on a node and those in the store."""
    on_node = view.tasks_on(worker.node_id)
    stored = {task.id for task in on_node if task.status.state == api.TaskState.RUNNING}
    running = set(worker.executor.running)
    for task in sorted(stored - running):
        yield f"task {task} is RUNNING in the store, but node {worker.name} does not run it"
    for task in sorted(running - stored):
        yield f"node {worker.name} runs task {task}, which is not RUNNING there in the store"
    for task in sorted(set(worker.executor.leftovers) - {task.id for task in on_node}):
        yield f"node {worker.name} still has data of task {task}, which is not on that node in the store"


def _task_differences(task: api.Task) -> Iterator[str]:
    state, desired = task.status.state, task.desired_state
    if (state <= api.TaskState.RUNNING and desired > api.TaskState.COMPLETE) or state < min(
        desired, api.TaskState.RUNNING
    ):
        yield f"task {task.id} is {state.name}, wanted {desired.name}"


def _excess_history(view: Snapshot) -> Iterator[str]:
    """Yield slots with more ended tasks than the task history limit allows."""
    ended: Counter[tuple[api.ServiceId, int, api.NodeId]] = Counter()
    for task in view.tasks():
        service = view.service(task.service_id)
        if service is None or task.status.state <= api.TaskState.RUNNING:
            continue
        if service.job_status is not None and task.status.state == api.TaskState.COMPLETE:
            continue  # completed tasks are the result of a job
        of_nodes = service.spec.global_ is not None or service.spec.global_job is not None
        ended[service.id, task.slot, task.node_id if of_nodes else api.NodeId("")] += 1
    for (service_id, slot, node_id), count in sorted(ended.items()):
        service = view.service(service_id)
        assert service is not None
        attempts = api.restart_policy(service.spec.task).max_attempts
        limit = attempts + 1 if attempts else api.task_history_limit(view.cluster())
        if limit >= 0 and count > max(limit, 1):
            name = service.spec.annotations.name
            yield f"slot {node_id or slot} of service {name} has {count} ended tasks, the history limit is {limit}"
