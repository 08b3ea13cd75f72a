"""Takes back the hints that kube-scheduler does not follow.

A hint reserves its node's room against all pods without a higher priority, and autoscalers add no node for a nominated
pod. kube-scheduler clears the field only after some refusals. So the hint of a pod without a node is removed:

| the pod | when |
|---|---|
| was refused, and cannot preempt: its priority is at most 0, and no pod of the node has a lower one | at once |
| was refused otherwise | after `PREEMPTION_TIME` |
| was not tried | after `TRIAL_TIME` in which its scheduler has bound no hinted pod, or after `LONGEST_TIME` |
| has victims of a preemption on that node | not before `RETRY_TIME` after the last one is gone |

The last row comes first. If kube-scheduler preempts on the hinted node, it leaves the field as it is, so the hint has
become its nomination. A nomination for another node has another field manager, and is no hint.

All follows from the pods, so the hints of the mover and of earlier instances are taken back, too.
"""

from collections.abc import Iterator, Sequence

import msgspec

from swarmlab import api
from swarmlab.attached.kubernetes.asking_pod import was_rejected
from swarmlab.attached.kubernetes.messages import ActingChanged, KubernetesAnswer, PodsSeen, patch_request
from swarmlab.attached.kubernetes.mirror import pod_name
from swarmlab.attached.kubernetes.preemptions import PREEMPTION_TIME, is_victim
from swarmlab.attached.kubernetes.write_queue import MAX_SENT
from swarmlab.formats.kubernetes.decoding import ObjectDecoder
from swarmlab.formats.kubernetes.objects import KubernetesValue, Pod
from swarmlab.framework.component import Effect, Event, Record, SetTimer, TimerFired
from swarmlab.framework.store import EMPTY, BecameLeader, Committed
from swarmlab.scheduling.facts.job_labels import priority_of

#: Longer than kube-scheduler's longest back-off, which is 10 s.
RETRY_TIME = api.Duration(15 * api.SECOND)
#: Thousands of pods wait in the queue of kube-scheduler for minutes: it binds 50 in a second.
TRIAL_TIME, LONGEST_TIME = api.Duration(15 * api.SECOND), api.Duration(5 * api.MINUTE)
#: Pause between two checks of all hints, and before a failed request is repeated.
_INTERVAL, _BACKOFF = api.SECOND, api.Duration(5 * api.SECOND)
_TAG = "unhint "
#: The API server takes it from the header `User-Agent`.
FIELD_MANAGER = "swarmlab"


class _FieldsEntry(KubernetesValue, frozen=True, kw_only=True):
    manager: str = ""
    fields_v1: dict[str, dict[str, object]] = msgspec.field(default_factory=dict)


class _ManagedMeta(KubernetesValue, frozen=True, kw_only=True):
    managed_fields: tuple[_FieldsEntry, ...] = ()


class _ManagedPod(KubernetesValue, frozen=True, kw_only=True):
    metadata: _ManagedMeta


_MANAGED_POD = ObjectDecoder(_ManagedPod)


def has_hint(pod: Pod, raw: bytes | msgspec.Raw) -> bool:
    """Return whether the pod has no node, and a nomination that swarmlab has written. Raises InvalidSpec."""
    if pod.spec.node_name or not pod.status.nominated_node_name:
        return False
    entries = (each for each in _MANAGED_POD.decode(raw).metadata.managed_fields if each.manager == FIELD_MANAGER)
    return any("f:nominatedNodeName" in each.fields_v1.get("f:status", ()) for each in entries)


class _OpenHint(msgspec.Struct):
    pod: Pod
    seen_at: api.Instant
    rejected_at: api.Instant | None = None
    #: It stays until then: after a victim, or after a request.
    kept_until: api.Instant = api.Instant(0)


