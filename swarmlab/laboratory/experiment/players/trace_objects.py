"""Converts the machines, task kinds and jobs of a trace to objects of the store."""

from collections import Counter
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.images import NO_IMAGE, without_digest
from swarmlab.api.label_keys import to_label_key
from swarmlab.api.quantities import format_duration
from swarmlab.framework.store import Snapshot
from swarmlab.laboratory.traces import TaskKind, TraceJob, TraceMachine
from swarmlab.laboratory.traces.jobs import MAX_JOB_TASKS
from swarmlab.laboratory.traces.nodes.machines import to_node_labels
from swarmlab.laboratory.traces.trace import is_global
from swarmlab.plugin import JobNode, PlacedJob, TaskStart
from swarmlab.plugin.names import NodeLabels
from swarmlab.plugin.run_times import RUN_TIME_LABEL
from swarmlab.scheduling.facts.constraint import Constraints
from swarmlab.scheduling.facts.job_labels import JOB_LABEL, PRIORITY_LABEL, QUEUE_LABEL, USER_LABEL
from swarmlab.scheduling.scheduler.columns.demand import to_group
from swarmlab.scheduling.scheduler.views.view import SchedulerView

_PENDING = api.TaskStatus(state=api.TaskState.PENDING)


def node_of(machine: TraceMachine, node_id: api.NodeId, state: api.NodeState = api.NodeState.READY) -> api.Node:
    """Convert a machine to a node, with the labels that nodes usually have.

    Raises:
        InvalidSpec: A resource is negative.
    """
    resources = machine.resources
    if min(resources.nano_cpus, resources.memory_bytes) < 0:
        raise api.InvalidSpec(
            f"machine {machine.name}: {resources.nano_cpus / 1e9:g} CPUs and {resources.memory_bytes} bytes of memory, "
            "wanted: 0 or more"
        )
    return api.Node(
        id=node_id,
        spec=api.NodeSpec(annotations=api.Annotations(labels=to_node_labels(machine))),
        status=api.NodeStatus(state=state),
        description=api.NodeDescription(hostname=machine.name, resources=resources),
    )


class _JobNodeLabels(NodeLabels):
    """Labels that take each of their names. A missing one is not recorded: models of speeds read optional labels."""

    def _find(self, key: str) -> str | None:
        return dict.get(self, to_label_key(key)) if isinstance(key, str) else None


def _to_job_node(node: api.Node, tasks: int) -> JobNode:
    return JobNode(name=api.node_name(node), labels=_JobNodeLabels(node.spec.annotations.labels), tasks=tasks)


def to_task_start(task: api.Task, node: api.Node, elapsed: api.Duration) -> TaskStart:
    """Return a start as the hook `swarmlab_start_delay` sees it."""
    image = without_digest(task.spec.container.image) if task.spec.container else NO_IMAGE
    return TaskStart(
        service=task.service_annotations.name,
        image="" if image == NO_IMAGE else image,
        labels=task.service_annotations.labels,
        node=_to_job_node(node, 1),
        seconds=elapsed / api.SECOND,
    )


def placed_job(job: TraceJob, tasks: Sequence[api.Task], view: Snapshot, count: int) -> PlacedJob:
    """Return a job as the hook `swarmlab_speed` sees it. Its tasks are on nodes. `count`: as in the workload."""
    nodes = [
        _to_job_node(node, count)
        for node_id, count in Counter(task.node_id for task in tasks).items()
        if (node := view.node(node_id)) is not None and node.description is not None
    ]
    labels = {key: value for task in tasks for key, value in task.service_annotations.labels.items()}
    return to_placed_job(job, labels, nodes, count)


def to_placed_job(job: TraceJob, labels: Mapping[str, str], nodes: Sequence[JobNode], count: int) -> PlacedJob:
    """Return a job on these nodes."""
    return PlacedJob(
        name=job.name,
        user=job.user,
        queue=job.queue,
        priority=job.priority,
        labels=labels,
        size=sum(node.tasks for node in nodes),
        count=count,
        nodes=tuple(sorted(nodes, key=lambda node: node.name)),
    )


