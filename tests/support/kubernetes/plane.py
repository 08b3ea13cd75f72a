"""A real Kubernetes control plane for tests: etcd, API server, scheduler and controllers, without kubelets.

with KubernetesPlane(folder) as plane:     # or the fixture `kubernetes`
    plane.create(node("n1"), deployment("web", 3, gated=True))
    plane.wait_for_pods(3, labelSelector="app=web")
"""

import http.client
import itertools
import os
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Self

import yaml

from support.free_ports import free_ports
from support.kubernetes.admin import AdminClient, RequestRefused, path_of
from support.kubernetes.builders import GATE, deployment, is_ready, node, pod
from support.kubernetes.kubelets import FakeKubelets
from support.waiting import wait_until
from swarmlab.attached.kubernetes.state_config_map import NAME as STATE_CONFIG_MAP
from swarmlab.edges.kubernetes.local_plane import (
    API_SERVER,
    CONTROLLERS,
    ETCD,
    PROGRAMS,
    SCHEDULER,
    ControlPlanePrograms,
)

__all__ = [
    "API_SERVER",
    "CONTROLLERS",
    "ETCD",
    "GATE",
    "SCHEDULER",
    "KubernetesPlane",
    "RequestRefused",
    "deployment",
    "is_ready",
    "node",
    "path_of",
    "pod",
]

#: What `empty` deletes; owners come before their objects.
_EMPTIED = (
    "deployments statefulsets daemonsets cronjobs jobs replicasets controllerrevisions poddisruptionbudgets pods "
    "horizontalpodautoscalers services persistentvolumeclaims persistentvolumes storageclasses priorityclasses "
    "resourcequotas limitranges leases nodes events"
)
_ROOT = Path(__file__).resolve().parents[3]
MANIFEST = _ROOT / "examples" / "kubernetes" / "swarmlab.yml"
#: Where `.ci/kubernetes install` puts the programs.
_INSTALLED = _ROOT / ".venv" / "kubernetes" / "bin"
MISSING = "no Kubernetes programs; `.ci/kubernetes install` gets them, or SWARMLAB_KUBERNETES_BIN names their folder"


def find_programs() -> Path | None:
    """Return the folder with all programs and kubectl."""
    folder = Path(os.environ.get("SWARMLAB_KUBERNETES_BIN") or _INSTALLED).absolute()
    return folder if all(os.access(folder / name, os.X_OK) for name in (*PROGRAMS, "kubectl")) else None


