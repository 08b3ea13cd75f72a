"""The watches of nodes and pods. They collect changes until the next commit.

An object that cannot be read counts as gone until it can. Of a pod at the gate, the name and the gates are kept, since
nobody else would open that gate.
"""

from collections.abc import Callable, Mapping
from contextlib import aclosing

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached.kubernetes.asking_pod import way_of
from swarmlab.attached.kubernetes.hint_reclaimer import has_hint
from swarmlab.attached.kubernetes.kubernetes_core import ClusterChanges
from swarmlab.attached.kubernetes.preemptions import is_victim
from swarmlab.edges.kubernetes import KubernetesClient, KubernetesError, ListPage, WatchBroken
from swarmlab.formats.kubernetes.decoding import (
    ObjectDecoder,
    ObjectIdentity,
    read_identity,
    validate_node,
    validate_pod,
)
from swarmlab.formats.kubernetes.objects import KubernetesNode, KubernetesValue, ObjectMeta, Pod, PodSpec
from swarmlab.formats.kubernetes.store_labels import BY_BINDING, BY_HINT
from swarmlab.formats.kubernetes.watchdog import HELD, HELD_BY
from swarmlab.formats.kubernetes.workloads import find_unknown_fields

#: Pods that have ended hold no room. The watch reports them as gone.
_LIVE_PODS = {"fieldSelector": "status.phase!=Succeeded,status.phase!=Failed"}


class _GatedSpec(KubernetesValue, frozen=True, kw_only=True):
    scheduling_gates: tuple[Mapping[str, str], ...] = ()


class _GatedMeta(KubernetesValue, frozen=True, kw_only=True):
    annotations: Mapping[str, object] = {}


class _GatedPod(KubernetesValue, frozen=True, kw_only=True):
    metadata: _GatedMeta = _GatedMeta()
    spec: _GatedSpec = _GatedSpec()


_NODE, _POD, _GATED_POD = ObjectDecoder(KubernetesNode), ObjectDecoder(Pod), ObjectDecoder(_GatedPod)


class KindWatch[T: (KubernetesNode, Pod)]:
    """The changes of one kind of object.

    Args:
        kind: "node" or "pod". The key of a node is its name, and that of a pod its uid.
        read: Returns the object from its JSON, or raises InvalidSpec.
        read_rest: Returns what is kept of an object that cannot be read; None: nothing.
        on_change: Called when there are new changes, and when `is_current` or `error` has changed.
    """

    def __init__(
        self,
        kind: str,
        query: Mapping[str, str],
        read: Callable[[msgspec.Raw], T],
        on_change: Callable[[], None],
        read_rest: Callable[[msgspec.Raw], T | None] = lambda _: None,
    ) -> None:
        self._kind, self._query, self._on_change = kind, query, on_change
        self._read_whole: Callable[[msgspec.Raw], T] = read
        self._read_rest: Callable[[msgspec.Raw], T | None] = read_rest
        #: {key: (the object in words, why it cannot be read)}
        self.unreadable: dict[str, tuple[str, str]] = {}
        self._changes: dict[str, T | None] = {}
        #: The keys among the changes of objects that have left the watch without a deletion.
        self.ended: set[str] = set()
        #: {key: resourceVersion}. Only what differs from it is taken from a new list.
        self._versions: dict[str, str] = {}
        #: A whole list was read, and the watch has not broken since.
        self.is_current = False
        self.error: KubernetesError | None = None

    def pop_changes(self) -> dict[str, T | None]:
        changes, self._changes, self.ended = self._changes, {}, set()
        return changes

    async def follow(self, client: KubernetesClient) -> None:
        """List and watch, for ever."""
        listed: dict[str, T | None] = {}
        async with aclosing(client.follow(f"/api/v1/{self._kind}s", self._query)) as items:
            async for item in items:
                if isinstance(item, WatchBroken):
                    self.is_current, self.error = False, item.error
                elif isinstance(item, ListPage):
                    if item.is_first:
                        listed, self.unreadable = {}, {}
                    for key, decoded in map(self._read, item.items):
                        if decoded is not None:
                            listed[key] = (
                                decoded if decoded.metadata.resource_version != self._versions.get(key) else None
                            )
                    if not item.is_last:
                        continue
                    self._take_list(listed)
                    listed = {}
                else:
                    for is_gone, raw in item.events:
                        self.apply(raw, is_gone=is_gone)
                self._on_change()

    def apply(self, raw: msgspec.Raw, *, is_gone: bool) -> None:
        """Take one event of the watch."""
        key, decoded = self._read(raw)
        self._set(key, None if is_gone else decoded)
        if is_gone:
            self.unreadable.pop(key, None)
            if decoded is not None and not decoded.metadata.deletion_timestamp:
                self.ended.add(key)

    def _read(self, raw: msgspec.Raw) -> tuple[str, T | None]:
        """Return the key and the object; None if it is skipped."""
        try:
            decoded = self._read_whole(raw)
        except api.InvalidSpec as error:
            identity = read_identity(raw)
            key = self._to_key(identity)
            self.unreadable[key] = identity.describe(self._kind), str(error)
            return key, self._read_rest(raw)
        key = self._to_key(decoded.metadata)
        self.unreadable.pop(key, None)
        return key, decoded

    def _to_key(self, metadata: ObjectMeta | ObjectIdentity) -> str:
        return metadata.name if self._kind == "node" else metadata.uid

    def _take_list(self, listed: Mapping[str, T | None]) -> None:
        """Take a whole list, in which None stands for an object that has not changed."""
        for key in [key for key in self._versions if key not in listed]:
            self._set(key, None)
        for key, changed in listed.items():
            if changed is not None:
                self._set(key, changed)
        self.is_current, self.error = True, None

    def _set(self, key: str, changed: T | None) -> None:
        self._changes[key] = changed
        if changed is None:
            self._versions.pop(key, None)
        else:
            self._versions[key] = changed.metadata.resource_version


