"""Effects and events between the components and the connection to Kubernetes, and the requests that several make."""

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

import msgspec

from swarmlab import api
from swarmlab.formats.kubernetes.objects import Pod
from swarmlab.formats.kubernetes.staying_pods import GATE as GATE
from swarmlab.formats.kubernetes.staying_pods import SCHEDULER_NAME as SCHEDULER_NAME
from swarmlab.formats.kubernetes.watchdog import HELD, HELD_BY
from swarmlab.framework.component import Effect, Event

JSON, STRATEGIC_PATCH = "application/json", "application/strategic-merge-patch+json"


class KubernetesRequest(Effect, frozen=True):
    """Send a request to the API server. `KubernetesAnswer` with the same tag follows."""

    tag: str
    method: str
    path: str
    body: bytes | None = None
    content_type: str = JSON
    #: It is sent only while this instance holds the Lease; otherwise the answer has the status 0.
    needs_lease: bool = True


class KubernetesAnswer(Event, frozen=True):
    """The result of a request. With the status 0 or 5xx, it may have had its effect or not."""

    tag: str
    #: 200 for every success.
    status: int
    body: bytes = b""
    #: Cause and remedy; empty after a success.
    error: str = ""


class WorkloadChecked(Effect, frozen=True):
    """The rules were called for a gated pod of this workload."""

    workload: str
    #: The plugin that refuses a node; empty if all nodes are allowed.
    plugin: str


class PodsSeen(Event, frozen=True):
    """Pods are new or have changed, and others have ended or are gone. The commit that has them follows.

    The first one has all pods, and follows `BecameLeader`, whose store has them already.
    """

    changed: tuple[Pod, ...]
    #: Their uids.
    gone: tuple[str, ...] = ()
    #: {uid: fields of its spec that swarmlab does not know} of the changed pods that wait for a binding.
    unknown_fields: Mapping[str, tuple[str, ...]] = {}
    #: The uids of the changed pods that have no node, and a hint of any instance.
    hinted: frozenset[str] = frozenset()
    #: The pods that kube-scheduler has begun to preempt since the last event. They may be gone already.
    victims: tuple[Pod, ...] = ()
    #: Those of `gone` that nobody has deleted: they have failed or succeeded.
    ended: frozenset[str] = frozenset()


class ObjectsSeen(Event, frozen=True):
    """Objects of a further kind, as JSON. `is_list`: `changed` has all that exist."""

    path: str
    changed: tuple[bytes, ...]
    gone: tuple[bytes, ...] = ()
    is_list: bool = False


class KindUnreadable(Event, frozen=True):
    """A further kind cannot be followed. What is known of it is stale until its next list."""

    path: str
    error: str


class ActingChanged(Event, frozen=True):
    """Whether this instance may decide and write: it holds the Lease, and its nodes and pods are current."""

    is_acting: bool
    #: It was started to write, and no other instance holds the Lease. So it opens gates at their deadline.
    opens_gates: bool = False


def pod_path(pod: Pod, subresource: str = "") -> str:
    """Return the path of the pod, or of its `status`, `binding` or `eviction`."""
    path = f"/api/v1/namespaces/{pod.metadata.namespace}/pods/{pod.metadata.name}"
    return f"{path}/{subresource}" if subresource else path


def patch_request(tag: str, pod: Pod, patch: dict[str, Any], subresource: str = "") -> KubernetesRequest:
    """Return a strategic merge patch of the pod. With its uid, it fails for a later pod of the same name."""
    body = {**patch, "metadata": {**patch.get("metadata", {}), "uid": pod.metadata.uid}}
    return KubernetesRequest(tag, "PATCH", pod_path(pod, subresource), msgspec.json.encode(body), STRATEGIC_PATCH)


def hint_request(tag: str, pod: Pod, node: str) -> KubernetesRequest:
    """Return the request after which kube-scheduler tries this node first."""
    return patch_request(tag, pod, {"status": {"nominatedNodeName": node}}, "status")


def open_gate_request(tag: str, pod: Pod) -> KubernetesRequest:
    """Return the request that removes the gate of swarmlab, and no other. It also removes the annotations of a hold."""
    metadata = {"annotations": {HELD: None, HELD_BY: None}}
    spec = {"schedulingGates": [{"$patch": "delete", "name": GATE}]}
    return patch_request(tag, pod, {"metadata": metadata, "spec": spec})


def event_request(
    tag: str, subject: Mapping[str, str], reason: str, text: str, now: api.Instant, *, is_warning: bool
) -> KubernetesRequest:
    """Return the request that creates an event. `subject`: kind, namespace, name and uid of its object."""
    time = f"{datetime.fromtimestamp(now // api.SECOND, UTC):%Y-%m-%dT%H:%M:%SZ}"
    event = {
        "metadata": {"generateName": f"{subject['name'][:200].rstrip('.-')}-"},
        "involvedObject": subject,
        "type": "Warning" if is_warning else "Normal",
        "reason": reason,
        "message": text,
        "source": {"component": SCHEDULER_NAME},
        "firstTimestamp": time,
        "lastTimestamp": time,
        "count": 1,
    }
    path = f"/api/v1/namespaces/{subject['namespace']}/events"
    return KubernetesRequest(tag, "POST", path, msgspec.json.encode(event))
