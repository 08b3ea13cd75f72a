"""A stand-in for the kubelets of all nodes."""

import contextlib
import http.client
import json
import socket
import threading
from collections.abc import Callable
from datetime import UTC, datetime

from support.kubernetes.admin import AdminClient, RequestRefused, path_of


def _no_pod(pod: dict) -> bool:
    return False


class FakeKubelets:
    """A thread that makes bound pods Running and Ready, and removes deleted ones. No container runs."""

    def __init__(self, admin: AdminClient) -> None:
        self._admin = admin
        self._holds_start: Callable[[dict], bool] = _no_pod
        self._holds_end: Callable[[dict], bool] = _no_pod
        self._stopping = threading.Event()
        self._thread: threading.Thread | None = None
        self._socket: socket.socket | None = None

    def start(self) -> None:
        if self._thread is None:
            self._stopping.clear()
            self._thread = threading.Thread(target=self.run, name="kubelets", daemon=True)
            self._thread.start()

    def stop(self) -> None:
        self._stopping.set()
        while self._thread is not None and self._thread.is_alive():
            if self._socket is not None:
                with contextlib.suppress(OSError):  # already closed
                    socket.socket.shutdown(self._socket, socket.SHUT_RDWR)
            self._thread.join(0.05)
        self._thread = None

    def hold(self, start: Callable[[dict], bool] = _no_pod, end: Callable[[dict], bool] = _no_pod) -> None:
        """Keep the pods that `start` selects from becoming Ready, and those that `end` selects from disappearing."""
        self._holds_start, self._holds_end = start, end
        for pod in self._admin.list("pods"):
            self._advance(pod)

    def release(self) -> None:
        """Let all pods that were held go on."""
        self.hold()

    def run(self) -> None:
        """Follow the pods until `stop`, also across restarts of the API server."""
        while not self._stopping.is_set():
            try:
                self._follow()
            except OSError, http.client.HTTPException:
                pass
            except RequestRefused as error:
                if error.status not in (403, 429) and error.status < 500:  # a server that starts gives these
                    raise
            self._stopping.wait(0.1)

    def _follow(self) -> None:
        listed = self._admin.request("GET", "/api/v1/pods")
        for pod in listed["items"]:
            self._advance(pod)
        with contextlib.closing(self._admin.connect()) as connection:
            connection.request(
                "GET", f"/api/v1/pods?watch=true&resourceVersion={listed['metadata']['resourceVersion']}"
            )
            self._socket = connection.sock
            with connection.getresponse() as response:
                for line in response:
                    if response.status != 200 or not line.endswith(b"\n") or self._stopping.is_set():
                        return
                    event = json.loads(line)
                    if event["type"] in ("ADDED", "MODIFIED"):
                        self._advance(event["object"])

    def _advance(self, pod: dict) -> None:
        """Make the next step of a pod. A pod that has run once is left alone, so a test can make it fail."""
        metadata = pod["metadata"]
        name, namespace = metadata["name"], metadata["namespace"]
        try:
            if not pod["spec"].get("nodeName"):
                return
            if "deletionTimestamp" in metadata:
                if metadata.get("deletionGracePeriodSeconds") and not self._holds_end(pod):
                    options = {"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}}
                    self._admin.request("DELETE", path_of("pods", name, namespace), options)
            elif pod["status"]["phase"] == "Pending" and not self._holds_start(pod):
                now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
                kinds = ("PodScheduled", "Initialized", "ContainersReady", "Ready")
                conditions = [{"type": kind, "status": "True", "lastTransitionTime": now} for kind in kinds]
                running = {"ready": True, "started": True, "restartCount": 0, "state": {"running": {"startedAt": now}}}
                containers = [
                    {"name": each["name"], "image": each["image"], "imageID": "", **running}
                    for each in pod["spec"]["containers"]
                ]
                status = {
                    "phase": "Running",
                    "startTime": now,
                    "conditions": conditions,
                    "containerStatuses": containers,
                }
                change = [{"op": "test", "path": "/metadata/uid", "value": metadata["uid"]}]
                change += [{"op": "add", "path": f"/status/{key}", "value": value} for key, value in status.items()]
                self._admin.patch("pods/status", name, change, namespace)
        except RequestRefused as error:
            if error.status not in (404, 409, 422):  # the pod is gone, or another one has its name
                raise
