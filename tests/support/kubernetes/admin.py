"""Synchronous requests of an administrator to an API server, independent of swarmlab's own client."""

import http.client
import json
import ssl
from pathlib import Path
from urllib.parse import urlencode

#: {resource: its API}, where that is not `v1`.
_APIS = {
    **dict.fromkeys(("deployments", "replicasets", "statefulsets", "daemonsets", "controllerrevisions"), "apps/v1"),
    **dict.fromkeys(("jobs", "cronjobs"), "batch/v1"),
    **dict.fromkeys(("roles", "rolebindings", "clusterroles", "clusterrolebindings"), "rbac.authorization.k8s.io/v1"),
    "poddisruptionbudgets": "policy/v1",
    "horizontalpodautoscalers": "autoscaling/v2",
    "leases": "coordination.k8s.io/v1",
    "priorityclasses": "scheduling.k8s.io/v1",
    "storageclasses": "storage.k8s.io/v1",
}
_CLUSTER_WIDE = (
    "nodes",
    "namespaces",
    "persistentvolumes",
    "priorityclasses",
    "storageclasses",
    "clusterroles",
    "clusterrolebindings",
)


class RequestRefused(AssertionError):
    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status


def path_of(resource: str, name: str = "", namespace: str = "") -> str:
    """Return the path of a resource in the plural, such as `pods` or `pods/status`."""
    resource, _, part = resource.partition("/")
    api = f"apis/{_APIS[resource]}" if resource in _APIS else "api/v1"
    scope = f"namespaces/{namespace}" if namespace and resource not in _CLUSTER_WIDE else ""
    return "/" + "/".join(filter(None, (api, scope, resource, name, part)))


class AdminClient:
    """Several threads may use it. A refusal raises `RequestRefused`."""

    def __init__(self, directory: Path, port: int) -> None:
        self._port = port
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.load_verify_locations(directory / "ca.crt")
        self._tls.load_cert_chain(directory / "admin.crt", directory / "admin.key")
        self._idle: list[http.client.HTTPSConnection] = []

    def connect(self) -> http.client.HTTPSConnection:
        return http.client.HTTPSConnection("127.0.0.1", self._port, context=self._tls, timeout=120)

    def close_connections(self) -> None:
        idle, self._idle = self._idle, []
        for connection in idle:
            connection.close()

    def request(
        self,
        method: str,
        path: str,
        body: object = None,
        content_type: str = "application/json",
        headers: dict | None = None,
        **query: object,
    ) -> dict:
        """Return the decoded answer; one that is not JSON as {"text": ...}."""
        try:
            connection, is_new = self._idle.pop(), False
        except IndexError:
            connection, is_new = self.connect(), True
        try:
            data = None if body is None else json.dumps(body).encode()
            connection.request(
                method, f"{path}?{urlencode(query)}", data, {"Content-Type": content_type, **(headers or {})}
            )
            response = connection.getresponse()
            text = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            if is_new or isinstance(error, TimeoutError):
                raise
            # The server had closed the idle connection.
            return self.request(method, path, body, content_type, headers, **query)
        self._idle.append(connection)
        if response.status >= 300:
            raise RequestRefused(response.status, f"{method} {path}: {response.status} {text}")
        return json.loads(text) if text.startswith("{") else {"text": text}

    def create(self, *objects: dict) -> dict:
        """Create objects, by default in the namespace `default`. Return the last one as it was stored."""
        stored = {}
        for each in objects:
            kind = each["kind"].lower()
            path = path_of(
                kind + ("es" if kind.endswith("s") else "s"), "", each["metadata"].get("namespace", "default")
            )
            stored = self.request("POST", path, each)
        return stored

    def create_namespace(self, name: str, labels: dict | None = None) -> None:
        """Create a namespace, or replace its labels. Namespaces are never deleted."""
        body = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels or {}}}
        self.request("PATCH", path_of("namespaces", name), body, "application/apply-patch+yaml", fieldManager="tests")

    def get(self, resource: str, name: str, namespace: str = "default") -> dict:
        return self.request("GET", path_of(resource, name, namespace))

    def patch(self, resource: str, name: str, change: object, namespace: str = "default") -> dict:
        """Apply a merge patch; a list is a JSON patch."""
        kind = "merge" if isinstance(change, dict) else "json"
        return self.request("PATCH", path_of(resource, name, namespace), change, f"application/{kind}-patch+json")

    def delete(self, resource: str, name: str = "", namespace: str = "default", grace: int | None = 0) -> None:
        """Delete an object, or all of a namespace. With `grace=None`, a pod stops until the kubelets remove it."""
        self.request(
            "DELETE",
            path_of(resource, name, namespace),
            {"gracePeriodSeconds": grace, "propagationPolicy": "Background"},
        )

    def set_ready(self, node: str, is_ready: bool) -> None:
        """Set a node's condition Ready, and then the taint that the node lifecycle controller would set."""
        key = "node.kubernetes.io/not-ready"
        taints = [taint for taint in self.get("nodes", node)["spec"].get("taints", ()) if taint["key"] != key]
        taints += [] if is_ready else [{"key": key, "effect": "NoSchedule"}]
        self.patch("nodes/status", node, {"status": {"conditions": [{"type": "Ready", "status": str(is_ready)}]}})
        self.patch("nodes", node, {"spec": {"taints": taints}})

    def list(self, resource: str, namespace: str = "", **query: object) -> list[dict]:
        """Return the objects of all namespaces, or of one. `query` may have a `labelSelector`."""
        return self.request("GET", path_of(resource, "", namespace), **query)["items"]
