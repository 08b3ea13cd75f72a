"""The local data that binds a replica to its node, its *home*, and how long the replica waits for that node."""

from collections.abc import Container, Iterable, Mapping
from posixpath import normpath
from typing import Any, NamedTuple

import msgspec

from swarmlab import api
from swarmlab.api.go_template import GoTemplate, TemplateError
from swarmlab.formats.kubernetes.store_labels import is_kubernetes
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import MoveRules, parse_switch
from swarmlab.plugin.move_rules import VOLUMES, is_below, split_list
from swarmlab.scheduling.facts.mounts import find_mounted_data
from swarmlab.scheduling.facts.pending_causes import VOLUME_TAKEN, read_cause
from swarmlab.scheduling.moves import PROMISE_EXTENSION, REBALANCER_STATE

#: Service label. "true": replicas always wait for the node with their data; a duration: they wait at most that long;
#: "false": they are placed without regard to their data, as by Docker.
RETURN_TO_DATA = "swarmlab.return-to-data"
#: Label on the cluster object that marks a simulation of a Docker Swarm.
FOLLOWS_DOCKER = "swarmlab.follows-docker"


class DataHome(NamedTuple):
    """The node that holds a replica's local data, and the most important volume or directory of that data."""

    #: Empty if the operator has given up the data.
    node: api.NodeId
    source: str
    #: Whether the data is certainly node-local: a named volume of the driver `local`. A directory or a plugin's volume
    #: may be on shared storage.
    is_certain: bool
    service: str
    slot: int
    #: The replica prefers this node, but does not wait for it.
    is_optional: bool = False

    @property
    def kind(self) -> str:
        """Either "directory" or "volume"."""
        return "directory" if self.source.startswith("/") else "volume"

    @property
    def name(self) -> str:
        """The name of the volume or directory on the node, with its template filled in."""
        return name_on_node(self.source, self.service, str(self.slot))

    @property
    def text(self) -> str:
        """The data in words, such as "volume rows"."""
        return f"{self.kind} {self.name}"


def name_on_node(source: str, service: str, slot: str = "N") -> str:
    """Return a mount source with its Go template filled in; unchanged if that needs more than service and slot."""
    if "{{" not in source:
        return source
    try:
        return GoTemplate(source).expand({"Service": {"Name": service}, "Task": {"Slot": slot}})
    except TemplateError:
        return source


def is_attached(view: Snapshot) -> bool:
    """Return whether the view is of a cluster that Docker or Kubernetes manages, or of a prediction about one."""
    return bool(view.get(api.Extension, PROMISE_EXTENSION.id)) or is_kubernetes(view.cluster())


def follows_docker(view: Snapshot) -> bool:
    """Return whether the cluster replaces tasks as Docker does: the old task stops at once, and data is ignored."""
    cluster = view.cluster()
    return is_attached(view) or (cluster is not None and FOLLOWS_DOCKER in cluster.spec.annotations.labels)


def remembers_data(view: Snapshot, spec: api.ServiceSpec) -> bool:
    """Return whether the cluster records which nodes hold the local data of this service.

    swarmlab's own clusters do so for all replicated services. A simulation of Docker needs the label `RETURN_TO_DATA`.
    """
    if spec.replicated is None or not follows_docker(view):
        return spec.replicated is not None
    return RETURN_TO_DATA in spec.annotations.labels and not is_attached(view)


def parse_return(labels: Mapping[str, str]) -> bool | api.Duration | None:
    """Parse the label `RETURN_TO_DATA` into a flag or a maximum wait; None if it is absent. Raises InvalidSpec."""
    if RETURN_TO_DATA not in labels:
        return None
    value = parse_switch(labels[RETURN_TO_DATA])
    if isinstance(value, bool):
        return value
    error = api.InvalidSpec(f"label {RETURN_TO_DATA}: {value!r}, wanted: true, false or a time such as 10m")
    try:
        duration = api.parse_duration(value)
    except api.InvalidSpec as cause:
        raise error from cause
    if duration < 0:
        raise error
    return duration


def _read_return(labels: Mapping[str, str]) -> bool | api.Duration | None:
    try:
        return parse_return(labels)
    except api.InvalidSpec:
        return None  # An older swarmlab, which did not validate the label, has stored it.


def is_disposable(labels: Mapping[str, str]) -> bool:
    """Return whether the service's labels let its replicas move and leave their local data behind."""
    return RETURN_TO_DATA not in labels and VOLUMES in split_list(labels.get(MoveRules.ALLOW, ""))


def find_longest_wait(
    labels: Mapping[str, str], home: DataHome, node: api.Node, *, is_excluded: bool = False
) -> api.Duration | None:
    """Return how long a replica waits for its data node while that node cannot take it; None means forever.

    `is_excluded`: the placement rules of the replica's service exclude the node.
    """
    if home.is_optional or is_disposable(labels):
        return api.Duration(0)
    if (value := _read_return(labels)) is not None:
        return None if isinstance(value, bool) else value
    is_away = node.status.state is api.NodeState.DOWN or node.spec.availability is api.Availability.DRAIN
    return api.Duration(0) if (is_away or is_excluded) and not home.is_certain else None


