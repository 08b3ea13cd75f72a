"""Disabled plugins in lists and messages."""

from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.policy import list_managers, read_policy, read_report


def list_policy_plugins(cluster: api.Cluster | None, nodes: Iterable[api.Node]) -> list[str]:
    """Return the plugins and queues of the stored policy, and of each manager's flags."""
    sources = [read_policy(cluster), *map(read_report, list_managers(nodes))]
    policies = [source.policy for source in sources if source is not None and source.policy is not None]
    return [name for policy in policies for name in (*policy.plugins, policy.queue) if name]


def mark_disabled(rows: Sequence[api.PluginInfo], disabled: Mapping[str, str]) -> tuple[api.PluginInfo, ...]:
    """Return the rows with {plugin: who has disabled it}. A plugin that this manager lacks gets a row, too."""
    listed = {row.name for row in rows if row.kind == "plugin"}
    lacking = [api.PluginInfo(name=name, kind="plugin") for name in sorted(disabled.keys() - listed)]
    marked = []
    for row in (*rows, *lacking):
        if row.kind == "plugin" and row.name in disabled:
            row = replace(row, disabled_by=disabled[row.name])
        marked.append(row)
    return tuple(marked)