class ClusterWatches:
    """The watches of nodes and of pods. `on_change`: as for `KindWatch`."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        self.nodes = KindWatch("node", {}, self._read_node, on_change)
        self.pods = KindWatch("pod", _LIVE_PODS, self._read_pod, on_change, _read_gated_pod)
        #: That of the API server. A node without a kubelet gets it, since the strategy `kube` reads it from the nodes.
        self.version = ""
        self._unknown_fields: dict[str, tuple[str, ...]] = {}
        self._hinted: set[str] = set()
        #: {uid of a preempted pod: the pod; None once it is reported}
        self._victims: dict[str, Pod | None] = {}

    @property
    def is_current(self) -> bool:
        return self.nodes.is_current and self.pods.is_current

    @property
    def error(self) -> KubernetesError | None:
        """Why nodes or pods cannot be followed."""
        return self.nodes.error or self.pods.error

    @property
    def unreadable(self) -> dict[str, str]:
        """The skipped objects, as {object in words: why it cannot be read}."""
        return dict((*self.nodes.unreadable.values(), *self.pods.unreadable.values()))

    def pop_changes(self) -> ClusterChanges:
        """Return the changes since the last call."""
        ended, pods = frozenset(self.pods.ended), self.pods.pop_changes()
        unknown = {uid: self._unknown_fields.pop(uid) for uid in list(self._unknown_fields) if uid in pods}
        hinted = frozenset(self._hinted.intersection(pods))
        self._hinted -= hinted
        victims = tuple(pod for uid, pod in self._victims.items() if pod is not None and uid in pods)
        self._victims |= dict.fromkeys(pod.metadata.uid for pod in victims)
        self._victims = {uid: pod for uid, pod in self._victims.items() if uid not in pods or pods[uid] is not None}
        return ClusterChanges(self.nodes.pop_changes(), pods, unknown, hinted, victims, ended)

    def _read_pod(self, raw: msgspec.Raw) -> Pod:
        pod = _POD.decode(raw)
        validate_pod(pod)
        if is_victim(pod):
            self._victims.setdefault(pod.metadata.uid, pod)
        if has_hint(pod, raw):
            self._hinted.add(pod.metadata.uid)
        else:
            self._hinted.discard(pod.metadata.uid)
        if way_of(pod) == BY_BINDING and (fields := find_unknown_fields(bytes(raw))):
            self._unknown_fields[pod.metadata.uid] = fields
        return pod

    def _read_node(self, raw: msgspec.Raw) -> KubernetesNode:
        node = _NODE.decode(raw)
        validate_node(node)
        info = node.status.node_info
        if not info.kubelet_version.startswith("v1."):
            node = replace(node, status=replace(node.status, node_info=replace(info, kubelet_version=self.version)))
        return node


def _read_gated_pod(raw: msgspec.Raw) -> Pod | None:
    """Return a pod that has only its name, gate and hold; None unless it waits at the gate of swarmlab alone."""
    try:
        gated = _GATED_POD.decode(raw)
    except api.InvalidSpec:
        return None
    hold = {key: str(value) for key, value in gated.metadata.annotations.items() if key in (HELD, HELD_BY)}
    metadata = ObjectMeta(**msgspec.structs.asdict(read_identity(raw)), annotations=hold)
    pod = Pod(metadata=metadata, spec=PodSpec(scheduling_gates=gated.spec.scheduling_gates))
    return pod if way_of(pod) == BY_HINT else None
