"""Explanations: why a task is on its node, or why it has none."""

from collections import Counter
from collections.abc import Callable, Sequence
from datetime import UTC, datetime

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.kubernetes.rules import pod_rules
from swarmlab.formats.kubernetes.store_labels import HINT
from swarmlab.plugin import Group, Ints, Proof, Refusals
from swarmlab.scheduling.facts.data_nodes import list_remedies
from swarmlab.scheduling.facts.job_labels import HELD_NODE, STOPPED
from swarmlab.scheduling.facts.pending_causes import NEVER_FITS, TURN, read_cause, waits_for_data
from swarmlab.scheduling.facts.service_health import describe_update, is_pod
from swarmlab.scheduling.facts.task_states import SlotKey, is_excluded, tasks_at
from swarmlab.scheduling.moves import MOVE_REASON, MOVE_TO, REPLACES, is_stop_first
from swarmlab.scheduling.orchestrator.slots import find_delay_end, restart_time
from swarmlab.scheduling.scheduler.columns.demand import is_active, occupies_node, room_of, to_group
from swarmlab.scheduling.scheduler.explain.suggestions import suggest_changes
from swarmlab.scheduling.scheduler.pending.pending_tasks import OBSERVED
from swarmlab.scheduling.scheduler.rounds.gangs import GANG
from swarmlab.scheduling.scheduler.rounds.steps import RETURN_GROUP
from swarmlab.scheduling.scheduler.rules.filters import count_shortages, pending_reason, refusal_texts
from swarmlab.scheduling.scheduler.views.decision_history import (
    DecisionRecord,
    NodeEvaluation,
    RefusalCount,
    count_refusals,
    refused_rows,
)
from swarmlab.scheduling.scheduler.views.object_views import to_service_view
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Most nodes that an explanation lists.
MAX_LISTED_NODES = 50
#: {`schedulerName` of a pod: the scheduler in words}
_SCHEDULERS = {"default-scheduler": "kube-scheduler", "swarmlab": "another process of swarmlab"}


# Helpers for explaining pods whose nodes another scheduler chooses.
def other_scheduler(task: api.Task) -> str:
    """Return the name of the scheduler that chooses a pod's node; empty if this process does."""
    name = task.annotations.labels.get(OBSERVED)
    return "" if name is None else _SCHEDULERS.get(name, f"the scheduler {name}")


def describe_observed_pod(task: api.Task, where: str) -> str:
    """Return a summary that says which scheduler chose a pod's node, for a pod without a recorded decision."""
    scheduler, hint = other_scheduler(task), task.annotations.labels.get(HINT)
    if task.status.state is api.TaskState.ASSIGNED and scheduler:
        return f"nominated for {where}, where {scheduler} will try it first"
    if hint not in (None, task.node_id):
        return f"on {where}, which kube-scheduler chose; it did not follow the hint to {hint}"
    return f"on {where}, which {scheduler} chose" if scheduler else f"on {where}; the reasons are no longer known"


def describe_unknown_causes(task: api.Task) -> str:
    """Return a summary suffix with possible reasons why a pod is pending although a node passes all filters."""
    rules = pod_rules(task.service_annotations.labels)
    parts = [f"not modeled: {', '.join(rules.unmodelled)}"] if rules is not None and rules.unmodelled else []
    parts += [f"its scheduler reports: {task.status.err}"] if other_scheduler(task) and task.status.err else []
    return "".join(f"; {part}" for part in parts)


def explain_task(task_id: api.TaskId, view: SchedulerView, record: DecisionRecord | None) -> api.Explanation:
    """Explain the last decision about the task. For a pending task, list why each node refuses it now.

    Raises:
        NotFound: The view has no such task.
    """
    task = view.snapshot.task(task_id)
    if task is None:
        raise api.NotFound(f"task {task_id} not found")
    service = view.snapshot.service(task.service_id) if task.service_id else None
    if task.status.state > api.TaskState.RUNNING:
        explanation = _explain_ended(task, view)
    elif task.status.state < api.TaskState.ASSIGNED:
        explanation = _explain_pending(task, service, view, record)
    else:
        explanation = _explain_assigned(task, view, record)
    annotations = service.spec.annotations if service is not None else task.service_annotations
    decided = record if explanation.verdict != "ended" else None
    return replace(
        explanation,
        service_name=annotations.name,
        node_id=task.node_id,
        hostname=_hostname(view, task.node_id),
        strategy=decided.strategy if decided is not None else "",
        version=decided.version if decided is not None else 0,
        decided_at=decided.at if decided is not None else None,
        story=tuple(_task_history(task, view, record)),
    )