class KubernetesPlane(ControlPlanePrograms, AdminClient):
    """Runs `programs`, and the stand-in for kubelets, from `start` to `stop`."""

    def __init__(
        self,
        directory: Path,
        programs: Sequence[str] = PROGRAMS,
        *,
        kubelets: bool = True,
        ports: Sequence[int] = (),
    ) -> None:
        folder = find_programs()
        assert folder is not None, MISSING
        ControlPlanePrograms.__init__(self, folder, directory, ports or free_ports(3))
        if not self.kubeconfig.exists():
            self.write_credentials()
        AdminClient.__init__(self, self.directory, self.ports[0])
        self.kubelets = FakeKubelets(self)
        self._wanted = programs
        self._has_kubelets = kubelets
        self._users = itertools.count(1)

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self) -> None:
        """Start all that does not run."""
        for program in self._wanted:
            if self.pid(program) is None:
                self.start_program(program)
        if self._has_kubelets:
            self.kubelets.start()

    def stop(self) -> None:
        self.kubelets.stop()
        for program in reversed(PROGRAMS):
            self.stop_program(program)
        self.close_connections()

    def start_program(self, program: str, *flags: str, config: dict | None = None) -> None:
        """Start a program. For the API server, wait until it is ready."""
        super().start_program(program, *flags, config=config)
        if program == API_SERVER:
            wait_until(self._is_serving, lambda: f"the API server is not ready:\n{self.log(program)[-2000:]}", 0.1)

    def restart_api_server(self) -> None:
        """Kill the API server and start it again. The objects stay."""
        self.stop_program(API_SERVER)
        self.start_program(API_SERVER)

    def _is_serving(self) -> bool:
        for program in (ETCD, API_SERVER):
            assert self.pid(program) is not None, f"{program} has ended:\n{self.log(program)[-2000:]}"
        try:
            self.request("GET", "/readyz")
            self.get("namespaces", "default")
        except OSError, http.client.HTTPException, RequestRefused:
            return False
        return True

    def empty(self) -> None:
        """Delete nodes, workloads, Leases and events. Namespaces, service accounts and roles stay."""

        def delete_all() -> list[str]:
            found = []
            for resource in _EMPTIED.split():
                objects = [each["metadata"] for each in self.list(resource) if not _is_builtin(resource, each)]
                if resource in ("services", "priorityclasses"):
                    targets = [(each["name"], each.get("namespace", "")) for each in objects]
                else:
                    targets = sorted({("", each.get("namespace", "")) for each in objects})
                for name, namespace in targets:
                    self.delete(resource, name, namespace)
                for each in objects:
                    if each.get("finalizers"):
                        self._remove_finalizers(resource, each)
                found += [resource] if objects and resource != "events" else []
            return found

        wait_until(lambda: not delete_all(), lambda: f"these come back: {delete_all()}")
        for each in self.list("configmaps", fieldSelector=f"metadata.name={STATE_CONFIG_MAP}"):
            self.delete("configmaps", STATE_CONFIG_MAP, each["metadata"]["namespace"])
        self.kubelets.release()

    def _remove_finalizers(self, resource: str, metadata: dict) -> None:
        try:
            self.patch(resource, metadata["name"], {"metadata": {"finalizers": None}}, metadata.get("namespace", ""))
        except RequestRefused as error:
            if error.status != 404:
                raise

    def wait_for_pods(self, count: int, holds: Callable[[dict], object] = is_ready, **query: object) -> list[dict]:
        """Wait until there are exactly `count` pods, and `holds` is true for each. Return them."""
        pods: list[dict] = []

        def look() -> bool:
            pods[:] = self.list("pods", **query)
            return len(pods) == count and all(map(holds, pods))

        def describe() -> str:
            lines = [
                f"{each['metadata']['name']} {each['spec'].get('nodeName')} {each['status']}" for each in pods[:20]
            ]
            return "\n".join((f"{len(pods)} pods, wanted {count}:", *lines))

        wait_until(look, describe, 0.1 + count / 2000)
        return pods

    def user(self, *rights: str, namespace: str = "default") -> Path:
        """Return the kubeconfig of a new user with rights in all namespaces, such as "list,watch pods,nodes".

        The user's name is the stem of the file. `grant` changes the rights.
        """
        name = f"user-{next(self._users)}"
        self.grant(name, *rights)
        return self.write_kubeconfig(name, self.write_certificate(name), namespace)

    def grant(self, user: str, *rights: str) -> None:
        """Replace the rights of a user, and wait until the API server applies them."""
        rbac = "rbac.authorization.k8s.io"
        name = user.replace(":", "-")
        # The last rule shows that the authorizer has this version of the role.
        mark = f"mark-{next(self._users)}"
        rules = [
            {"apiGroups": ["*"], "verbs": verbs.split(","), "resources": resources.split(",")}
            for verbs, resources in map(str.split, (*rights, f"get {mark}"))
        ]
        binding = {
            "roleRef": {"apiGroup": rbac, "kind": "ClusterRole", "name": name},
            "subjects": [{"apiGroup": rbac, "kind": "User", "name": user}],
        }
        for resource, fields in (("clusterroles", {"rules": rules}), ("clusterrolebindings", binding)):
            self.request("PUT", path_of(resource, name), {"metadata": {"name": name}, **fields})
        wait_until(lambda: self.can(user, "get", mark), lambda: f"{user} has not got the rights {rights}")

    def can(self, user: str, verb: str, resource: str, namespace: str = "", name: str = "") -> bool:
        """Return whether RBAC allows a request."""
        parts = path_of(resource).split("/")
        resource, _, subresource = resource.partition("/")
        attributes = {"verb": verb, "resource": resource, "subresource": subresource, "namespace": namespace}
        attributes |= {"name": name, "group": parts[2] if parts[1] == "apis" else ""}
        review = {"spec": {"user": user, "resourceAttributes": attributes}}
        return self.request("POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", review)["status"]["allowed"]

    def token(self, account: str, namespace: str = "default") -> str:
        """Return a new token of a service account. It is valid until the account is deleted."""
        path = path_of("serviceaccounts/token", account, namespace)
        return self.request("POST", path, {"spec": {"expirationSeconds": 86400}})["status"]["token"]

    def service_account(self, account: str, namespace: str = "default") -> Path:
        """Return a kubeconfig with the token and the namespace of an existing service account."""
        return self.write_kubeconfig(f"{namespace}-{account}", {"token": self.token(account, namespace)}, namespace)

    def apply_manifest(self) -> None:
        """Create the accounts, roles and Lease of examples/kubernetes/swarmlab.yml, but not its pods."""
        objects = [each for each in yaml.safe_load_all(MANIFEST.read_text()) if each["kind"] != "Deployment"]
        self.kubectl("apply", "-f", "-", stdin=yaml.safe_dump_all(objects))
        last = ("system:serviceaccount:swarmlab:swarmlab-watchdog", "patch", "pods")
        lease = ("system:serviceaccount:swarmlab:swarmlab", "update", "leases", "kube-system", "swarmlab")
        wait_until(lambda: self.can(*last) and self.can(*lease), lambda: "the roles of the manifest do not apply")

    def environment(self, kubeconfig: Path | None = None) -> dict[str, str]:
        """Return this process's environment with KUBECONFIG, by default the administrator's, and kubectl in PATH."""
        return {
            **os.environ,
            "KUBECONFIG": str(kubeconfig or self.kubeconfig),
            "KUBECACHEDIR": str(self.directory / "cache"),
            "PATH": f"{os.environ['PATH']}{os.pathsep}{self.programs}",
        }

    def kubectl(self, *words: object, stdin: str = "", kubeconfig: Path | None = None) -> str:
        """Run kubectl, which must succeed. Return its output."""
        command = [f"{self.programs}/kubectl", *map(str, words)]
        done = subprocess.run(
            command, input=stdin, env=self.environment(kubeconfig), capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, f"kubectl {' '.join(command[1:])}: {done.stderr}"
        return done.stdout


def _is_builtin(resource: str, found: dict) -> bool:
    name = found["metadata"]["name"]
    prefix = {"priorityclasses": "system-", "leases": "apiserver-"}.get(resource)
    return (resource, name) == ("services", "kubernetes") or (prefix is not None and name.startswith(prefix))
