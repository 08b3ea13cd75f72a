"""Services and tasks as strategies and plugins see them."""

from collections.abc import Mapping

from msgspec import field

from swarmlab import api
from swarmlab.plugin.groups import Reservation

#: Read for each task of the cluster: names of a module are found faster than members of an enum.
_ASSIGNED, _RUNNING, _COMPLETE = api.TaskState.ASSIGNED, api.TaskState.RUNNING, api.TaskState.COMPLETE


class ServiceView(api.Value, frozen=True, kw_only=True):
    """A service."""

    id: api.ServiceId
    name: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    #: "replicated", "global", "replicated-job" or "global-job".
    mode: str = "replicated"
    #: Desired number of tasks; for jobs the desired completions; 0 for the global modes.
    replicas: int = 0
    spec_version: int = 0
    #: Its tasks belong to their nodes, as those of a global service or a DaemonSet, and keep none in use.
    is_node_bound: bool = False


class TaskView(api.Value, frozen=True, kw_only=True):
    """A task that is on a node."""

    id: api.TaskId
    service: api.ServiceId = api.ServiceId("")
    #: 1 and up for replicated services; 0 for the global modes.
    slot: int = 0
    node_id: api.NodeId
    state: api.TaskState
    desired_state: api.TaskState
    spec_version: int = 0
    #: Time since the task was created.
    age: api.Duration = api.Duration(0)
    #: Labels of the task itself.
    labels: Mapping[str, str] = field(default_factory=dict)
    #: Mounts whose data exists on its node only, also volumes that its image declares: (kind, source, target).
    local_volumes: tuple[tuple[str, str, str], ...] = ()
    #: A newer task of its slot replaces it, in a start-first update or a move. It runs until that one does.
    replaced: bool = False
    reservation: Reservation = Reservation()
    #: Image of its container.
    image: str = ""
    #: Time since it began to run; 0 before. The new task of a move continues the run time of the old one.
    run_time: api.Duration = api.Duration(0)

    @property
    def active(self) -> bool:
        """Whether the task is to stay on its node: neither finished, nor requested to stop, nor being replaced.

        The numbers of tasks in `NodeTable` include exactly the active tasks.
        """
        return self.desired_state <= _COMPLETE and _ASSIGNED <= self.state <= _RUNNING and not self.replaced