class HintReclaimer:
    """Component that removes hints by the table above."""

    name = "hints"

    def __init__(self) -> None:
        self._view = EMPTY
        self._hints: dict[str, _OpenHint] = {}
        #: {uid of a pod that is being preempted: (its node, its priority)}
        self._victims: dict[str, tuple[str, int]] = {}
        #: {scheduler: when it has last bound a hinted pod}
        self._bound_at: dict[str, api.Instant] = {}
        #: {uid: pod} of the requests under way.
        self._sent: dict[str, Pod] = {}
        self._is_acting = self._has_timer = False
        #: The error of the last request; empty after a success.
        self.error = ""

    @property
    def hinted_pods(self) -> list[str]:
        """NAMESPACE/NAME of the pods that have a hint and no node, sorted; without those that preempt."""
        return sorted(pod_name(each.pod) for each in self._hints.values() if not self._has_victims(each.pod))

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        """Handle pods, a commit, an answer, the timer, or a change of the right to act."""
        effects: list[Effect] = []
        match event:
            case BecameLeader(view) | Committed(view):
                self._view = view
            case PodsSeen():
                effects += self._reclaim(self._on_pods(event, now), now)
            case ActingChanged(is_acting):
                self._is_acting = is_acting
            case KubernetesAnswer():
                effects += self._on_answer(event)
                effects += () if self._sent else self._reclaim(list(self._hints.values()), now)
            case TimerFired():
                self._has_timer = False
                effects += self._reclaim(list(self._hints.values()), now)
        if self._hints and self._is_acting and not self._has_timer:
            self._has_timer = True
            effects.append(SetTimer("check", api.after(now, _INTERVAL)))
        return effects

    def _on_pods(self, seen: PodsSeen, now: api.Instant) -> list[_OpenHint]:
        """Return the hints whose pods were refused just now."""
        refused = []
        for uid in seen.gone:
            self._hints.pop(uid, None)
            self._remove_victim(uid, now)
        for pod in seen.changed:
            uid, old = pod.metadata.uid, self._hints.get(pod.metadata.uid)
            if is_victim(pod):
                self._victims[uid] = pod.spec.node_name, pod.spec.priority
            else:
                self._remove_victim(uid, now)
            if uid not in seen.hinted:
                if self._hints.pop(uid, None) is not None and pod.spec.node_name:
                    self._bound_at[pod.spec.scheduler_name] = now
                continue
            hint = self._hints[uid] = old or _OpenHint(pod, now)
            hint.pod = pod
            if hint.rejected_at is None and was_rejected(pod):
                hint.rejected_at = now
                refused.append(hint)
        return refused

    def _remove_victim(self, uid: str, now: api.Instant) -> None:
        if (victim := self._victims.pop(uid, None)) is not None:
            for hint in self._hints.values():
                if _may_preempt(hint.pod, *victim):
                    hint.kept_until = api.after(now, RETRY_TIME)

    def _has_victims(self, pod: Pod) -> bool:
        return any(_may_preempt(pod, *victim) for victim in self._victims.values())

    def _expires_at(self, hint: _OpenHint) -> api.Instant:
        spec = hint.pod.spec
        if hint.rejected_at is not None:
            tasks = self._view.tasks_on(api.NodeId(hint.pod.status.nominated_node_name))
            priorities = (priority_of(task.service_annotations.labels) for task in tasks)
            may_preempt = spec.priority > 0 or any(each < spec.priority for each in priorities)
            return api.after(hint.rejected_at, PREEMPTION_TIME) if may_preempt else hint.rejected_at
        # A pod with a gate or a missing ResourceClaim is in no queue.
        is_queued = not (spec.scheduling_gates or spec.resource_claims)
        since = max(hint.seen_at, self._bound_at.get(spec.scheduler_name, hint.seen_at)) if is_queued else hint.seen_at
        return min(api.after(since, TRIAL_TIME), api.after(hint.seen_at, LONGEST_TIME))

    def _reclaim(self, hints: Sequence[_OpenHint], now: api.Instant) -> Iterator[Effect]:
        for hint in hints if self._is_acting else ():
            pod, uid = hint.pod, hint.pod.metadata.uid
            if len(self._sent) >= MAX_SENT:
                return
            if uid in self._sent or now < hint.kept_until or now < self._expires_at(hint) or self._has_victims(pod):
                continue
            self._sent[uid] = pod
            hint.kept_until = api.after(now, _BACKOFF)
            # With the version, it fails if kube-scheduler has nominated another node meanwhile.
            metadata = {"resourceVersion": pod.metadata.resource_version}
            patch = {"metadata": metadata, "status": {"nominatedNodeName": None}}
            yield patch_request(f"{_TAG}{uid}", pod, patch, "status")

    def _on_answer(self, answer: KubernetesAnswer) -> Iterator[Effect]:
        pod = self._sent.pop(answer.tag.removeprefix(_TAG))
        if not answer.error:
            why = "kube-scheduler has refused it" if was_rejected(pod) else "its scheduler has not tried it"
            yield Record("hint-removed", {"pod": pod_name(pod), "node": pod.status.nominated_node_name, "why": why})
        if answer.status not in (404, 409):
            if answer.error and not self.error:
                yield Record("write-failed", {"write": "remove a hint", "error": answer.error})
            self.error = answer.error


def _may_preempt(pod: Pod, node: str, priority: int) -> bool:
    """Return whether a victim with this node and priority may be one of the pod."""
    return node == pod.status.nominated_node_name and priority < pod.spec.priority