def fill_nodes(view: SchedulerView, nodes: Sequence[api.Node], kind: TaskKind) -> list[JobNode]:
    """Return each of the nodes that has room for such tasks, with as many as it can hold."""
    group = to_group(f"kind:{kind}", api.Task(spec=task_spec(kind)), None, MAX_JOB_TASKS)
    room = dict(zip(view.nodes.ids, view.capacity(view.register_group(group)).tolist(), strict=True))
    usable = [node for node in nodes if room[node.id]]
    return [_to_job_node(one, room[one.id]) for one in usable]


def take_nodes(full_nodes: Sequence[JobNode], size: int) -> list[JobNode]:
    """Return the nodes of a job that fills these in their order. The last one takes all other tasks."""
    for place, node in enumerate(full_nodes):
        if size <= node.tasks or node is full_nodes[-1]:
            return [*full_nodes[:place], JobNode(name=node.name, labels=node.labels, tasks=size)]
        size -= node.tasks
    return []


def task_spec(kind: TaskKind) -> api.TaskSpec:
    """Convert a task kind to a task spec.

    Raises:
        InvalidSpec: A resource is negative, or a constraint is invalid.
    """
    resources = kind.resources
    if min(resources.nano_cpus, resources.memory_bytes, kind.max_replicas) < 0:
        raise api.InvalidSpec(
            f"tasks of {kind.name}: {resources.nano_cpus / 1e9:g} CPUs, {resources.memory_bytes} bytes of memory, at "
            f"most {kind.max_replicas} on a node; wanted: 0 or more"
        )
    if kind.constraints:
        try:
            Constraints.parse(kind.constraints)
        except api.InvalidSpec as error:
            raise api.InvalidSpec(f"tasks of {kind.name}: {error}") from error
    task = kind.rules.task if kind.rules else api.TaskSpec(container=api.ContainerSpec(image=NO_IMAGE))
    if kind.image:
        task = replace(task, container=replace(task.container or api.ContainerSpec(), image=kind.image))
    return replace(
        task,
        resources=replace(task.resources or api.ResourceRequirements(), reservations=resources),
        placement=replace(
            task.placement or api.Placement(), constraints=kind.constraints, max_replicas=kind.max_replicas
        ),
    )


def service_spec(kind: TaskKind, replicas: int) -> api.ServiceSpec:
    """Convert a task kind to a service with this number of replicas. Raises the same exceptions as `task_spec`."""
    return replace(
        kind.rules or api.ServiceSpec(),
        annotations=api.Annotations(name=kind.name, labels=kind.labels),
        task=task_spec(kind),
        replicated=None if is_global(kind) else api.ReplicatedService(replicas),
    )


def pending_task(kind: TaskKind, spec: api.TaskSpec, job: TraceJob | None, labels: Mapping[str, str]) -> api.Task:
    """Return a task without an id and a service, with these task labels. A job declares its requested time."""
    task = api.Task(
        spec=spec,
        annotations=api.Annotations(labels=labels),
        service_annotations=api.Annotations(name=kind.name, labels=kind.labels),
        desired_state=api.TaskState.RUNNING,
        # The task needs no network, so the allocator can be skipped.
        status=_PENDING,
    )
    if job is None:
        return task
    own = {JOB_LABEL: job.name, USER_LABEL: job.user, QUEUE_LABEL: job.queue, PRIORITY_LABEL: str(job.priority)}
    return replace(
        task,
        annotations=api.Annotations(labels={**labels, **own}),
        service_annotations=api.Annotations(name=kind.name, labels=job_labels(kind, job)),
    )


def job_labels(kind: TaskKind, job: TraceJob) -> Mapping[str, str]:
    """Return the labels that strategies and plugins see on the tasks of a job."""
    return {**kind.labels, RUN_TIME_LABEL: format_duration(job.requested)} if job.requested else kind.labels
