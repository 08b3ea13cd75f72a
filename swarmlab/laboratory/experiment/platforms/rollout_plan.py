"""Selects the running Deployments that get the scheduling gate, for the simulation and for the printed commands.

The gate starts a rollout, which replaces all pods. So a Deployment gets it only if the rebalancer may move them all.
"""

from collections.abc import Mapping
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component.virtual_time import EPOCH
from swarmlab.framework.store import ImmediateProposer, Store
from swarmlab.laboratory.experiment.players.trace_objects import service_spec
from swarmlab.laboratory.traces.pod_lifecycle import read_lifecycle
from swarmlab.laboratory.traces.trace import TaskKind, Trace, join_names
from swarmlab.plugin import MoveRules, Trigger
from swarmlab.plugin.move_rules import ONE_REPLICA, ONLY_REPLICA
from swarmlab.scheduling.rebalancer.guards.rules import SlotRules, VettingContext
from swarmlab.scheduling.rebalancer.settings import RebalancerSettings, with_settings
from swarmlab.scheduling.rebalancer.state import RebalancerState
from swarmlab.scheduling.scheduler.views.object_views import to_service_view, to_task_view

WHY_NO_GATE = (
    "its pods are not all ready and movable, or a rollout may lose data (as in an emptyDir) or cause downtime, is "
    "paused, or is up to the system or an operator"
)
_PERMISSION = (
    f"the label {MoveRules.ALLOW}={ONE_REPLICA} in its pod template allows that for one Deployment, and --set "
    f"rebalancer.allow={ONE_REPLICA} for all"
)
_SINGLE = f"a rollout would replace the only replica, and discard the data in its container; {_PERMISSION}"


class RolloutPlan(NamedTuple):
    """Which of the running workloads without the gate get it."""

    #: {NAMESPACE/NAME of a Deployment that gets it: its kinds}, in the order of the rollouts.
    rollouts: dict[str, list[str]]
    #: Those of them with one replica.
    replaced_singles: list[str]
    #: {kind that does not get it: why}
    staying_out: dict[str, str]

    @property
    def kept_singles(self) -> list[str]:
        """The kinds that lack only the permission for single replicas."""
        return [name for name, why in self.staying_out.items() if why == _SINGLE]

    def describe_kept_singles(self) -> list[str]:
        """Return a note with that permission and its risk, if a kind lacks it."""
        names = join_names(self.kept_singles)
        return [f"The rollouts skip {names}: {_SINGLE}"] if names else []


def plan_rollouts(trace: Trace, settings: Mapping[str, str]) -> RolloutPlan:
    """Return the plan under these settings of the rebalancer.

    Most replicas come first, since they are spread whatever the load is. Small pods come last, and fill the gaps.
    """
    plan = RolloutPlan({}, [], {})
    pods = np.bincount(trace.kind, minlength=len(trace.kinds)).tolist()
    counts = {kind.name: count for kind, count in zip(trace.kinds, pods, strict=True)}

    def rollout_key(kind: TaskKind) -> tuple[int, int, int, str]:
        size = kind.resources
        return -counts[kind.name], -size.memory_bytes, -size.nano_cpus, read_lifecycle(kind.labels).opt_in

    deployments: dict[str, list[TaskKind]] = {}
    for kind in sorted(trace.kinds, key=rollout_key):
        lifecycle = read_lifecycle(kind.labels)
        if lifecycle.stays_out:
            plan.staying_out[kind.name] = WHY_NO_GATE
        elif lifecycle.opt_in:
            deployments.setdefault(lifecycle.opt_in, []).append(kind)
    # The age of a pod only delays its move.
    parsed = replace(with_settings(RebalancerSettings(), settings), min_age=0)
    for deployment, kinds in deployments.items():
        names = [kind.name for kind in kinds]
        replicas = read_lifecycle(kinds[0].labels).replicas or sum(counts[name] for name in names)
        reasons = (_explain_staying(kind, replicas, parsed) for kind in kinds)
        if why := next(filter(None, reasons), ""):
            plan.staying_out.update(dict.fromkeys(names, why))
            continue
        plan.rollouts[deployment] = names
        if replicas == 1:
            plan.replaced_singles.append(deployment)
    return plan


def _explain_staying(kind: TaskKind, replicas: int, settings: RebalancerSettings) -> str:
    """Return why no automatic plan may move a running pod of this kind; empty if one may."""
    if kind.rules is None and read_lifecycle(kind.labels).has_mounts:
        return WHY_NO_GATE
    node = api.Node(id=api.NodeId("node"))
    service = api.Service(id=api.ServiceId("service"), spec=service_spec(kind, replicas))
    task = api.Task(
        id=api.TaskId("pod"),
        service_id=service.id,
        node_id=node.id,
        spec=service.spec.task,
        desired_state=api.TaskState.RUNNING,
        status=api.TaskStatus(state=api.TaskState.RUNNING),
    )
    store = Store(ImmediateProposer(), lambda: EPOCH, history=0)
    store.commit(api.Changes.atomic(api.Create(node), api.Create(service), api.Create(task)))
    rules = SlotRules(VettingContext(store.view, RebalancerState(settings=settings), Trigger("drift"), (), EPOCH))
    why = rules.explain_staying(to_service_view(service), [to_task_view(task, EPOCH)], rules.trigger)
    if why == str(ONLY_REPLICA):
        return _explain_staying(kind, replicas, replace(settings, allow=ONE_REPLICA)) or _SINGLE
    return why
