"""The deciding components for a Kubernetes cluster."""

import random
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached.kubernetes.asking_pod import PlacingStep
from swarmlab.attached.kubernetes.hint_reclaimer import HintReclaimer
from swarmlab.attached.kubernetes.messages import (
    ActingChanged,
    KubernetesAnswer,
    KubernetesRequest,
    PodsSeen,
    WorkloadChecked,
)
from swarmlab.attached.kubernetes.mirror import KubernetesMirror, age_key, pod_name
from swarmlab.attached.kubernetes.placer import PodPlacer, RefreshPods
from swarmlab.attached.kubernetes.pod_mover import PodMover
from swarmlab.control_plane.node import Ports
from swarmlab.formats.kubernetes.objects import KubernetesNode, Pod
from swarmlab.formats.kubernetes.resources import find_unlisted
from swarmlab.formats.kubernetes.store_labels import BY_BINDING, BY_HINT
from swarmlab.formats.kubernetes.watchdog import HELD_BY
from swarmlab.formats.kubernetes.workloads import find_unmodelled
from swarmlab.framework.component import Component, Event, effect_handler
from swarmlab.framework.metrics.registry import MetricsSnapshot
from swarmlab.framework.store import Committed
from swarmlab.plugin import Strategy
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.explain.explain import describe_running
from swarmlab.scheduling.scheduler.scheduler import TICK, Scheduler
from swarmlab.serving.attached_core import AttachedCore

#: Most pods in a list of the status.
LISTED = 20


class ClusterChanges(NamedTuple):
    """Changes of Kubernetes since the last commit. None stands for an object that is gone."""

    #: By name.
    nodes: dict[str, KubernetesNode | None]
    #: By uid.
    pods: dict[str, Pod | None]
    #: As in `PodsSeen`.
    unknown_fields: Mapping[str, tuple[str, ...]] = {}
    hinted: frozenset[str] = frozenset()
    victims: tuple[Pod, ...] = ()
    ended: frozenset[str] = frozenset()


class KubernetesPorts(NamedTuple):
    """What the core needs of the process, beside `Ports`."""

    #: Sends the request of a component, and later calls `answer` with the name of that component.
    send: Callable[[str, KubernetesRequest], None]
    #: Called when `follow` has work, even if Kubernetes reports nothing.
    request_commit: Callable[[], None]
    #: Receives the result of each check of a gated pod's rules.
    on_check: Callable[[WorkloadChecked], None]
    #: Whether the process writes at all.
    acts: bool = True


