"""Rules for which running tasks may move, as far as they follow from a service's labels and a task's mounts."""

from collections.abc import Callable, Iterable, Sequence
from posixpath import normpath
from typing import Any, ClassVar

from swarmlab import api
from swarmlab.plugin.decisions import Trigger
from swarmlab.plugin.objects import ServiceView, TaskView

#: What `MoveRules.ALLOW` can let move.
ONE_REPLICA, VOLUMES, JOBS, UNKNOWN_IMAGE = "one-replica", "volumes", "jobs", "unknown-image"
NODE_ADDRESS, UNPINNED_IMAGE = "node-address", "unpinned-image"

#: For each task: a key that sorts the newest first and that time does not change, and its id.
MovableTasks = Sequence[tuple[int, api.TaskId]]

#: A value of the reasons that suggest this flag.
SHARED_FLAG = "--shared"
#: Why tasks of global services and jobs do not move.
NOT_REPLICATED = api.Reason("policy", "only tasks of replicated services are moved")
ONLY_REPLICA = api.Reason(
    "policy",
    "the service has one replica; --allow one-replica or the label swarmlab.rebalance.allow=one-replica lets it move",
)


def not_running(state: api.TaskState, desired: api.TaskState) -> api.Reason:
    """Return why a task in these states does not move."""
    return api.Reason("other", "the task is {}, wanted {}", (state.name, desired.name))


def split_list(text: str) -> tuple[str, ...]:
    """Return the items of a text with commas."""
    return tuple(item for part in text.split(",") if (item := part.strip()))


def is_below(source: str, folders: Iterable[str]) -> bool:
    """Return whether the source of a mount is one of these, or a path in one of them."""
    path = f"{normpath(source)}/"
    return bool(source) and any(path.startswith(f"{normpath(folder).rstrip('/')}/") for folder in folders)


