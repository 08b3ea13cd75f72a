"""Rules for which running tasks may move, based on the labels of their services and on their mounts."""

from collections.abc import Callable, Iterable, Sequence
from posixpath import normpath
from typing import Any, ClassVar

from swarmlab import api
from swarmlab.plugin.decisions import Trigger
from swarmlab.plugin.objects import ServiceView, TaskView

#: Values of the label `MoveRules.ALLOW`. Each makes one kind of otherwise immovable task movable.
ONE_REPLICA, VOLUMES, JOBS, UNKNOWN_IMAGE = "one-replica", "volumes", "jobs", "unknown-image"
NODE_ADDRESS, UNPINNED_IMAGE = "node-address", "unpinned-image"

#: (sort key, task id) of each movable task. The key is the negated creation time, so the newest task sorts first.
MovableTasks = Sequence[tuple[int, api.TaskId]]

#: The command-line flag that declares shared storage. It is a separate argument of the reasons that suggest it.
SHARED_FLAG = "--shared"
#: Why tasks of global services and jobs do not move.
NOT_REPLICATED = api.Reason("policy", "only tasks of replicated services are moved")
ONLY_REPLICA = api.Reason(
    "policy",
    "the service has one replica; --allow one-replica or the label swarmlab.rebalance.allow=one-replica lets it move",
)


def not_running(state: api.TaskState, desired: api.TaskState) -> api.Reason:
    """Return the reason why a task is not movable: its current or its desired state is not RUNNING."""
    return api.Reason("other", "the task is {}, wanted {}", (state.name, desired.name))


def split_list(text: str) -> tuple[str, ...]:
    """Split a comma-separated string into its stripped, non-empty items."""
    return tuple(item for part in text.split(",") if (item := part.strip()))


def is_below(source: str, folders: Iterable[str]) -> bool:
    """Return whether a mount's source is one of `folders`, or a path inside one of them."""
    path = f"{normpath(source)}/"
    return bool(source) and any(path.startswith(f"{normpath(folder).rstrip('/')}/") for folder in folders)


class MoveRules:
    """Rules that decide which running tasks are movable.

    Strategies and the rebalancer read the same rules: `ClusterView.movable_tasks` returns what they allow.
    """

    #: Service label with the move policy: `auto`, `plan` (move tasks on request only) or `never`. As a node label, it
    #: accepts `never`.
    POLICY: ClassVar[str] = "swarmlab.rebalance"
    #: Service label that lifts exclusions, separated by commas: `one-replica`, `volumes`, `jobs`, `unknown-image`,
    #: `unpinned-image`, `node-address`.
    ALLOW: ClassVar[str] = "swarmlab.rebalance.allow"
    #: Service label: directories and volumes that have the same data on all nodes, separated by commas.
    SHARED: ClassVar[str] = "swarmlab.rebalance.shared"
    #: Service label that declares that the tasks keep state on their node, and so are not movable.
    STATEFUL: ClassVar[str] = "swarmlab.stateful"
    #: Service label in older recordings of a Docker Swarm. Its value is the reason why no task of the service can move.
    OBJECTION: ClassVar[str] = "swarmlab.move.objection"
    #: Service label in older recordings of a Docker Swarm. Its value is the reason why the tasks move only on request.
    DELAY: ClassVar[str] = "swarmlab.move.delay"
    #: Values of `Trigger.kind` for a rebalance that a user has requested.
    ON_DEMAND: ClassVar[tuple[str, ...]] = ("manual", "repair")

    #: Values of `ALLOW` that apply to all services.
    allowed: tuple[str, ...] = ()
    #: Values of `SHARED` that apply to all services.
    shared: tuple[str, ...] = ()
    #: The trigger of the plan.
    trigger: Trigger = Trigger("manual")

    def service_exclusion(self, service: ServiceView, trigger: Trigger) -> str:
        """Return why no task of the service may move now, as a string; empty if its tasks may move."""
        return str(self.check_service(service, trigger) or "")

    def task_exclusion(self, task: TaskView, service: ServiceView) -> str:
        """Return why this task of a movable service may not move now, as a string; empty if it may move."""
        return str(self.check_task(task, service) or "")

    def explain_staying(self, service: ServiceView, tasks: Iterable[TaskView], trigger: Trigger) -> str:
        """Return the reason why the service, or one of these tasks, is not movable; empty if all may move.

        A reason about a task's volumes or policy takes precedence over "the service has one replica", because `--allow
        one-replica` would not make that task movable.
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
        """Return why this task of a movable service may not move now; None if it may move."""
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
        """Return the service's movable tasks, as `check` computes them. A subclass may return a cached result."""
        return check()

    def _foresee_targets(self, view: Any, tasks: Sequence[api.TaskId]) -> tuple[Any, ...]:  # noqa: ARG002
        """Prefetch the move targets of the tasks, as `EqualTargets`. This base class prefetches nothing."""
        return ()

    def _confirm_targets(self, services: Iterable[api.ServiceId]) -> None:
        """Mark the prefetched move targets of the services as read by the plugin. This base class does nothing."""

    def find_local_data(self, task: TaskView, service: ServiceView) -> tuple[str, str, str] | None:
        """Return the first of the task's `local_volumes` that no label or setting declares as shared."""
        shared = (*self.shared, *split_list(service.labels.get(self.SHARED, "")))
        return next((each for each in task.local_volumes if not is_below(each[1], shared)), None)

    def allows(self, service: ServiceView, what: str) -> bool:
        """Return whether the exclusion `what`, such as "volumes", is lifted by the service's label or for all."""
        return what in self.allowed or what in split_list(service.labels.get(self.ALLOW, ""))
