"""Finds the pods and workloads that a word names, as a user of kubectl writes it."""

import argparse
from collections import defaultdict
from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import NamedTuple

from swarmlab import api
from swarmlab.cli.connection.client import Client
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.output.formats import some_names
from swarmlab.formats.kubernetes.store_labels import WORKLOAD
from swarmlab.formats.notation.errors import CommandError, quote, suggest_names

_POD = "pod"
_SHORT_KINDS = {
    "po": _POD,
    "deploy": "deployment",
    "rs": "replicaset",
    "sts": "statefulset",
    "ds": "daemonset",
    "rc": "replicationcontroller",
}


class KubernetesName(NamedTuple):
    """The full name of a pod or of its controller. The kind is in lower case."""

    namespace: str
    kind: str
    name: str

    def __str__(self) -> str:
        return "/".join(self)

    def has_kind(self, word: str) -> bool:
        """Return whether kubectl takes the word for this kind: also a short or plural form, or one with a group."""
        word = word.partition(".")[0].lower()
        return _SHORT_KINDS.get(word, word) in (self.kind, f"{self.kind}s")

    def matches(self, word: str) -> bool:
        """Return whether the word is NAME, KIND/NAME, NAMESPACE/NAME or NAMESPACE/KIND/NAME."""
        match word.split("/"):
            case [name]:
                return name == self.name
            case [first, name]:
                return name == self.name and (first == self.namespace or self.has_kind(first))
            case [namespace, kind, name]:
                return (namespace, name) == (self.namespace, self.name) and self.has_kind(kind)
        return False


class PodNames:
    """The names of the pods and workloads of a cluster.

    Args:
        namespace: It is searched first for a name without a namespace.
        lacking: `KubernetesStatus.lacking`.
    """

    def __init__(
        self,
        services: Sequence[api.Service],
        tasks: Sequence[api.Task],
        namespace: str,
        lacking: Mapping[str, str] = MappingProxyType({}),
    ) -> None:
        self._namespace = namespace
        self._lacking = {KubernetesName(*workload.split("/", 2)): why for workload, why in lacking.items()}
        self._objects: dict[KubernetesName, list[api.Service | api.Task]] = defaultdict(list)
        for service in sorted(services, key=lambda one: (one.meta.created_at or 0, one.id)):
            name = KubernetesName(*service.spec.annotations.labels[WORKLOAD].split("/", 2))
            if name.kind != _POD:
                self._objects[name].append(service)
        for task in tasks:
            pod_namespace, _, pod = task.annotations.name.partition("/")
            self._objects[KubernetesName(pod_namespace, _POD, pod)].append(task)

    def find(self, word: str) -> Sequence[api.Service | api.Task]:
        """Return the task of a pod, or the services of a workload, one for each template; none if it is neither.

        Raises:
            CommandError: The word names several.
            NotFound: It names a workload that cannot create any pod.
        """
        found = [name for name in self._objects.keys() | self._lacking.keys() if name.matches(word)]
        found = [name for name in found if name.namespace == self._namespace] or found
        if len(found) > 1:
            names = some_names(sorted(map(str, found)))
            raise CommandError(f"{quote(word)} is ambiguous; use one of these: {names}", Exit.CONFLICT)
        if found and found[0] not in self._objects:
            raise self.not_found(str(found[0]))
        return self._objects[found[0]] if found else ()

    def not_found(self, word: str) -> api.NotFound:
        """Return the error for a word that names nothing, with similar names."""
        from swarmlab.formats.kubernetes.workloads import to_service_name  # The import is slow.

        for workload, why in sorted(self._lacking.items()):
            if workload.matches(word) or word == to_service_name(workload.namespace, workload.name):
                return api.NotFound(f"{workload} has no pod: {why}")
        last = word.rpartition("/")[2]
        same = sorted(str(name) for name in self._objects if name.name == last)
        hint = suggest_names(last, sorted({name.name for name in self._objects}))
        hint = f"; there is {some_names(same)}" if same else hint
        return api.NotFound(f"no pod, and no workload with pods, has the name {quote(word)}{hint}")


async def read_pod_names(
    client: Client, options: argparse.Namespace, services: Sequence[api.Service], words: Sequence[str] = ()
) -> PodNames | None:
    """Return the names of the workloads, and of the pods that `words` may name; None unless it is Kubernetes."""
    if services and not any(WORKLOAD in service.spec.annotations.labels for service in services):
        return None
    status = (await client.status()).kubernetes
    if status is None:
        return None
    # With --kube, the context may differ from that of the process behind the socket.
    namespace = getattr(options, "namespace", status.namespace)
    namespaces = {service.spec.annotations.labels[WORKLOAD].partition("/")[0] for service in services}
    names = tuple(f"{each}/{word.rpartition('/')[2]}" for each in sorted(namespaces) for word in words)
    tasks = await client.list_tasks(api.Filters(names=names)) if names else ()
    return PodNames(services, tasks, namespace, status.lacking)
