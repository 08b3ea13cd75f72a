"""A fake API server with TLS, and clients that are closed after the test."""

import contextlib
import os

import pytest
from fake_api_server import FakeApiServer

from swarmlab.edges.kubernetes import connect_kubernetes


@pytest.fixture(autouse=True)
def _no_cluster_of_the_user(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in list(os.environ):
        if name.lower().endswith("_proxy") or name.startswith(("KUBERNETES_", "KUBECONFIG")):
            monkeypatch.delenv(name)


@pytest.fixture
async def server(tmp_path):
    async with FakeApiServer(tmp_path) as started:
        yield started


@pytest.fixture
async def connect():
    async with contextlib.AsyncExitStack() as stack:

        async def connect(kubeconfig=None, context=""):
            client = await connect_kubernetes(context, kubeconfig=kubeconfig)
            stack.push_async_callback(client.close)
            return client

        yield connect
