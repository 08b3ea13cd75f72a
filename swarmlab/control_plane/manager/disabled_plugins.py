"""Disabled plugins in lists and messages, with the managers that would call them all the same."""

from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import natural_sort_key
from swarmlab.control_plane.manager.policy import list_managers, read_policy, read_report

#: The first release that reads which plugins are disabled.
_FIRST_RELEASE = "0.13.0"


def list_policy_plugins(cluster: api.Cluster | None, nodes: Iterable[api.Node]) -> list[str]:
    """Return the plugins and queues of the stored policy, and of each manager's flags."""
    sources = [read_policy(cluster), *map(read_report, list_managers(nodes))]
    policies = [source.policy for source in sources if source is not None and source.policy is not None]
    return [name for policy in policies for name in (*policy.plugins, policy.queue) if name]


def list_ignoring_managers(nodes: Iterable[api.Node]) -> list[str]:
    """Return the names of the managers that would call a disabled plugin when they lead."""
    names = []
    for node in list_managers(nodes):
        report = read_report(node)
        if report is not None and natural_sort_key(report.version) < natural_sort_key(_FIRST_RELEASE):
            names.append(api.node_name(node))
    return sorted(names)


def describe_ignoring(names: Sequence[str]) -> tuple[str, str]:
    """Return a sentence about the processes that ignore `plugin disable`, and its remedy."""
    remedy = f"upgrade swarmlab there to {_FIRST_RELEASE} or later"
    return f"'plugin disable' has no effect on {', '.join(names)}", remedy


def mark_disabled(
    rows: Sequence[api.PluginInfo], disabled: Mapping[str, str], ignoring: Sequence[str]
) -> tuple[api.PluginInfo, ...]:
    """Return the rows with {plugin: who has disabled it}. A plugin that this manager lacks gets a row, too."""
    listed = {row.name for row in rows if row.kind == "plugin"}
    lacking = [api.PluginInfo(name=name, kind="plugin") for name in sorted(disabled.keys() - listed)]
    marked = []
    for row in (*rows, *lacking):
        if row.kind == "plugin" and row.name in disabled:
            row = replace(row, disabled_by=disabled[row.name], ignored_by=tuple(ignoring))
        marked.append(row)
    return tuple(marked)
