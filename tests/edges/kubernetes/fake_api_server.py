"""An HTTPS server whose answers a test writes, for what a real API server does not do on demand."""

import asyncio
import json
import ssl

from aiohttp import web
from support.free_ports import free_port

from swarmlab.edges.kubernetes.local_plane import ControlPlanePrograms

#: Stands for each token and password. No message may have it.
SECRET = "s3cr3t"


class FakeApiServer:
    """Gives `answers` in their order, then those of `default`. Each is a response, or a handler."""

    def __init__(self, folder):
        self.files = ControlPlanePrograms(folder, folder, [free_port()])
        self.files.write_credentials()
        self.requests = []
        self.answers = []
        self.default = lambda request: web.json_response({})

    async def __aenter__(self):
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.files.directory / "server.crt", self.files.directory / "server.key")
        self._runner = web.ServerRunner(web.Server(self._answer, handler_cancellation=True), shutdown_timeout=0.01)
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", self.files.ports[0], ssl_context=tls).start()
        return self

    async def __aexit__(self, *_):
        await self._runner.cleanup()

    def kubeconfig(self, user=None, **cluster):
        """Write a kubeconfig. Underscores in the names of the cluster's fields stand for hyphens."""
        cluster = {name.replace("_", "-"): value for name, value in cluster.items()}
        return self.files.write_kubeconfig("me", {"token": SECRET} if user is None else user, cluster=cluster)

    def tokens(self):
        return [request.headers.get("Authorization", "").removeprefix("Bearer ") for request in self.requests]

    async def _answer(self, request):
        self.requests.append(request)
        answer = self.answers.pop(0) if self.answers else self.default
        answer = answer(request) if callable(answer) else answer
        return await answer if asyncio.iscoroutine(answer) else answer


def refusal(status, message="", headers=None, **fields):
    return web.json_response({"code": status, "message": message, **fields}, status=status, headers=headers)


async def never(request):
    await asyncio.Event().wait()


def versioned(version, name="a"):
    return {"metadata": {"name": name, "resourceVersion": str(version)}}


def listing(version, *items, next_page=""):
    return web.json_response({"metadata": {"resourceVersion": str(version), "continue": next_page}, "items": items})


def line(kind, found):
    return json.dumps({"type": kind, "object": found}).encode() + b"\n"


def stream(*parts):
    """Return a handler that sends bytes, and awaits the handlers between them."""

    async def answer(request):
        response = web.StreamResponse()
        await response.prepare(request)
        for part in parts:
            await (part(request) if callable(part) else response.write(part))
        return response

    return answer
