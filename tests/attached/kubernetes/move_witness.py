"""Watches moves on a real control plane from the outside."""

import contextlib
import http.client
import json
import socket
import threading
from collections import Counter, deque
from typing import Self

from support.kubernetes.plane import KubernetesPlane, is_ready
from support.waiting import wait_until

#: All that moves need. None of it allows to write a Deployment or a ReplicaSet.
RIGHTS = (
    "list,watch nodes,pods,replicasets,deployments,services,poddisruptionbudgets",
    "get,create,update leases",
    "patch pods,pods/status",
    "create pods/eviction,pods/binding,events",
)


def serves(pod: dict) -> bool:
    return is_ready(pod) and "deletionTimestamp" not in pod["metadata"]


def budget(app: str, **limit: object) -> dict:
    spec = {"selector": {"matchLabels": {"app": app}}, **limit}
    return {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": app}, "spec": spec}


def is_untouched(pod: dict) -> bool:
    """Return whether the pod serves, belongs to a ReplicaSet, and has nothing of a move."""
    metadata = pod["metadata"]
    keys = (*metadata["labels"], *metadata.get("annotations", ()))
    owners = [
        (each["kind"], each.get("controller"), each.get("blockOwnerDeletion")) for each in metadata["ownerReferences"]
    ]
    has_marks = any(key.startswith(("swarmlab.io/", "controller.kubernetes.io/")) for key in keys)
    return serves(pod) and owners == [("ReplicaSet", True, True)] and not has_marks


def wait_for_counts(plane: KubernetesPlane, app: str, *counts: int) -> None:
    """Wait until n1, n2, ... have these numbers of untouched pods, and there is no other pod."""
    wanted = Counter({f"n{place}": count for place, count in enumerate(counts, 1)})

    def count() -> Counter:
        pods = plane.list("pods", labelSelector=f"app={app}")
        return Counter(pod["spec"]["nodeName"] if is_untouched(pod) else pod["metadata"]["name"] for pod in pods)

    wait_until(lambda: count() == wanted, lambda: f"{app}: {count()}, wanted {wanted}", 0.2)


def describe_writes(plane: KubernetesPlane) -> dict[str, object]:
    """Return what each write of a spec, label or annotation of a Deployment or ReplicaSet would change."""
    found = (each["metadata"] for resource in ("deployments", "replicasets") for each in plane.list(resource))
    return {
        each["uid"]: (each["generation"], [entry for entry in each["managedFields"] if "subresource" not in entry])
        for each in found
    }


class MoveWitness:
    """A context that follows every change of a pod, in the order of the API server."""

    def __init__(self, plane: KubernetesPlane) -> None:
        self._plane = plane
        self._pods: dict[str, dict] = {}
        #: {Deployment: the fewest pods that have served at a time}, and the names of the pods that were created.
        self.fewest: Counter[str] = Counter()
        self.created: list[str] = []
        #: The events of the watch.
        self.changes: deque[dict] = deque()

    def __enter__(self) -> Self:
        listed = self._plane.request("GET", "/api/v1/pods")
        self._pods = {pod["metadata"]["uid"]: pod for pod in listed["items"]}
        self.fewest = self._count()
        self._connection = self._plane.connect()
        self._connection.timeout = None
        self._connection.request(
            "GET", f"/api/v1/pods?watch=true&resourceVersion={listed['metadata']['resourceVersion']}"
        )
        self._socket = self._connection.sock
        self._thread = threading.Thread(target=self._follow, args=(self._connection.getresponse(),), daemon=True)
        self._thread.start()
        return self

    def __exit__(self, failure: type | None, *_: object) -> None:
        try:
            if failure is None:
                wait_until(self._is_current, lambda: "the watch of the test has missed events")
        finally:
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)
            self._thread.join()
            self._connection.close()

    def _is_current(self) -> bool:
        return {pod["metadata"]["uid"]: pod["metadata"] for pod in self._plane.list("pods")} == {
            uid: pod["metadata"] for uid, pod in dict(self._pods).items()
        }

    def _follow(self, response: http.client.HTTPResponse) -> None:
        with contextlib.suppress(OSError, ValueError, http.client.HTTPException), response:  # `__exit__` cuts it off
            for line in response:
                event = json.loads(line)
                self.changes.append(event)
                metadata = event["object"]["metadata"]
                pods = self._pods | {metadata["uid"]: event["object"]}
                if event["type"] == "DELETED":
                    del pods[metadata["uid"]]
                elif event["type"] == "ADDED":
                    self.created.append(metadata["name"])
                self.fewest &= self._count(pods)
                self._pods = pods

    def _count(self, pods: dict[str, dict] | None = None) -> Counter[str]:
        found = self._pods if pods is None else pods
        return Counter(pod["metadata"]["labels"]["app"] for pod in found.values() if serves(pod))