class KubernetesCore(AttachedCore):
    """Explains a Kubernetes cluster, places the pods that ask for it, and plans and makes moves.

    Args:
        cluster_id: Id of the cluster object.
        deadline: Longest wait of a pod at the gate.
        keeps_holds: As for `PodPlacer`.
        default_spread: As for `WorkloadTable`.
    """

    refusal_of_other_moves = (
        "on Kubernetes, pods are moved only to balance their workloads; 'swarmlab rebalance apply' makes these moves"
    )

    def __init__(
        self,
        seed: int,
        host: Host,
        ports: Ports,
        kubernetes: KubernetesPorts,
        cluster_id: str,
        deadline: api.Duration,
        *,
        keeps_holds: bool = False,
        default_spread: bool = True,
    ) -> None:
        self._keeps_holds = keeps_holds
        self._host, self._deadline, self._request_commit = host, deadline, kubernetes.request_commit
        self._pod_mover = PodMover(lambda view, now: self._scheduler.current_view(view, now), acts=kubernetes.acts)
        self._hints = HintReclaimer()
        #: Pods whose roles have changed since the last commit, as an ordered set.
        self._new_roles: dict[str, None] = {}
        self.is_acting = False
        #: Why it does not act, with the remedy.
        self.why_not_acting = ""
        handlers = (
            effect_handler(KubernetesRequest, kubernetes.send),
            effect_handler(RefreshPods, self._refresh),
            effect_handler(WorkloadChecked, lambda _, check: kubernetes.on_check(check)),
        )
        super().__init__(seed, host, ports, handlers, self._pod_mover, places=True)
        self._mirror = KubernetesMirror(self.store, cluster_id, self._placer.role_of, default_spread=default_spread)

    def _create_components(self, rng: Callable[[str], random.Random]) -> Sequence[Component]:
        self._placer = PodPlacer(
            self._scheduler, self._host, self._pod_mover.is_claimed, self._deadline, keeps_holds=self._keeps_holds
        )
        # The mover reads the scheduler's columns, so the scheduler gets each commit first.
        others = (each for each in super()._create_components(rng) if each is not self._scheduler)
        return self._scheduler, *others, self._placer, self._hints

    def _refresh(self, _: str, effect: RefreshPods) -> None:
        self._new_roles |= dict.fromkeys(effect.uids)
        self._request_commit()

    def load(self, changes: ClusterChanges) -> None:
        """Commit the first lists. `begin` follows."""
        self._mirror.commit(changes.nodes, changes.pods)

    def begin(self, changes: ClusterChanges) -> None:
        """Start the components, with the lists that were loaded."""
        self.become_leader()
        self._placer.allocatable = self._mirror.allocatable
        self.report(_to_event(changes))

    def follow(self, changes: ClusterChanges) -> None:
        """Commit the changes, and then place the pods that are offered."""
        self._scheduler.is_following = True
        if changes.pods:
            self.report(_to_event(changes))
        self._commit(changes)
        while self._new_roles:
            self._commit(ClusterChanges({}, {}))
        self._scheduler.is_following = False
        self._on_timer(Scheduler.name, TICK)

    def _commit(self, changes: ClusterChanges) -> None:
        version, new_roles, self._new_roles = self.view.version, self._new_roles, {}
        self._mirror.commit(changes.nodes, changes.pods, new_roles)
        if self.view.version == version and (changes.pods or new_roles):
            self._post(PodPlacer.name, Committed(self.view, ()))  # It waits for this commit.

    def report(self, event: Event) -> None:
        """Send news of Kubernetes to the components that write."""
        for component in (PodMover.name, PodPlacer.name, HintReclaimer.name):
            self._post(component, event)

    def answer(self, component: str, answer: KubernetesAnswer) -> None:
        """Send the result of a request to the component that made it."""
        self._post(component, answer)

    def set_acting(self, acting: ActingChanged) -> None:
        """Start or stop placing and moving."""
        self.is_acting = acting.is_acting
        self.report(acting)

    def rebalance_apply(self, order: api.RebalanceOrder) -> api.RebalancePlan:
        """Start a plan. Raises as `AttachedCore.rebalance_apply`, and `Precondition` while it does not act."""
        if not self.is_acting:
            raise api.Precondition(f"this process moves no pod: {self.why_not_acting}")
        return super().rebalance_apply(order)

    def rebalance_status(self) -> api.RebalanceStatus:
        """Return the status. It does not include the moves of another instance."""
        status = super().rebalance_status()
        return status if self.is_acting else replace(status, moving=None)

    @property
    def has_open_moves(self) -> bool:
        """Whether this process has moves to end or to monitor, so that no plan can begin."""
        return self.is_acting and self.is_busy

    @property
    def strategy(self) -> Strategy:
        """The strategy of pods that do not choose one."""
        return self._host.strategy

    @property
    def unreadable(self) -> dict[str, str]:
        """As `PodMover.unreadable`."""
        return self._pod_mover.unreadable

    def explain_service(self, service_id: api.ServiceId) -> api.ServiceExplanation:
        """Explain the service, with the pods that its ReplicaSet has not created."""
        explanation, task = super().explain_service(service_id), next(iter(self.view.tasks_of(service_id)), None)
        lack = self._pod_mover.find_lacking_beside(task.id) if task is not None else None
        if lack is None:
            return explanation
        wanted = explanation.wanted + lack.lacking
        rest = explanation.summary.removeprefix(describe_running(explanation.running, explanation.wanted))
        summary = describe_running(explanation.running, wanted) + rest
        return replace(explanation, wanted=wanted, summary=f"{summary}; {lack}")

    def with_pod_facts(self, status: api.KubernetesStatus) -> api.KubernetesStatus:
        """Return the status with what the components know."""
        placer, gated, unbound = self._placer, self._waiting(BY_HINT), self._waiting(BY_BINDING)
        unbound.sort(key=age_key)
        gated.sort(key=age_key)
        held = [pod for pod in gated if HELD_BY in pod.metadata.annotations]
        unmodelled = [(pod_name(pod), ", ".join(features)) for pod in unbound if (features := find_unmodelled(pod))]
        return replace(
            status,
            is_acting=self.is_acting,
            write_error=next(iter(placer.errors.values()), self._hints.error),
            deadline=self._deadline,
            hints=placer.counts["followed"] + placer.counts["not-followed"],
            followed_hints=placer.counts["followed"],
            bindings=placer.counts["bound"],
            late_gates=placer.counts["deadline"],
            gated=tuple(map(pod_name, gated[:LISTED])),
            gated_count=len(gated),
            held={pod_name(pod): str(pod.metadata.annotations[HELD_BY]) for pod in held[:LISTED]},
            held_count=len(held),
            unbound=tuple(map(pod_name, unbound[:LISTED])),
            unbound_count=len(unbound),
            unmodelled=dict(unmodelled[:LISTED]),
            unlisted={key: pod_name(pod) for pod in unbound + gated for key in find_unlisted(pod, placer.allocatable)},
            open_hints=tuple(self._hints.hinted_pods[:LISTED]),
            lacking={each.workload: str(each) for each in self._pod_mover.refused_pods[:LISTED]},
            watchdog=self._pod_mover.workloads.read_watchdog(),
            gated_deployments=tuple(self._pod_mover.workloads.list_gated()[:LISTED]),
            released=tuple(sorted(self._mirror.released.values())[:LISTED]),
        )

    def placing_metrics(self) -> MetricsSnapshot:
        """Return the series about pods that ask for swarmlab."""
        counts = self._placer.counts
        return {
            "swarmlab_kubernetes_acting": {(): int(self.is_acting)},
            "swarmlab_kubernetes_hints_total": {(key,): counts[key] for key in ("followed", "not-followed")},
            "swarmlab_kubernetes_bindings_total": {(): counts["bound"]},
            "swarmlab_kubernetes_unhinted_pods_total": {
                (key,): counts[key] for key in ("no-room", "deadline", "error")
            },
            "swarmlab_kubernetes_waiting_pods": {(way,): len(self._waiting(way)) for way in (BY_HINT, BY_BINDING)},
        }

    def _waiting(self, way: str) -> list[Pod]:
        pods = self._placer.pods.values()
        return [asking.pod for asking in pods if asking.way == way and asking.step is not PlacingStep.WRITTEN]


def _to_event(changes: ClusterChanges) -> PodsSeen:
    gone = tuple(uid for uid, pod in changes.pods.items() if pod is None)
    return PodsSeen(
        tuple(filter(None, changes.pods.values())),
        gone,
        changes.unknown_fields,
        changes.hinted,
        changes.victims,
        changes.ended,
    )
