"""A relay in front of the API server that kills its client at an exact step."""

import asyncio
import contextlib
import re
import ssl
import threading
from collections.abc import Callable
from typing import Self

from support.kubernetes.plane import KubernetesPlane

_POD_WRITE = re.compile(rb"(PATCH|POST) /api/v1/namespaces/[^/]+/pods/")


class WriteTrap:
    """A context. Clients use `kubeconfig`, without TLS, and get the rights of the administrator.

    After `arm`, the chosen write to a pod reaches the API server, but its answer is replaced by a call of `kill`.
    """

    def __init__(self, plane: KubernetesPlane) -> None:
        self._plane = plane
        self._tls = ssl.create_default_context(cafile=plane.authority)
        self._tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        self._tls.load_cert_chain(plane.directory / "admin.crt", plane.directory / "admin.key")
        self._left = 0
        self._kill: Callable[[], None] = lambda: None
        self._listens, self.has_killed = threading.Event(), threading.Event()

    def __enter__(self) -> Self:
        self._thread = threading.Thread(target=lambda: asyncio.run(self._serve()), daemon=True)
        self._thread.start()
        self._listens.wait()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop()
        self._thread.join()

    def arm(self, number: int, kill: Callable[[], None]) -> None:
        """Choose the write by its number, from 1 and from now on."""
        self._left, self._kill = number, kill

    async def _serve(self) -> None:
        server = await asyncio.start_server(self._relay, "127.0.0.1", 0)
        address = {"server": f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", "certificate-authority": None}
        self.kubeconfig = self._plane.write_kubeconfig("trapped", {}, cluster=address)
        loop, is_over = asyncio.get_running_loop(), asyncio.Event()
        self._stop = lambda: loop.call_soon_threadsafe(is_over.set)
        self._listens.set()
        await is_over.wait()
        server.close()

    async def _relay(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        answers, server = await asyncio.open_connection("127.0.0.1", self._plane.ports[0], ssl=self._tls)
        is_chosen = False

        async def copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
            nonlocal is_chosen
            with contextlib.suppress(OSError), contextlib.closing(target):  # a killed client resets its connections
                while data := await source.read(65536):
                    if target is server and _POD_WRITE.match(data):
                        self._left -= 1
                        is_chosen = self._left == 0
                    elif target is client and is_chosen:
                        self._kill()
                        self.has_killed.set()
                        return
                    target.write(data)

        with contextlib.suppress(asyncio.CancelledError):  # at the end of the loop
            await asyncio.gather(copy(requests, server), copy(answers, client))
