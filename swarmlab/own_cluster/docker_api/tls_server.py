"""TLS for clients over TCP, in front of the unix socket."""

import asyncio
import socket
import ssl
from pathlib import Path

from swarmlab.edges.loop_driver import begin_serving
from swarmlab.edges.tls.local_terminator import LOCAL_LIMITS
from swarmlab.edges.tls.terminator import TlsTerminator


class DockerTlsTerminator(TlsTerminator):
    """Accepts TLS connections, and forwards each to the unix socket `inside`. The context verifies the clients."""

    def __init__(self, listening: socket.socket, context: ssl.SSLContext, inside: Path) -> None:
        super().__init__("", 0, inside, lambda: context, LOCAL_LIMITS)
        self._listening = listening

    def identify(self, _: bytes | None) -> None:
        """Return None: a client of the Docker API is no node."""

    async def _listen(self) -> asyncio.Server:
        loop = asyncio.get_running_loop()
        return await begin_serving(
            await loop.create_server(self._connection, sock=self._listening, start_serving=False)
        )
