"""The placer's writes: their requests, and the queue that sends them in order and repeats them."""

import heapq
from collections.abc import Callable, Iterator
from typing import Literal, NamedTuple, cast

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached_kubernetes.messages import (
    KubernetesRequest,
    event_request,
    hint_request,
    open_gate_request,
    patch_request,
    pod_path,
)
from swarmlab.kubernetes.objects import Pod

#: Annotation of a pod that swarmlab holds at the gate on purpose: the reason.
HELD = "swarmlab.io/held"
#: Most requests under way. They cannot be taken back, so there are few.
MOST_SENT = 16

#: The first three decide a pod's node. The others say why it has none: in an annotation, a condition, an event.
WriteKind = Literal["bind", "hint", "open", "hold", "condition", "event"]
_DECISIVE = ("bind", "hint", "open")


class PlacingWrite(NamedTuple):
    """A write that a pod needs. Its content follows from the pod's state at the time it is sent."""

    kind: WriteKind
    uid: str

    @property
    def tag(self) -> str:
        return f"{self.kind} {self.uid}"

    @classmethod
    def from_tag(cls, tag: str) -> "PlacingWrite":
        kind, _, uid = tag.partition(" ")
        return cls(cast("WriteKind", kind), uid)


class PendingNote(NamedTuple):
    """Why a pod has no node, as its condition PodScheduled says it. Autoscalers add nodes for `Unschedulable`."""

    reason: Literal["Unschedulable", "Unsupported", "Waiting"]
    text: str


class WriteQueue:
    """Writes that are not answered yet. Open gates come first, then the other decisions, then the reasons."""

    def __init__(self) -> None:
        self._lines: tuple[dict[PlacingWrite, None], ...] = ({}, {}, {})
        self.sent: set[PlacingWrite] = set()
        self._retries: list[tuple[api.Instant, PlacingWrite]] = []

    def add(self, write: PlacingWrite) -> None:
        """Queue the write, unless it is queued."""
        self._lines[0 if write.kind == "open" else 1 if write.kind in _DECISIVE else 2][write] = None

    def retry(self, write: PlacingWrite, at: api.Instant) -> None:
        """Queue the write at that time."""
        heapq.heappush(self._retries, (at, write))

    @property
    def next_retry(self) -> api.Instant | None:
        return self._retries[0][0] if self._retries else None

    def pop_requests(
        self, now: api.Instant, to_request: Callable[[PlacingWrite], KubernetesRequest | None]
    ) -> Iterator[KubernetesRequest]:
        """Yield the requests to send now. `to_request` returns None for a write that is no longer needed."""
        while self._retries and self._retries[0][0] <= now:
            self.add(heapq.heappop(self._retries)[1])
        for line in self._lines:
            again = []
            while line and len(self.sent) < MOST_SENT:
                write = next(iter(line))
                del line[write]
                if write in self.sent:
                    again.append(write)
                elif (request := to_request(write)) is not None:
                    self.sent.add(write)
                    yield request
            line.update(dict.fromkeys(again))


def to_decision_request(write: PlacingWrite, pod: Pod, node: str) -> KubernetesRequest:
    """Return the request of a binding, a hint or an open gate."""
    if write.kind == "hint":
        return hint_request(write.tag, pod, node)
    if write.kind == "bind":
        # The API server binds a pod only once, and only in this version: not after another instance has written it.
        metadata = pod.metadata
        known = {"name": metadata.name, "uid": metadata.uid, "resourceVersion": metadata.resource_version}
        binding = {"metadata": known, "target": {"name": node}}
        return KubernetesRequest(write.tag, "POST", pod_path(pod, "binding"), msgspec.json.encode(binding))
    # An open gate harms nothing, so it needs no Lease.
    return replace(open_gate_request(write.tag, pod), needs_lease=False)


def to_note_request(
    write: PlacingWrite, pod: Pod, note: PendingNote | None, now: api.Instant
) -> KubernetesRequest | None:
    """Return the request that says why the pod has no node. Without a note, only its annotation is removed."""
    if write.kind == "hold":
        return patch_request(write.tag, pod, {"metadata": {"annotations": {HELD: note and note.text}}})
    if note is None:
        return None
    metadata = pod.metadata
    if write.kind == "condition":
        condition = {"type": "PodScheduled", "status": "False", "reason": note.reason, "message": note.text}
        # With the version, it fails if the pod was bound meanwhile.
        patch = {"metadata": {"resourceVersion": metadata.resource_version}, "status": {"conditions": [condition]}}
        return patch_request(write.tag, pod, patch, "status")
    reason = "Waiting" if note.reason == "Waiting" else "FailedScheduling"
    subject = {"kind": "Pod", "namespace": metadata.namespace, "name": metadata.name, "uid": metadata.uid}
    return event_request(write.tag, subject, reason, note.text, now, is_warning=note.reason != "Waiting")
