"""The process of the Docker API starts at the first connection and after a failure, and ends with its owner."""

import asyncio
import json
import logging
import os
import signal
import ssl
import time
from contextlib import asynccontextmanager

import aiohttp
import pytest
from docker_node import docker_client
from msgspec.structs import replace
from support.certificates import issue_certificate, make_certificates
from support.child_processes import children
from support.command_line import run_command
from support.waiting import PATIENCE_SECONDS

from swarmlab.api import InvalidSpec, StateError
from swarmlab.cli.exit_codes import Exit
from swarmlab.edges.log_output import JsonFormatter
from swarmlab.framework.process.message_stream import Backoff
from swarmlab.own_cluster.daemon import Daemon, DaemonConfig
from swarmlab.own_cluster.docker_api.process import DockerTcpConfig, GatewayProcess
from swarmlab.plugin import create_tls_context


@asynccontextmanager
async def gateway(folder, tcp=None, linger_seconds=0.0):
    """Yield the Docker API of a node in no swarm, and the events of the node."""
    config = DaemonConfig(
        state_dir=folder,
        listen_addr="127.0.0.1:0",
        executor="sim",
        hostname="n1",
        docker_api=tcp,
        docker_linger_seconds=linger_seconds,
    )
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("DOCKER_HOST", f"unix://{folder}/no-engine.sock")
        async with Daemon(config) as daemon:
            yield daemon.docker_api, daemon.event_log


async def test_start_restart_and_end(tmp_path, monkeypatch):
    monkeypatch.setattr("swarmlab.own_cluster.docker_api.process.BACKOFF", Backoff(0.05, 60))
    before = children()
    async with gateway(tmp_path) as (process, events), asyncio.timeout(PATIENCE_SECONDS):
        assert process.address == f"unix://{tmp_path}/docker.sock"
        assert process.path.stat().st_mode & 0o777 == 0o600
        assert children() == before
        async with docker_client(process.path) as docker:
            assert await docker("GET", "/_ping") == (200, "OK")
        (started,) = children() - before
        os.kill(started, signal.SIGKILL)
        async with docker_client(process.path) as docker:  # The connection waits for the next process.
            assert await docker("GET", "/_ping") == (200, "OK")
        (ended,) = (event for event in events.since() if event.component == "docker-api")
        assert "exit code -9" in ended.fields
        with pytest.raises(StateError, match="another server answers there"):
            await GatewayProcess(process.path).__aenter__()
    assert children() == before
    assert not process.path.exists()


async def test_tcp_only_with_a_certificate(tmp_path):
    make_certificates(tmp_path)
    ca, certificate, key = (str(tmp_path / f"{name}.pem") for name in ("ca", "cert", "key"))
    tcp = DockerTcpConfig(host="127.0.0.1", port=0, clients=ca, certificate=certificate, key=key)
    async with gateway(tmp_path / "n", tcp) as (process, _), aiohttp.ClientSession() as session:
        url = f"https://127.0.0.1:{process.port}/_ping"
        stranger = ssl.create_default_context(cafile=ca)
        known = ssl.create_default_context(cafile=ca)
        known.load_cert_chain(certificate, key)
        assert (await session.get(url, ssl=known)).status == 200
        with pytest.raises(aiohttp.ClientError):
            await session.get(url, ssl=stranger)
        with pytest.raises(aiohttp.ClientError):
            await session.get(url.replace("https", "http"))
    with pytest.raises(InvalidSpec, match="certificates of the Docker API"):
        await GatewayProcess(tmp_path / "s", replace(tcp, clients=key)).__aenter__()


@pytest.mark.slow
async def test_a_refused_certificate_is_logged_once_in_the_format_of_the_node(tmp_path, monkeypatch, capfd):
    monkeypatch.setattr(logging.getLogger().handlers[-1], "formatter", JsonFormatter())
    own, valid, expired = (tmp_path / f"{name}.pem" for name in ("own", "valid", "expired"))
    issue_certificate(own)
    issue_certificate(valid, own, address="127.0.0.1")
    issue_certificate(expired, own, address="127.0.0.1", hours=(-2, -1))
    tcp = DockerTcpConfig(host="127.0.0.1", port=0, clients=str(own), certificate=str(valid), key=str(valid))
    async with gateway(tmp_path / "n", tcp) as (process, _), aiohttp.ClientSession() as session:

        async def ping(certificate):
            context = create_tls_context(own)
            context.load_cert_chain(certificate)
            return (await session.get(f"https://127.0.0.1:{process.port}/_ping", ssl=context)).status

        for _ in range(3):
            with pytest.raises(aiohttp.ClientError):
                await ping(expired)
        assert await ping(valid) == 200
    [line] = map(json.loads, capfd.readouterr().err.splitlines())
    assert (line["level"], line["server"], line["reason"]) == ("warning", "the Docker API", "certificate has expired")


@pytest.mark.long
async def test_a_mounted_socket_outlives_a_restart(tmp_path):
    """A container has the file of the socket, as a hard link does. Requests between two processes wait."""
    make_certificates(tmp_path)
    ca, certificate, key = (str(tmp_path / f"{name}.pem") for name in ("ca", "cert", "key"))
    tcp = DockerTcpConfig(host="127.0.0.1", port=0, clients=ca, certificate=certificate, key=key)
    node, mounted = tmp_path / "node", tmp_path / "mounted.sock"
    async with asyncio.timeout(PATIENCE_SECONDS), docker_client(mounted) as docker:
        async with gateway(node, tcp, PATIENCE_SECONDS) as (process, _):
            mounted.hardlink_to(process.path)
            assert await docker("GET", "/_ping") == (200, "OK")
            tcp = replace(tcp, port=process.port)
        for _ in range(2):  # Also for a process that no client has used.
            waiting = asyncio.create_task(docker("GET", "/_ping"))
            async with gateway(node, tcp, PATIENCE_SECONDS):
                assert await waiting == (200, "OK")
        async with gateway(node, tcp, 0.01) as (process, _):
            assert await docker("GET", "/_ping") == (200, "OK")
        while process.path.exists():
            await asyncio.to_thread(time.sleep, 0.01)
        with pytest.raises(aiohttp.ClientError):
            await docker("GET", "/_ping")


@pytest.mark.parametrize("words", ["daemon", ""])
def test_no_address_without_certificates(words):
    result = run_command([*words.split(), "--docker-api", "127.0.0.1:0", "--docker-api-ca", "ca.pem"])
    assert result.code == Exit.INVALID
    assert "--docker-api-cert, --docker-api-key missing; without certificates, everybody who reaches" in result.err