def explain_observed_task(task_id: api.TaskId, view: SchedulerView, record: DecisionRecord | None) -> api.Explanation:
    """Explain a task that another scheduler places. `record` is what the strategy would do. Raises `NotFound`."""
    found = explain_task(task_id, view, record)
    task = view.snapshot.task(task_id)
    assert task is not None, "it was found before"
    if found.verdict != "placed" or MOVE_TO in task.annotations.labels or is_pod(task):
        return found
    summary = f"on {found.hostname}, which the swarm's own managers chose"
    chosen = [node for node in found.nodes if node.placed]
    if any(node.node_id == found.node_id for node in chosen):
        summary += f"; strategy {found.strategy} would have chosen it, too"
    elif chosen:
        summary += f"; strategy {found.strategy} would have chosen {chosen[0].hostname}"
    return replace(found, summary=summary, story=tuple(_task_history(task, view, None)))


def explain_service(
    service_id: api.ServiceId,
    view: SchedulerView,
    find_record: Callable[[api.TaskId], DecisionRecord | None],
    strategy: str,
    formula: str,
) -> api.ServiceExplanation:
    """Explain where the tasks of the service are, and why some are pending.

    Args:
        service_id: The service.
        view: The cluster.
        find_record: Returns the last decision about a task.
        strategy: Name of the present strategy.
        formula: How the strategy describes its order.

    Raises:
        NotFound: The view has no such service.
    """
    service = view.snapshot.service(service_id)
    if service is None:
        raise api.NotFound(f"service {service_id} not found")
    tasks = [task for task in view.snapshot.tasks_of(service_id) if is_active(task)]
    there = Counter(task.node_id for task in tasks if occupies_node(task))
    waiting = _waiting_tasks([task for task in tasks if task.status.state <= api.TaskState.RUNNING], view, find_record)
    running = sum(task.status.state == api.TaskState.RUNNING for task in tasks)
    excluded = sum(map(is_excluded, tasks))
    wanted = len(tasks) - excluded if api.mode_of(service.spec).is_global else to_service_view(service).replicas
    group = view.register_group(replace(view.group_of(service_id), id=f"explain:{service_id}"))
    refused = view.refusals(group)
    open_nodes = int((view.capacity(group) > 0).sum())
    parts = [f"{describe_running(running, wanted)}, on {len(there)} node{'' if len(there) == 1 else 's'}"]
    if excluded:
        parts.append("1 node is excluded" if excluded == 1 else f"{excluded} nodes are excluded")
    if count := sum(one.tasks for one in waiting) - excluded:
        parts.append("1 task is pending" if count == 1 else f"{count} tasks are pending")
    parts.append(f"{open_nodes} of {len(view.nodes)} nodes could take one more")
    records = filter(None, (find_record(task.id) for task in tasks))
    others = sorted({record.strategy for record in records if record.placed} - {strategy, ""})
    parts += [f"strategy {' and '.join(others)} placed tasks of it, not {strategy}"] if others else []
    schedulers = set(map(other_scheduler, tasks))
    if schedulers and "" not in schedulers and not any(HINT in task.annotations.labels for task in tasks):
        strategy, formula = f"none of this process; {' or '.join(sorted(schedulers))} chooses the nodes", ""
    status = service.update_status
    if status is not None and status.state.name not in ("UNKNOWN", "COMPLETED", "ROLLBACK_COMPLETED"):
        parts.append(f"its {describe_update(status.state.name.lower())}: {status.message}")
    return api.ServiceExplanation(
        service_id=service_id,
        service_name=service.spec.annotations.name,
        mode=api.mode_of(service.spec).value,
        wanted=wanted,
        running=running,
        summary="; ".join(parts),
        strategy=strategy,
        formula=formula,
        weights={score.plugin: score.weight for score in view.score_parts(group)},
        placement=tuple(
            api.TasksOnNode(node_id=node, hostname=_hostname(view, node), tasks=count)
            for node, count in sorted(there.items(), key=lambda entry: (-entry[1], entry[0]))
        ),
        waiting=waiting,
        open_nodes=open_nodes,
        nodes=len(view.nodes),
        refused=_to_refused_nodes(count_refusals(refused, refused_rows(refused))),
    )


def describe_running(running: int, wanted: int) -> str:
    """Return the first part of a service's summary, such as "2 of 3 running"."""
    return f"{running} of {wanted} running"


