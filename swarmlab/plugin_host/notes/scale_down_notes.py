"""Notes about moves that undo the choices of `swarmlab_scale_down`, a hook that the rebalancer does not call."""

from collections.abc import Iterable, Iterator

from swarmlab import api
from swarmlab.plugin_host.discovery.registry import PluginRegistry
from swarmlab.plugin_host.notes.plugin_notes import PluginNote

_REMEDY = "write a rule about nodes as swarmlab_score, which also holds in moves"


class ScaleDownNotes:
    """Detects moves, in a simulation, to nodes from which `swarmlab_scale_down` removed the service's replicas.

    No scheduling decision depends on these notes.
    """

    def __init__(self) -> None:
        #: {(service, node): (service name, the plugins that chose to remove its replicas from that node)}
        self._removals: dict[tuple[api.ServiceId, api.NodeId], tuple[str, tuple[str, ...]]] = {}
        #: {plugin: name of the first service for which a move has undone the plugin's choice}
        self._undone: dict[str, str] = {}

    def on_removal(self, service: api.Service, node: api.NodeId, plugins: Iterable[str]) -> None:
        """Record that these plugins' scale-down hooks chose to remove a replica of the service from the node."""
        if plugins := tuple(plugins):
            self._removals[service.id, node] = api.name_of(service), plugins

    def on_move(self, service: api.ServiceId, target: api.NodeId) -> None:
        """Record whether a move that has started returns a replica to a node where a scale-down removed one."""
        name, plugins = self._removals.get((service, target), ("", ()))
        for plugin in plugins:
            self._undone.setdefault(plugin, name)

    def list_notes(self) -> Iterator[PluginNote]:
        """Yield a note for each plugin whose scale-down choice a move has undone."""
        for plugin, service in sorted(self._undone.items()):
            text = f"moves have returned replicas of {service} to a node where swarmlab_scale_down had removed some"
            yield PluginNote(plugin, f"{text}; {_REMEDY}")


def warn_of_movers(registry: PluginRegistry) -> Iterator[PluginNote]:
    """Yield a warning for each plugin with `swarmlab_scale_down` if another plugin or strategy proposes moves."""
    for plugin in dict.fromkeys(each.plugin for each in registry.hooks.scale_downs):
        if movers := [name for name in registry.proposer_names if name != plugin]:
            text = f"the moves of {', '.join(movers)} may undo the choice of swarmlab_scale_down"
            yield PluginNote(plugin, f"{text}; {_REMEDY}")
