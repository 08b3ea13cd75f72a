"""Harness of the control API: requests are committed at once."""

import random
from typing import Any

from swarmlab import api
from swarmlab.framework.store import EMPTY, apply


class ApiHarness:
    """The state after the requests so far. Each commit is a second after the last one."""

    def __init__(self) -> None:
        self.view = EMPTY
        self.ids = random.Random(7)
        self.now = api.Instant(1_000_000_000)

    def commit[T](self, answered: tuple[api.Changes, T]) -> T:
        """Commit the changes of a request, and return its answer."""
        changes, answer = answered
        applied = apply(self.view, changes.groups, self.now, self.view.version + 1)
        assert not applied.refused, applied.refused
        self.view = applied.snapshot
        self.now = api.Instant(self.now + 1_000_000_000)
        return answer

    def put(self, *objects: api.StoreObject) -> None:
        """Create objects without a request."""
        self.commit((api.Changes.atomic(*map(api.Create, objects)), None))


def spec(name: str = "web", replicas: int = 2, task: api.TaskSpec | None = None, **more: Any) -> api.ServiceSpec:
    """Return a small replicated service."""
    labels = more.pop("labels", {})
    if not {"global_", "replicated_job", "global_job"} & more.keys():
        more["replicated"] = api.ReplicatedService(replicas)
    return api.ServiceSpec(
        annotations=api.Annotations(name, labels),
        task=task or api.TaskSpec(container=api.ContainerSpec(image="nginx")),
        **more,
    )


def placed(*constraints: str, spread: str = "", reserve: api.Resources | None = None) -> api.TaskSpec:
    """Return a task spec with constraints, a preference and reservations."""
    return api.TaskSpec(
        container=api.ContainerSpec(image="nginx"),
        placement=api.Placement(
            constraints=constraints,
            preferences=(api.PlacementPreference(api.SpreadOver(spread)),) if spread else (),
        ),
        resources=api.ResourceRequirements(reservations=reserve) if reserve is not None else None,
    )


def node(
    name: str,
    labels: dict[str, str] | None = None,
    engine: dict[str, str] | None = None,
    resources: api.Resources | None = None,
    state: api.NodeState = api.NodeState.READY,
    **more: Any,
) -> api.Node:
    """Return a worker whose id is its name."""
    return api.Node(
        id=api.NodeId(name),
        spec=more.pop(
            "spec", api.NodeSpec(annotations=api.Annotations("", labels or {}), membership=api.Membership.ACCEPTED)
        ),
        description=api.NodeDescription(
            hostname=more.pop("hostname", name), resources=resources, engine=api.EngineDescription(labels=engine or {})
        ),
        status=api.NodeStatus(state=state),
        **more,
    )


def task(
    name: str,
    service: str = "",
    state: api.TaskState = api.TaskState.RUNNING,
    desired: api.TaskState = api.TaskState.RUNNING,
    node: str = "",
    slot: int = 1,
    **more: Any,
) -> api.Task:
    """Return a task whose id is its name."""
    return api.Task(
        id=api.TaskId(name),
        service_id=api.ServiceId(service),
        node_id=api.NodeId(node),
        slot=slot,
        status=api.TaskStatus(state=state),
        desired_state=desired,
        **more,
    )


def cluster() -> api.Cluster:
    """Return the cluster object."""
    return api.Cluster(id=api.ClusterId("cluster1"), spec=api.ClusterSpec(annotations=api.Annotations("default")))