def _waiting_tasks(
    tasks: Sequence[api.Task], view: SchedulerView, find_record: Callable[[api.TaskId], DecisionRecord | None]
) -> tuple[api.WaitingTasks, ...]:
    """Return the tasks that wait for something, grouped by reason. Equal tasks share one explanation."""
    found: dict[tuple[str, str], list[api.Task]] = {}
    explanations: dict[tuple[str, str], api.Explanation] = {}
    cached: dict[object, api.Explanation] = {}
    for task in tasks:
        if task.status.state >= api.TaskState.RUNNING:
            continue
        key = (task.status.state, task.status.err, task.spec_version, task.node_id, task.desired_state)
        if key not in cached:
            cached[key] = explain_task(task.id, view, find_record(task.id))
        explanation = cached[key]
        if explanation.verdict in ("forbidden", "throttled", "pending"):
            found.setdefault((explanation.verdict, explanation.summary), []).append(task)
            explanations.setdefault((explanation.verdict, explanation.summary), explanation)
    most = sorted(found.items(), key=lambda entry: (-len(entry[1]), entry[0]))
    return tuple(
        api.WaitingTasks(
            verdict=key[0],
            summary=_summarize_waiting(explanations[key]),
            tasks=len(waiting),
            task_id=waiting[0].id,
            suggestions=explanations[key].suggestions,
        )
        for key, waiting in most
    )


def _summarize_waiting(explanation: api.Explanation) -> str:
    """Return a pending task's summary. Without a suggestion, add the reasons of the node with the fewest refusals."""
    nearest = min(explanation.nodes, key=lambda node: len(node.refusals), default=None)
    if explanation.verdict != "forbidden" or explanation.suggestions or nearest is None or not nearest.refusals:
        return explanation.summary
    reasons = "; ".join(reason for _, reason in sorted(nearest.refusals.items()))
    return f"{explanation.summary}; on {nearest.hostname or nearest.node_id}: {reasons}"


def _to_refused_nodes(found: Sequence[RefusalCount]) -> tuple[api.RefusedNodes, ...]:
    return tuple(api.RefusedNodes(one.filters, one.nodes) for one in found)


def _to_explanation(task: api.Task, verdict: str, summary: str) -> api.Explanation:
    return api.Explanation(
        task_id=task.id,
        service_id=task.service_id,
        service_name="",
        state=task.status.state,
        desired_state=task.desired_state,
        verdict=verdict,
        summary=summary,
    )


def _explain_ended(task: api.Task, view: SchedulerView) -> api.Explanation:
    where = f" on {_hostname(view, task.node_id)}" if task.node_id else " before it had a node"
    why = task.status.err or task.status.message
    if task.status.state is api.TaskState.SHUTDOWN:
        why = task.annotations.labels.get(STOPPED, why)
    return _to_explanation(task, "ended", f"ended as {task.status.state.name}{where}{f': {why}' if why else ''}")


