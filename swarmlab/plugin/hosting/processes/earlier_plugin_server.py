"""The plugin process for a manager of release 0.5 that still runs after its package was replaced on disk.

That manager starts it by the earlier path of `plugin_server`, if its plugin process has ended. Without its plugins, it
would place tasks against their rules until its restart.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from swarmlab.framework.process.message_socket import connect_owner
from swarmlab.framework.process.resources import limit_memory
from swarmlab.plugin import Flags, NodeView
from swarmlab.plugin.hosting.loading import split_spec
from swarmlab.plugin.hosting.processes.plugin_server import PluginServer
from swarmlab.plugin.hosting.processes.plugin_wire import LoadedPlugin, LoadedStrategy

#: The manager refuses code with a later version of the plugin API, and code without a version has the present one.
API = (1, 1)


class EarlierPluginServer(PluginServer):
    """Answers the reads that are new in API 1.2 from those that the manager has."""

    def call(self, target: int, name: str, arguments: Sequence[Any], result: Any) -> Any:
        read, table = super().call, "nodes." if name.startswith("nodes.") else ""
        match name.removeprefix(table):
            case "_find_equal_targets":
                return read(target, "move_targets", arguments, Flags), ()
            case "_list_task_counts":
                return {}
            case "serial":
                return target
            case "has_static_scorers":
                return True
            case "guests" | "unreserved":
                return read(target, f"{table}tasks", (), result)
            case "to_list":
                count = len(read(target, f"{table}ids", (), list[str]))
                return [read(target, f"{table}__getitem__", (at,), NodeView) for at in range(count)]
        return read(target, name, arguments, result)

    def describe_strategy(self, spec: str, source: bytes) -> LoadedStrategy:
        loaded = super().describe_strategy(spec, _to_sources(spec, source))
        self._code.classes[spec, source] = self._code.classes[spec, loaded.source]
        return loaded if loaded.plain else replace(loaded, api=min(loaded.api, API))

    def load_plugin(self, number: int, spec: str, source: bytes) -> LoadedPlugin:
        loaded = super().load_plugin(number, spec, _to_sources(spec, source))
        return loaded if loaded.plain else replace(loaded, api=min(loaded.api, API))


def _to_sources(spec: str, source: bytes) -> bytes:
    """Return the argument of `use_source`. Release 0.5 has the content of the one file, until it reloads that."""
    try:
        msgspec.msgpack.decode(source, type=dict[str, bytes])
    except msgspec.DecodeError:
        return source and msgspec.msgpack.encode({Path(split_spec(spec)[0]).name: source})
    return source


if __name__ == "__main__":
    limit_memory()
    EarlierPluginServer(connect_owner()).run()
