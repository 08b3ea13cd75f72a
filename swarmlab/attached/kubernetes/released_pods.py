"""The marks that a move leaves on pods, and the requests that write and remove them.

A *released* pod has left its ReplicaSet, which therefore creates a replacement. It lacks the label `pod-template-hash`,
and its controller is the Deployment itself. So no other controller adopts it, disruption budgets find its scale, and
the garbage collector deletes it with the Deployment. Services select it as before.

A *surplus* pod has the lowest deletion cost, so its ReplicaSet deletes it first when a move is undone.

Each request names the version of the pod that it is based on, and fails with 409 for any other.
"""

from collections.abc import Iterable
from typing import Any

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached.kubernetes.messages import KubernetesRequest, patch_request, pod_path
from swarmlab.formats.kubernetes.objects import OwnerReference, Pod
from swarmlab.formats.kubernetes.protections import RELEASED as RELEASED

HASH = "pod-template-hash"
#: Annotation of a released pod: its `ReleaseNote` as JSON.
MOVE = "swarmlab.io/move"
#: Annotation of a surplus pod: its earlier deletion cost, or an empty text.
SURPLUS = "swarmlab.io/surplus"
DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"
_LOWEST_COST = str(-(2**31))
#: The API server appends so many random characters to the name of a ReplicaSet.
_SUFFIX_LENGTH = 5


class ReleaseNote(api.Value, frozen=True, kw_only=True, rename="camel"):
    """All that any instance needs to finish or undo a move."""

    #: The uid of the pod. A copy of the pod is not released.
    pod: str
    template_hash: str
    replica_set: str
    replica_set_uid: str
    deployment_uid: str
    target: str
    reason: str = ""
    #: The ends of the names of the ReplicaSet's other pods, with spaces between them. The replacement is none of these.
    others: str = ""


def to_suffix(name: str) -> str:
    """Return the part of a pod's name that `ReleaseNote.others` has."""
    return name[-_SUFFIX_LENGTH:]


def to_others(names: Iterable[str]) -> str:
    """Return `ReleaseNote.others` for these pods."""
    return " ".join(sorted(map(to_suffix, names)))


def read_note(pod: Pod) -> ReleaseNote | None:
    """Return the note of a released pod; None for any other pod, whatever its owner has written there."""
    text = pod.metadata.annotations.get(MOVE)
    if text is None:
        return None
    try:
        note = msgspec.json.decode(str(text), type=ReleaseNote)
    except msgspec.DecodeError:
        return None
    return note if note.pod == pod.metadata.uid else None


def is_released(pod: Pod) -> bool:
    """Return whether a move has taken the pod out of its ReplicaSet."""
    return read_note(pod) is not None


def to_owner_pod(pod: Pod) -> Pod:
    """Return a released pod with its labels and its controller as before the move, and any other pod as it is."""
    note = read_note(pod)
    if note is None:
        return pod
    metadata = pod.metadata
    owner = OwnerReference(kind="ReplicaSet", name=note.replica_set, uid=note.replica_set_uid, controller=True)
    labels = {**metadata.labels, HASH: note.template_hash}
    before = replace(
        metadata,
        labels={key: labels[key] for key in sorted(labels) if key != RELEASED},
        annotations={key: value for key, value in metadata.annotations.items() if key != MOVE},
        owner_references=(*(each for each in metadata.owner_references if not each.controller), owner),
    )
    return replace(pod, metadata=before)


def release_request(tag: str, pod: Pod, note: ReleaseNote, deployment: str) -> KubernetesRequest:
    """Return the request that takes the pod out of its ReplicaSet. `deployment` is a name."""
    owners = [_without_owner(note.replica_set_uid), _controller("Deployment", deployment, note.deployment_uid)]
    annotations = {MOVE: msgspec.json.encode(note).decode()}
    return _patch(tag, pod, labels={HASH: None, RELEASED: "true"}, annotations=annotations, ownerReferences=owners)


def restore_request(tag: str, pod: Pod, note: ReleaseNote, replica_set_uid: str, *, blocks: bool) -> KubernetesRequest:
    """Return the request that gives the pod back to its ReplicaSet. If that is gone, the pod is then deleted, too.

    `blocks`: a deletion of the ReplicaSet in the foreground waits for the pod, as for its other pods.
    """
    owner = _controller("ReplicaSet", note.replica_set, replica_set_uid) | {"blockOwnerDeletion": blocks}
    labels, owners = {HASH: note.template_hash, RELEASED: None}, [_without_owner(note.deployment_uid), owner]
    return _patch(tag, pod, labels=labels, annotations={MOVE: None}, ownerReferences=owners)


def mark_surplus_request(tag: str, pod: Pod) -> KubernetesRequest:
    """Return the request after which the ReplicaSet deletes this pod before all others that are as ready."""
    earlier = pod.metadata.annotations.get(DELETION_COST, "")
    return _patch(tag, pod, annotations={SURPLUS: earlier, DELETION_COST: _LOWEST_COST})


def unmark_surplus_request(tag: str, pod: Pod) -> KubernetesRequest:
    """Return the request that gives a surplus pod its earlier deletion cost."""
    return _patch(tag, pod, annotations={SURPLUS: None, DELETION_COST: pod.metadata.annotations[SURPLUS] or None})


def evict_request(tag: str, pod: Pod) -> KubernetesRequest:
    """Return the request that deletes the pod if its disruption budget allows that; otherwise the answer is 429."""
    metadata = pod.metadata
    body = {
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"name": metadata.name, "namespace": metadata.namespace},
        "deleteOptions": {"preconditions": {"uid": metadata.uid, "resourceVersion": metadata.resource_version}},
    }
    return KubernetesRequest(tag, "POST", pod_path(pod, "eviction"), msgspec.json.encode(body))


def _patch(tag: str, pod: Pod, **metadata: Any) -> KubernetesRequest:
    return patch_request(tag, pod, {"metadata": {**metadata, "resourceVersion": pod.metadata.resource_version}})


def _controller(kind: str, name: str, uid: str) -> dict[str, Any]:
    return {"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": uid, "controller": True}


def _without_owner(uid: str) -> dict[str, str]:
    return {"$patch": "delete", "uid": uid}
