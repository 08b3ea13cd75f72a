"""Names the managers that differ from the policy of their cluster, after the commands that can cause that."""

import asyncio
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from swarmlab import api
from swarmlab.api.quantities import natural_sort_key
from swarmlab.cli.output.formats import print_line, some_names

if TYPE_CHECKING:
    from swarmlab.edges.grpc.client import Client

_FINISH_UPGRADE = "finish the upgrade: install the new version on the other managers, and restart them one at a time"
_SAME_FLAGS = (
    "give all managers the same --strategy, --set, --rebalance, --queue and --plugin, and the same files; after a "
    "change of a file, run 'swarmlab plugin reload' on each"
)
NOT_LOADED_ON = "not loaded on "
#: Time for a node that has joined to report its flags.
_REPORT_SECONDS = 10.0


def describe_differences(cluster: api.Cluster | None, nodes: Sequence[api.Node]) -> Iterator[tuple[str, str]]:
    """Yield a sentence and its remedy for mixed versions, and for each manager with other flags or files."""
    from swarmlab.control_plane.manager.policy import find_differences, find_mixed_versions

    if versions := find_mixed_versions(cluster, nodes):
        oldest_first = sorted(versions, key=natural_sort_key)
        parts = (f"{each} on {some_names([*map(api.node_name, versions[each])])}" for each in oldest_first)
        yield f"the managers run different versions of swarmlab: {'; '.join(parts)}", _FINISH_UPGRADE
    for node, how in find_differences(cluster, nodes):
        yield (
            f"the manager {api.node_name(node)} differs from the cluster's strategy and plugins: it {how}",
            _SAME_FLAGS,
        )


def describe_failed_reloads(plugin: api.PluginInfo, nodes: Sequence[api.Node]) -> tuple[str, str] | None:
    """Return "not loaded on MANAGERS: ERRORS" and its remedy; None if all managers have the code, or it is disabled."""
    from swarmlab.control_plane.manager.policy import find_failed_reloads

    errors = {api.node_name(node): error for node, name, error in find_failed_reloads(nodes) if name == plugin.name}
    if plugin.disabled_by or not errors:
        return None
    managers, causes = ", ".join(errors), "; ".join(dict.fromkeys(errors.values()))
    remedy = f"fix the cause, and run 'swarmlab plugin reload {plugin.name}' on {managers}"
    return f"{NOT_LOADED_ON}{managers}: {causes}", remedy


async def warn_of_policy(client: Client, *, joined: str = "") -> None:
    """Print a warning for each manager that differs. Wait for the report of `joined`."""
    from swarmlab.control_plane.manager.policy import read_report

    try:
        async with asyncio.timeout(_REPORT_SECONDS):
            while joined and read_report(await client.get_node(api.NodeId(joined))) is None:  # noqa: ASYNC110
                await asyncio.sleep(0.1)
            nodes, clusters = await client.list_nodes(), await client.list_clusters()
    except (TimeoutError, api.SwarmlabError) as error:  # The command itself has succeeded.
        why = str(error) or "no answer"
        print_line(f"Warning: the managers' flags were not compared ({why}); 'swarmlab doctor' does that", error=True)
        return
    for text, remedy in describe_differences(next(iter(clusters), None), nodes):
        print_line(f"Warning: {text}; {remedy}", error=True)
