"""The members of a view that the plugin host needs for the object API. Authors never call them."""

from abc import abstractmethod

from swarmlab import api
from swarmlab.plugin.decisions import Move, Moves, Placement, Plan
from swarmlab.plugin.objects import ServiceView
from swarmlab.plugin.views import ClusterView, EqualTargets

#: A new change stamp, the new and changed services, and the ids of the removed services. The ids are None if the
#: second item lists all services.
type ServiceChanges = tuple[int, tuple[ServiceView, ...], tuple[api.ServiceId, ...] | None]


class HostView(ClusterView):
    """A cluster view in the manager or the plugin process. Member names are part of the wire protocol between them."""

    @abstractmethod
    def after(self, change: Plan | Placement | Moves | Move) -> HostView: ...

    @property
    @abstractmethod
    def _serials(self) -> tuple[int, int, int]:
        """Three cache keys: the view's `serial`, a version of the nodes, and a version of the services."""

    @abstractmethod
    def _find_services(self, name: str | None = None, stack: str = "") -> tuple[ServiceView, ...]:
        """Return the services that match an id or name, as seen from a task of `stack`. Without a name, return all."""

    @abstractmethod
    def _list_service_changes(self, since: int) -> ServiceChanges:
        """Return how the services have changed since the call that returned the stamp `since`."""

    @abstractmethod
    def _mark_lasting(self) -> None:
        """Record that the running custom metric is pure and read neither time nor usage, so its value can be cached."""

    def _foresee_targets(self, tasks: tuple[api.TaskId, ...]) -> tuple[EqualTargets, ...]:
        """Prefetch the move targets of some of the tasks. Only `_confirm_targets` marks the targets as read."""
        return self.move_rules._foresee_targets(self, tasks)

    def _confirm_targets(self, services: tuple[api.ServiceId, ...]) -> None:
        """Mark the prefetched move targets of the services as read by the plugin."""
        self.move_rules._confirm_targets(services)
