"""Reads a running Kubernetes cluster as a workload, for `sim place --kube`."""

import asyncio
from collections.abc import Sequence
from contextlib import aclosing

import msgspec

from swarmlab.cli.connection.kubernetes_attachment import as_unreachable
from swarmlab.edges.kubernetes import KubernetesClient, KubernetesError, ListPage, WatchBroken, connect_kubernetes
from swarmlab.laboratory.traces.formats.kubernetes import to_trace
from swarmlab.laboratory.traces.trace import Trace

_FORBIDDEN = 403


def read_live_cluster(context: str) -> tuple[str, Trace]:
    """Return the address of the API server, and the trace of its nodes and pods. Nothing is written, also no file.

    Raises:
        Unreachable: The API server does not answer, or this user cannot list nodes and pods.
    """
    with as_unreachable():
        server, objects = asyncio.run(_list_all(context))
    documents = ({**msgspec.json.decode(item), "kind": kind} for kind, items in objects.items() for item in items)
    return server, to_trace(documents, "the cluster")


async def _list_all(context: str) -> tuple[str, dict[str, Sequence[msgspec.Raw]]]:
    """Return the address of the API server, and {kind: its objects}."""
    client = await connect_kubernetes(context)
    try:
        found = {"Node": await _list(client, "nodes"), "Pod": await _list(client, "pods")}
        try:
            found["Namespace"] = await _list(client, "namespaces")
        except KubernetesError as error:
            # The trace has a note if a pod needs them.
            if error.status != _FORBIDDEN:
                raise
        return client.server, found
    finally:
        await client.close()


async def _list(client: KubernetesClient, resource: str) -> Sequence[msgspec.Raw]:
    found: list[msgspec.Raw] = []
    async with aclosing(client.follow(f"/api/v1/{resource}")) as items:
        async for item in items:
            if isinstance(item, WatchBroken):
                raise item.error
            assert isinstance(item, ListPage), "a list comes before its changes"
            found += item.items
            if item.is_last:
                break
    return found