def _explain_pending(
    task: api.Task, service: api.Service | None, view: SchedulerView, record: DecisionRecord | None
) -> api.Explanation:
    if task.desired_state > api.TaskState.COMPLETE:
        return _to_explanation(task, "pending", f"its desired state is {task.desired_state.name}, so it needs no node")
    if task.status.state < api.TaskState.PENDING and is_pod(task):
        return _to_explanation(task, "pending", task.status.err)
    if task.status.state < api.TaskState.PENDING:
        why = f": {task.status.err}" if task.status.err else ""
        return _to_explanation(task, "pending", f"waits for the allocator{why}; the scheduler comes after it")
    if task.service_id and service is None:
        return _to_explanation(task, "pending", "its service was removed, so it needs no node")
    if waits_for_data(task):
        return replace(
            _to_explanation(task, "forbidden", task.status.err),
            suggestions=list_remedies(task),
        )
    group = view.register_group(to_group(f"explain:{task.id}", task, service, 1))
    old = view.snapshot.task(api.TaskId(task.annotations.labels.get(REPLACES, "")))
    if old is not None and occupies_node(old) and is_stop_first(task):
        view = view.with_rooms([room_of(old)], 1)
    refused = view.refusals(group)
    preassigned = task.node_id or api.NodeId(task.annotations.labels.get(MOVE_TO, ""))
    places: Ints = np.arange(len(view.nodes), dtype=np.int64)
    if preassigned:
        place = view.nodes.index(preassigned)
        places = np.array([] if place is None else [place], np.int64)
        refused = tuple(
            replace(refusal, mask=refusal.mask & np.isin(np.arange(len(view.nodes)), places)) for refusal in refused
        )
    found = count_shortages(refused)
    open_ = view.capacity(group)[places] > 0
    gang = [shortage for shortage in (record.shortages if record is not None else ()) if shortage.filter == GANG]
    candidates = f"{int(open_.sum())} of {len(places)} nodes would take it"
    verdict, summary = "forbidden", str(pending_reason(found))
    if read_cause(task).code in (TURN, NEVER_FITS):
        verdict, summary = "throttled", task.status.err
    elif task.job_iteration is not None and task.desired_state is api.TaskState.READY and open_.any():
        verdict, summary = "throttled", f"waits for the restart delay of its service; {candidates} now"
    elif open_.any() and gang:
        verdict, summary = "forbidden", f"waits for all of {gang[0].text}; {candidates} alone"
        found = (*gang, *found)
    elif open_.any():
        verdict, summary = "pending", f"waits for {other_scheduler(task) or 'the next round'}; {candidates} now"
        if record is not None and record.shortages and not record.shortages[0].nodes:
            # A shortage without nodes comes from the round itself: nodes had capacity, but the strategy used none.
            verdict, summary = "throttled", f"{record.shortages[0].text}; {candidates} now"
    if is_pod(task) and open_.any():
        summary += describe_unknown_causes(task)
    order = np.concatenate((places[open_], places[~open_]))
    return replace(
        _to_explanation(task, verdict, summary),
        shortages=found,
        refused=_to_refused_nodes(count_refusals(refused, refused_rows(refused))),
        weights={part.plugin: part.weight for part in view.score_parts(group)},
        nodes=tuple(_to_verdict(group, view, refused, place) for place in order[:MAX_LISTED_NODES].tolist()),
        nodes_left_out=max(0, len(order) - MAX_LISTED_NODES),
        suggestions=()
        if open_.any() or HELD_NODE in task.annotations.labels
        else suggest_changes(group, view, refused),
    )


def _start_delay(task: api.Task, view: SchedulerView) -> str:
    """Return what an assigned task waits for before it may start; empty if nothing."""
    if task.desired_state != api.TaskState.READY or task.status.state > api.TaskState.READY or not task.service_id:
        return ""
    key = SlotKey(task.service_id, task.slot) if task.slot else SlotKey(task.service_id, node=task.node_id)
    slot = tasks_at(view.snapshot, key)
    at = restart_time(task, slot, view.snapshot)
    if at <= view.now:
        return ""
    if find_delay_end(task, slot, view.snapshot) > view.now:
        delay = api.restart_policy(task.spec).delay
        assert delay is not None, "the default is inserted"
        return f"starts at {_format_time(at)}, after the restart delay of its service ({api.format_duration(delay)})"
    return f"starts when the task before it in its slot has stopped, at {_format_time(at)} at the latest"


def _explain_assigned(task: api.Task, view: SchedulerView, record: DecisionRecord | None) -> api.Explanation:
    explanation = _explain_decision(task, view, record)
    if why := task.annotations.labels.get(STOPPED):
        return replace(explanation, summary=f"{why}, and has its grace period to stop; {explanation.summary}")
    delayed = _start_delay(task, view)
    return (
        replace(explanation, verdict="throttled", summary=f"{delayed}; {explanation.summary}")
        if delayed
        else explanation
    )


