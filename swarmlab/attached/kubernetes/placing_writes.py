"""The requests of the placer."""

from typing import Any, Literal, NamedTuple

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
from swarmlab.formats.kubernetes.watchdog import HELD, HELD_BY


class PendingNote(NamedTuple):
    """Why a pod has no node, as its condition PodScheduled says it. Autoscalers add nodes for `Unschedulable`."""

    reason: Literal["Unschedulable", "Unsupported", "Waiting"]
    text: str


class RefusingRule(NamedTuple):
    """A filter or hard term of a plugin that refuses a present node for a pod."""

    plugin: str
    reason: str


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
    # An open gate takes no room, so it needs no Lease.
    return replace(open_gate_request(write.tag, pod), needs_lease=False)


def to_hold_request(
    write: PodWrite, pod: Pod, note: PendingNote | None, rule: RefusingRule | None
) -> KubernetesRequest:
    """Return the request that sets the annotations of a hold. Without a note and a rule, it removes them."""
    metadata: dict[str, Any] = {"annotations": {HELD: _to_text(note, rule) or None, HELD_BY: rule and rule.plugin}}
    if rule is not None:
        # With the version, it fails if the gate has opened meanwhile. Nothing would remove the mark then.
        metadata["resourceVersion"] = pod.metadata.resource_version
    return patch_request(write.tag, pod, {"metadata": metadata})


def _to_text(note: PendingNote | None, rule: RefusingRule | None) -> str:
    """The rule comes first, since `kubectl describe` cuts a long annotation."""
    text = note.text if note else ""
    if rule is None:
        return text
    reason = "" if rule.reason in text else rule.reason
    return "; ".join(filter(None, (f"held by the plugin {rule.plugin}", reason, text)))


def to_note_request(
    write: PodWrite, pod: Pod, note: PendingNote, rule: RefusingRule | None, now: api.Instant
) -> KubernetesRequest:
    """Return the request of the condition or the event that says why the pod has no node."""
    metadata = pod.metadata
    if write.kind == "condition":
        condition = {"type": "PodScheduled", "status": "False", "reason": note.reason, "message": note.text}
        # With the version, it fails if the pod was bound meanwhile.
        patch = {"metadata": {"resourceVersion": metadata.resource_version}, "status": {"conditions": [condition]}}
        return patch_request(write.tag, pod, patch, "status")
    reason = "Waiting" if note.reason == "Waiting" else "FailedScheduling"
    subject = {"kind": "Pod", "namespace": metadata.namespace, "name": metadata.name, "uid": metadata.uid}
    return event_request(write.tag, subject, reason, _to_text(note, rule), now, is_warning=note.reason != "Waiting")
