"""The client of one Kubernetes cluster."""

import asyncio
from collections.abc import AsyncGenerator, Mapping
from importlib.util import find_spec
from pathlib import Path
from types import MappingProxyType

from swarmlab.edges.kubernetes.errors import KubernetesError
from swarmlab.edges.kubernetes.transport import ApiTransport
from swarmlab.edges.kubernetes.watch import ListPage, WatchBatch, WatchBroken, follow

_NO_QUERY: Mapping[str, str] = MappingProxyType({})


class KubernetesClient:
    """Requests and watches. Bodies are JSON that the caller encodes and decodes."""

    def __init__(self, transport: ApiTransport, context: str, namespace: str) -> None:
        self._transport = transport
        #: Address of the API server.
        self.server = transport.server
        #: Name of the kubeconfig's context; `in-cluster` for a service account.
        self.context = context
        #: Namespace of the context or of the service account.
        self.namespace = namespace

    async def close(self) -> None:
        """Close all connections."""
        await self._transport.close()

    async def request(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        *,
        content_type: str = "application/json",
        query: Mapping[str, str] = _NO_QUERY,
        is_urgent: bool = False,
    ) -> bytes:
        """Return the body of the answer, or raise `KubernetesError`.

        Any number of calls may wait; `MAX_REQUESTS` are sent at once, in the order of the calls. An urgent request
        is sent immediately. A request without an answer is not repeated, since it may have had its effect.
        """
        return await self._transport.request(method, path, body, content_type, query, is_urgent)

    def follow(
        self, path: str, query: Mapping[str, str] = _NO_QUERY
    ) -> AsyncGenerator[ListPage | WatchBatch | WatchBroken]:
        """Yield the objects at `path`, then their changes, for ever. `contextlib.aclosing` ends the watch."""
        return follow(self._transport, path, query)


async def connect_kubernetes(context: str = "", *, kubeconfig: Path | None = None) -> KubernetesClient:
    """Return a client for a context, by default the current one. Nothing is sent yet. Raise `KubernetesError`.

    With `kubeconfig`, only this file is read.
    """
    _require_extra()
    from swarmlab.edges.kubernetes.kubeconfig import find_access

    access = await asyncio.to_thread(find_access, context, kubeconfig)
    return KubernetesClient(ApiTransport(access.endpoint, access.credentials), access.context, access.namespace)


def list_contexts() -> tuple[str, ...]:
    """Return the names of the kubeconfig's contexts, without a request or an exec plugin. Raise `KubernetesError`."""
    _require_extra()
    from swarmlab.edges.kubernetes.kubeconfig import find_contexts

    return find_contexts()


def _require_extra() -> None:
    if find_spec("lightkube") is None:
        raise KubernetesError("Kubernetes needs the package lightkube: pip install 'swarmlab[kubernetes]'")
