"""Notes about moves that take back what `swarmlab_scale_down` has chosen. Moves do not call that hook."""

from collections.abc import Iterable, Iterator

from swarmlab import api
from swarmlab.plugin_host.discovery.registry import PluginRegistry
from swarmlab.plugin_host.notes.plugin_notes import PluginNote

_REMEDY = "write a rule about nodes as swarmlab_score, which also holds in moves"


class ScaleDownNotes:
    """Follows the choices of the hook and the later moves, in a simulation. No decision depends on them."""

    def __init__(self) -> None:
        #: {(service, node): the service's name, and the plugins that have preferred to remove its replicas there}
        self._thinned: dict[tuple[api.ServiceId, api.NodeId], tuple[str, tuple[str, ...]]] = {}
        #: {plugin: the name of the first service whose choice a move has taken back}
        self._undone: dict[str, str] = {}

    def on_removal(self, service: api.Service, node: api.NodeId, plugins: Iterable[str]) -> None:
        """Store that the hooks of these plugins have chosen a replica on the node."""
        if plugins := tuple(plugins):
            self._thinned[service.id, node] = api.name_of(service), plugins

    def on_move(self, service: api.ServiceId, target: api.NodeId) -> None:
        """Examine a move that has begun."""
        name, plugins = self._thinned.get((service, target), ("", ()))
        for plugin in plugins:
            self._undone.setdefault(plugin, name)

    def list_notes(self) -> Iterator[PluginNote]:
        """Yield a note for each plugin whose choice did not last."""
        for plugin, service in sorted(self._undone.items()):
            text = f"moves have returned replicas of {service} to a node where swarmlab_scale_down had removed some"
            yield PluginNote(plugin, f"{text}; {_REMEDY}")


def warn_of_movers(registry: PluginRegistry) -> Iterator[PluginNote]:
    """Yield a note for each plugin with the hook, if another author's code moves tasks."""
    for plugin in dict.fromkeys(each.plugin for each in registry.hooks.scale_downs):
        if movers := [name for name in registry.proposer_names if name != plugin]:
            text = f"the moves of {', '.join(movers)} may undo the choice of swarmlab_scale_down"
            yield PluginNote(plugin, f"{text}; {_REMEDY}")
