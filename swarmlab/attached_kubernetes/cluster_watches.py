"""The watches of nodes and pods. They collect changes until the next commit."""

from collections.abc import Callable, Mapping
from contextlib import aclosing
from typing import Generic, TypeVar

import msgspec
from msgspec.structs import replace

from swarmlab.attached_kubernetes.asking_pod import way_of
from swarmlab.attached_kubernetes.kubernetes_core import ClusterChanges
from swarmlab.edges.kubernetes import KubernetesClient, KubernetesError, ListPage, WatchBroken
from swarmlab.kubernetes.objects import KubernetesNode, Pod
from swarmlab.kubernetes.store_labels import BY_BINDING
from swarmlab.kubernetes.workloads import find_unknown_fields

T = TypeVar("T", KubernetesNode, Pod)

#: Pods that have ended hold no room. The watch reports them as gone.
_LIVE_PODS = {"fieldSelector": "status.phase!=Succeeded,status.phase!=Failed"}
_NODE, _POD = msgspec.json.Decoder(KubernetesNode), msgspec.json.Decoder(Pod)


class KindWatch(Generic[T]):
    """The changes of one kind of object.

    Args:
        read: Returns the key and the object from its JSON.
        on_change: Called when there are new changes, and when `is_current` or `error` has changed.
    """

    def __init__(
        self,
        path: str,
        query: Mapping[str, str],
        read: Callable[[msgspec.Raw], tuple[str, T]],
        on_change: Callable[[], None],
    ) -> None:
        self._path, self._query, self._on_change = path, query, on_change
        self._read: Callable[[msgspec.Raw], tuple[str, T]] = read
        self._changes: dict[str, T | None] = {}
        #: {key: resourceVersion}. Only what differs from it is taken from a new list.
        self._versions: dict[str, str] = {}
        #: A whole list was read, and the watch has not broken since.
        self.is_current = False
        self.error: KubernetesError | None = None

    def pop_changes(self) -> dict[str, T | None]:
        changes, self._changes = self._changes, {}
        return changes

    async def follow(self, client: KubernetesClient) -> None:
        """List and watch, for ever."""
        listed: dict[str, T | None] = {}
        async with aclosing(client.follow(self._path, self._query)) as items:
            async for item in items:
                if isinstance(item, WatchBroken):
                    self.is_current, self.error = False, item.error
                elif isinstance(item, ListPage):
                    listed = {} if item.is_first else listed
                    for key, found in map(self._read, item.items):
                        listed[key] = found if found.metadata.resource_version != self._versions.get(key) else None
                    if not item.is_last:
                        continue
                    self._take_list(listed)
                    listed = {}
                else:
                    for is_gone, raw in item.events:
                        key, found = self._read(raw)
                        self._set(key, None if is_gone else found)
                self._on_change()

    def _take_list(self, listed: Mapping[str, T | None]) -> None:
        """Take a whole list, in which None stands for an object that has not changed."""
        for key in [key for key in self._versions if key not in listed]:
            self._set(key, None)
        for key, found in listed.items():
            if found is not None:
                self._set(key, found)
        self.is_current, self.error = True, None

    def _set(self, key: str, found: T | None) -> None:
        self._changes[key] = found
        if found is None:
            self._versions.pop(key, None)
        else:
            self._versions[key] = found.metadata.resource_version


class ClusterWatches:
    """The watches of nodes and of pods. `on_change`: as for `KindWatch`."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        self.nodes = KindWatch("/api/v1/nodes", {}, self._read_node, on_change)
        self.pods = KindWatch("/api/v1/pods", _LIVE_PODS, self._read_pod, on_change)
        #: That of the API server. A node without a kubelet gets it, since the strategy `kube` reads it from the nodes.
        self.version = ""
        self._unknown_fields: dict[str, tuple[str, ...]] = {}

    @property
    def is_current(self) -> bool:
        return self.nodes.is_current and self.pods.is_current

    @property
    def error(self) -> KubernetesError | None:
        """Why nodes or pods cannot be followed."""
        return self.nodes.error or self.pods.error

    def pop_changes(self) -> ClusterChanges:
        """Return the changes since the last call."""
        pods = self.pods.pop_changes()
        unknown = {uid: self._unknown_fields.pop(uid) for uid in list(self._unknown_fields) if uid in pods}
        return ClusterChanges(self.nodes.pop_changes(), pods, unknown)

    def _read_pod(self, raw: msgspec.Raw) -> tuple[str, Pod]:
        pod = _POD.decode(raw)
        if way_of(pod) == BY_BINDING and (fields := find_unknown_fields(bytes(raw))):
            self._unknown_fields[pod.metadata.uid] = fields
        return pod.metadata.uid, pod

    def _read_node(self, raw: msgspec.Raw) -> tuple[str, KubernetesNode]:
        node = _NODE.decode(raw)
        info = node.status.node_info
        if not info.kubelet_version.startswith("v1."):
            node = replace(node, status=replace(node.status, node_info=replace(info, kubelet_version=self.version)))
        return node.metadata.name, node