class MoveRules:
    """Rules that decide which running tasks are movable.

    Strategies and the rebalancer read the same rules: `ClusterView.movable_tasks` returns what they allow.
    """

    #: Service label, its policy: `auto`, `plan` (move tasks on request only) or `never`. A node may have `never`.
    POLICY: ClassVar[str] = "swarmlab.rebalance"
    #: Service label that lifts exclusions, separated by commas: `one-replica`, `volumes`, `jobs`, `unknown-image`,
    #: `unpinned-image`, `node-address`.
    ALLOW: ClassVar[str] = "swarmlab.rebalance.allow"
    #: Service label: folders and volumes that have the same data on all nodes, separated by commas.
    SHARED: ClassVar[str] = "swarmlab.rebalance.shared"
    #: Service label: its tasks keep state on their node.
    STATEFUL: ClassVar[str] = "swarmlab.stateful"
    #: Service label in earlier recordings of a Docker Swarm: why none of its tasks can move.
    OBJECTION: ClassVar[str] = "swarmlab.move.objection"
    #: Service label in such recordings: why its tasks move only on request.
    DELAY: ClassVar[str] = "swarmlab.move.delay"
    #: Kinds of the triggers that users request.
    ON_DEMAND: ClassVar[tuple[str, ...]] = ("manual", "repair")

    #: Values of `ALLOW` that apply to all services.
    allowed: tuple[str, ...] = ()
    #: Values of `SHARED` that apply to all services.
    shared: tuple[str, ...] = ()
    #: The trigger of the plan.
    trigger: Trigger = Trigger("manual")

    def service_exclusion(self, service: ServiceView, trigger: Trigger) -> str:
        """Return the text of `check_service`, or an empty one."""
        return str(self.check_service(service, trigger) or "")

    def task_exclusion(self, task: TaskView, service: ServiceView) -> str:
        """Return the text of `check_task`, or an empty one."""
        return str(self.check_task(task, service) or "")

    def explain_staying(self, service: ServiceView, tasks: Iterable[TaskView], trigger: Trigger) -> str:
        """Return why the first of these tasks that must stay does so; empty if all may move.

        Of several reasons, that of the only replica comes last: its way out helps only if there is no other.
        """
        why = self.check_service(service, trigger)
        if why in (None, ONLY_REPLICA):
            found = (self.check_task(task, service) for task in tasks)
            why = next((each for each in found if each and (not why or each.code in ("volume", "policy"))), why)
        return str(why or "")

    def check_service(self, service: ServiceView, trigger: Trigger) -> api.Reason | None:
        """Return why no task of the service may move now; None if they may."""
        if service.mode != "replicated":
            return NOT_REPLICATED
        if self.OBJECTION in service.labels:
            return api.Reason("policy", "{}", (service.labels[self.OBJECTION],))
        if self.DELAY in service.labels and trigger.kind not in self.ON_DEMAND:
            return api.Reason("recent", "{}", (service.labels[self.DELAY],))
        policy = service.labels.get(self.POLICY, "auto")
        if policy == "never" or (policy == "plan" and trigger.kind not in self.ON_DEMAND):
            return api.Reason("policy", "the service says {}={}", (self.POLICY, policy))
        if policy not in ("auto", "plan"):
            return api.Reason("policy", "the service says {}={}, wanted: auto, plan or never", (self.POLICY, policy))
        if service.labels.get(self.STATEFUL, "false").lower() not in ("false", "0", "no"):
            return api.Reason("policy", "the service says {}={}", (self.STATEFUL, service.labels[self.STATEFUL]))
        if service.replicas < 2 and not self.allows(service, ONE_REPLICA):
            return ONLY_REPLICA
        return None

    def check_task(self, task: TaskView, service: ServiceView) -> api.Reason | None:
        """Return why this task of a movable service must stay for now; None if it may move."""
        if not task.state == task.desired_state == api.TaskState.RUNNING:
            return not_running(task.state, task.desired_state)
        data = self.find_local_data(task, service) if task.local_volumes else None
        if data is None or self.allows(service, VOLUMES):
            return None
        kind, source, target = data
        way_out = f"{self.ALLOW}={VOLUMES} moves it without that data"
        if kind == "emptyDir":
            text = "it has a local emptyDir at {}; in its pod template, {}, and so does the annotation {}=true"
            return api.Reason("volume", text, (target, way_out, "cluster-autoscaler.kubernetes.io/safe-to-evict"))
        if not source:
            return api.Reason(
                "volume", "it has a local {} at {}; mount shared storage there, or {}", (kind, target, way_out)
            )
        text = "it has a local {} at {} ({}); {} or {} names storage that all nodes share, and {}"
        return api.Reason("volume", text, (kind, target, source, SHARED_FLAG, self.SHARED, way_out))

    def _recall_movable(self, service: ServiceView, check: Callable[[], MovableTasks]) -> MovableTasks:  # noqa: ARG002
        """Return the result of `check`, which calls `check_task` for the stored tasks of the service, or a kept one."""
        return check()

    def _foresee_targets(self, view: Any, tasks: Sequence[api.TaskId]) -> tuple[Any, ...]:  # noqa: ARG002
        """Return `HostView._foresee_targets`."""
        return ()

    def _confirm_targets(self, services: Iterable[api.ServiceId]) -> None:
        """Do `HostView._confirm_targets`."""

    def find_local_data(self, task: TaskView, service: ServiceView) -> tuple[str, str, str] | None:
        """Return the first of the task's `local_volumes` that no label or setting declares as shared."""
        shared = (*self.shared, *split_list(service.labels.get(self.SHARED, "")))
        return next((each for each in task.local_volumes if not is_below(each[1], shared)), None)

    def allows(self, service: ServiceView, what: str) -> bool:
        """Return whether the service's label, a setting or a flag lifts this exclusion."""
        return what in self.allowed or what in split_list(service.labels.get(self.ALLOW, ""))