class _StoredSettings(api.Value, frozen=True):
    settings: dict[str, Any] = msgspec.field(default_factory=dict)


def to_shared_storage(stored: api.Resource | None) -> tuple[str, ...]:
    """Return the setting `shared` from the rebalancer's stored state: the storage that all nodes share.

    The state is decoded here because importing the rebalancer would be an import cycle.
    """
    try:
        state = msgspec.json.decode(stored.payload.value if stored and stored.payload else b"{}", type=_StoredSettings)
    except msgspec.DecodeError:
        return ()  # The rebalancer itself reports a damaged state, and halts.
    return split_list(str(state.settings.get("shared", "")))


def read_shared_storage(view: Snapshot) -> tuple[str, ...]:
    """Return the storage that the cluster's settings declare as shared."""
    return to_shared_storage(view.get(api.Resource, REBALANCER_STATE))


def find_lasting_data(spec: api.TaskSpec, shared: Iterable[str] = (), written: Container[str] = ()) -> dict[str, bool]:
    """Return the node-local volumes and directories that a task writes, and that its successor needs again.

    The result is {source: whether it is certainly node-local}. `shared`: storage to leave out. `written`: sources that
    earlier tasks have written, which count even if this spec mounts them read-only.
    """
    found: dict[str, bool] = {}
    for mount in find_mounted_data(spec):
        is_lasting = mount.is_local and mount.source and ".Task." not in mount.template
        if (
            is_lasting
            and (mount.is_writable or normpath(mount.source) in written)
            and not is_below(mount.source, shared)
        ):
            found[normpath(mount.source)] = mount.is_default_volume
    return found


def find_binding_data(
    spec: api.ServiceSpec, shared: Iterable[str] = (), written: Container[str] = ()
) -> dict[str, bool]:
    """Return {volume or directory: is certainly node-local} for the data that pins the replicas to their nodes.

    Empty unless the service is replicated. `shared`: the cluster's shared storage, to which the service's label adds.
    `written`: sources that count even if they are mounted read-only.
    """
    if spec.replicated is None or _read_return(spec.annotations.labels) is False:
        return {}
    shared = (*shared, *split_list(spec.annotations.labels.get(MoveRules.SHARED, "")))
    return find_lasting_data(spec.task, shared, written)


def find_common_volume(data: Mapping[str, bool]) -> str:
    """Return a local volume of `data` whose name is the same for all replicas; an empty string if there is none."""
    return min((name for name, is_certain in data.items() if is_certain and ".Task.Slot" not in name), default="")


def describe_unready(node: api.Node) -> str:
    """Return why the node takes no tasks, in one word; empty if it takes some."""
    if node.status.state is not api.NodeState.READY:
        return "down" if node.status.state is api.NodeState.DOWN else "disconnected"
    return {api.Availability.PAUSE: "paused", api.Availability.DRAIN: "drained"}.get(node.spec.availability, "")


def describe_departure(spec: api.ServiceSpec, home: DataHome, node: api.Node, why: str) -> str:
    """Return the warning for a replica that a placement rule moves away from its data: "leaves its ... behind"."""
    sources = dict.fromkeys((home.source, *find_binding_data(spec)))
    data = ", ".join(home._replace(source=source).text for source in sources)
    text = f"leaves its {data} behind on {api.node_name(node)}, which {why}"
    if home.is_certain:
        return text
    back = f"swarmlab service update --data-node {home.slot}={api.node_name(node)} {home.service}"
    return f"{text}; to return, undo that rule and run '{back}'; the label {RETURN_TO_DATA}=true prevents such moves"


def describe_ways_out(spec: api.TaskSpec, labels: Mapping[str, str], service: str, slot: int) -> tuple[str, ...]:
    """Return the commands and labels with which an operator can unblock a replica that waits for its data node."""
    update = "swarmlab service update"
    sources = (mount.source for mount in find_mounted_data(spec) if mount.is_local and mount.source)
    shared = ",".join(dict.fromkeys((*split_list(labels.get(MoveRules.SHARED, "")), *sources)))
    return (
        f"'{update} --give-up-data {slot} {service}' starts it elsewhere, without that data",
        f"'{update} --data-node {slot}=NODE {service}' starts it on a node of your choice",
        f"to unpin the service permanently, label it {RETURN_TO_DATA}=false if its data is disposable, "
        f"or {MoveRules.SHARED}={shared} if all nodes share that storage",
    )


def list_remedies(task: api.Task) -> tuple[str, ...]:
    """Return the operator's options for a task that is pending because of its local data, one sentence each."""
    service = task.service_annotations
    first, *others = describe_ways_out(task.spec, service.labels, service.name, task.slot)
    if task.job_iteration is not None:
        return (others[-1],)  # A job's data nodes are not stored, so the data flags do not apply.
    return "add a node" if read_cause(task).code == VOLUME_TAKEN else first, *others