def _explain_decision(task: api.Task, view: SchedulerView, record: DecisionRecord | None) -> api.Explanation:
    where = _hostname(view, task.node_id)
    if is_pod(task) and (record is None or not record.placed or HINT in task.annotations.labels):
        return _to_explanation(task, "placed", describe_observed_pod(task, where))
    if record is None or not record.placed:
        return _to_explanation(
            task, "placed", f"on {where}; placed before this manager became leader, so the reasons are not known"
        )
    reason = task.annotations.labels.get(MOVE_REASON)
    own = next((evaluation for evaluation in record.chosen if evaluation.node == task.node_id), None)
    details = f": {_describe_node(own)}" if own is not None else ""
    if reason is not None and MOVE_TO in task.annotations.labels:
        summary = f"moved to {where}: {reason}"
    elif record.group.startswith(RETURN_GROUP):
        summary = f"on {where}, which has its local data"
    elif not record.strategy:
        summary = f"on {where}, the node that it was created for"
    else:
        many = (
            f" ({record.placed} tasks on {record.nodes} node{'' if record.nodes == 1 else 's'})"
            if record.placed > 1
            else ""
        )
        suitable = f"{record.suitable} suitable node{'' if record.suitable == 1 else 's'}"
        by = (
            f"{' and '.join(record.deciders)}, with {record.strategy} for ties," if record.deciders else record.strategy
        )
        summary = f"{by} chose {where} from {suitable}{many}{details}"
    if record.next_best:
        best = record.next_best[0]
        summary += f"; next best {_hostname(view, best.node)}: {_describe_node(best)}"
    if record.proof is not None:
        summary += f"; {_describe_proof(record.proof)}"
    chosen = sorted(
        record.chosen, key=lambda evaluation: (evaluation.node != task.node_id, -evaluation.placed, evaluation.node)
    )
    evaluations = [*chosen, *record.next_best]
    return replace(
        _to_explanation(task, "placed", summary),
        shortages=record.shortages,
        refused=_to_refused_nodes(record.refused),
        weights=dict(record.weights),
        how=record.how,
        nodes=(
            *(
                api.NodeVerdict(
                    node_id=evaluation.node,
                    hostname=_hostname(view, evaluation.node),
                    scores=dict(evaluation.scores),
                    placed=evaluation.placed,
                    room=evaluation.room,
                    own=evaluation.service_tasks,
                    tasks=evaluation.tasks,
                    failures=evaluation.failures,
                )
                for evaluation in evaluations
            ),
            *(
                api.NodeVerdict(node_id=miss.node, hostname=_hostname(view, miss.node), refusals=dict(miss.reasons))
                for miss in record.misses
            ),
        ),
        nodes_left_out=max(0, record.nodes - len(record.chosen)),
    )


def _describe_proof(proof: Proof) -> str:
    """Return a text that says how close the plan is to the optimum, according to the solver."""
    if proof.outcome == "greedy" and proof.bound is None:
        return f"the greedy plan: {proof.why}"
    quality = {"optimal": "best", "greedy": "greedy"}.get(proof.outcome, "best known")
    found = f"the {quality} plan: {proof.goal} {proof.value:g}"
    if proof.regret:
        found += f", greedy {proof.start:g}"
    if proof.gap is not None:
        found += f", bound {proof.bound:g}, gap {proof.gap:.1%}"
    return f"{found} ({proof.why})" if proof.why else found


def _describe_node(evaluation: NodeEvaluation) -> str:
    scores = "".join(f", {scorer} {value:g}" for scorer, value in evaluation.scores)
    failures = f", {evaluation.failures} recent failures" if evaluation.failures else ""
    return f"it had {evaluation.service_tasks} tasks of the service, {evaluation.tasks} in all{failures}{scores}"


def _to_verdict(group: Group, view: SchedulerView, refused: Sequence[Refusals], place: int) -> api.NodeVerdict:
    node, nodes = view.nodes.ids[place], view.nodes
    refusals = refusal_texts(group, view.table, refused, place)
    parts = () if refusals else view.score_parts(group)
    return api.NodeVerdict(
        node_id=node,
        hostname=_hostname(view, node),
        refusals=refusals,
        scores={part.plugin: round(float(part.weight * part.values[place]), 6) for part in parts},
        room=int(view.capacity(group)[place]),
        own=int(nodes.tasks_of(group.service)[place]),
        tasks=int(nodes.tasks[place]),
        failures=int(nodes.failures_of(group)[place]),
    )


def _task_history(task: api.Task, view: SchedulerView, record: DecisionRecord | None) -> list[str]:
    lines = []
    if task.meta.created_at is not None:
        lines.append(
            f"{_format_time(task.meta.created_at)} created for {task.service_annotations.name or 'no service'}"
        )
    if record is not None and record.placed and task.node_id:
        by = f" by {record.strategy}" if record.strategy else ""
        lines.append(
            f"{_format_time(record.at)} ASSIGNED to {_hostname(view, task.node_id)}{by}, on version {record.version}"
        )
    status = task.status
    if status.timestamp is not None and status.state != api.TaskState.ASSIGNED:
        words = ": ".join(text for text in (status.message, status.err) if text)
        lines.append(f"{_format_time(status.timestamp)} {status.state.name}{f' {words}' if words else ''}")
    return lines


def _format_time(instant: api.Instant) -> str:
    moment = datetime.fromtimestamp(instant // 1_000_000_000, UTC)
    return f"{moment:%Y-%m-%dT%H:%M:%S}.{instant % 1_000_000_000 // 1_000_000:03}Z"


def _hostname(view: SchedulerView, node_id: api.NodeId) -> str:
    node = view.snapshot.node(node_id) if node_id else None
    return (api.node_name(node) if node is not None else "") or node_id
