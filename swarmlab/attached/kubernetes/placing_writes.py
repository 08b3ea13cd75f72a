"""The requests of the placer."""

from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached.kubernetes.messages import (
    KubernetesRequest,
    event_request,
    hint_request,
    open_gate_request,
    patch_request,
    pod_path,
)
from swarmlab.attached.kubernetes.write_queue import PodWrite
from swarmlab.formats.kubernetes.objects import Pod

#: Annotation of a pod that swarmlab holds at the gate on purpose: the reason.
HELD = "swarmlab.io/held"


class PendingNote(NamedTuple):
    """Why a pod has no node, as its condition PodScheduled says it. Autoscalers add nodes for `Unschedulable`."""

    reason: Literal["Unschedulable", "Unsupported", "Waiting"]
    text: str


def to_decision_request(write: PodWrite, pod: Pod, node: str) -> KubernetesRequest:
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


def to_note_request(write: PodWrite, pod: Pod, note: PendingNote | None, now: api.Instant) -> KubernetesRequest | None:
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
