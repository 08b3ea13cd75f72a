"""Requests that no Docker client sends. The server answers, and goes on."""

import asyncio
import json

import pytest
from docker_node import docker_node
from support.waiting import PATIENCE_SECONDS

from swarmlab.edges.grpc.socket_server import MAX_REQUEST_BYTES
from swarmlab.own_cluster.docker_api.server import MAX_LINE_BYTES

MEGABYTE = b"x" * (1 << 20)


@pytest.mark.parametrize("body", [b"{", b'{"a": 1} x', b'{"Name": "\xff"}', b"[" * 100_000])
async def test_broken_json(tmp_path, body):
    async with docker_node(tmp_path) as (_, docker):
        async with docker.session.post("http://docker/services/create", data=body) as answer:
            assert answer.status == 400
            assert (await answer.json())["message"].startswith("invalid JSON")
        assert (await docker("GET", "/_ping"))[0] == 200


async def test_a_body_of_100_megabytes(tmp_path):
    """It is refused after the limit; the rest is never kept."""

    async def body():
        for _ in range(100):
            yield MEGABYTE

    async with docker_node(tmp_path) as (_, docker):
        async with docker.session.post("http://docker/services/create", data=body()) as answer:
            assert answer.status == 413
            assert await answer.json() == {"message": f"the request is larger than {MAX_REQUEST_BYTES} bytes"}
        assert (await docker("GET", "/_ping"))[0] == 200


async def test_a_client_that_never_reads(tmp_path):
    """Its requests wait; others are answered."""
    async with docker_node(tmp_path) as (_, docker), asyncio.timeout(PATIENCE_SECONDS):
        _, writer = await docker.raw()
        writer.transport.pause_reading()
        writer.write(b"GET /info HTTP/1.1\r\nHost: docker\r\n\r\n" * 1000)
        for _ in range(3):
            assert (await docker("GET", "/_ping"))[0] == 200
        writer.transport.abort()


async def test_hundreds_of_ids_and_logins_in_one_request(tmp_path):
    """`docker node ps $(docker node ls -q)` sends all ids in the first line, and builds all logins in one header."""
    async with docker_node(tmp_path) as (_, docker):
        await docker("POST", "/swarm/init", {})
        ids = json.dumps({"id": [f"{number:025}" for number in range(20_000)]})
        headers = {"X-Registry-Config": "x" * 900_000}
        assert await docker("GET", "/nodes", params={"filters": ids}, headers=headers) == (200, [])


@pytest.mark.parametrize(
    ("request_bytes", "status"),
    [
        (b"GET /info HTTP/1.1\r\nX-Registry-Auth:" + b"zebra".ljust(MAX_LINE_BYTES - 14, b"x"), 431),
        (b"GET " + b"/zebra".ljust(MAX_LINE_BYTES + 1, b"x"), 431),
        (b"GET /info HTTP/1.1\r\nHost: d\r\nX-Registry-Auth: zebra\x01\r\n\r\n", 400),
        (b"GET /info HTTP/1.1\r\nHost: d\r\nzebra\r\n\r\n", 400),
        (b"GET /info zebra\r\n\r\n", 400),
        (b"POST /secrets/create HTTP/1.1\r\nHost: d\r\nTransfer-Encoding: chunked\r\n\r\nzebra\r\n\r\n", 400),
    ],
)
async def test_errors_quote_nothing_of_a_request(tmp_path, caplog, request_bytes, status):
    """Headers and bodies have passwords. The answer and the log name the kind of error."""
    async with docker_node(tmp_path) as (_, docker), asyncio.timeout(PATIENCE_SECONDS):
        reader, writer = await docker.raw()
        writer.write(request_bytes)  # It ends where the server refuses it, so that the connection ends in order.
        answer = await reader.read()
        writer.close()
        assert int(answer.split()[1]) == status
        assert b'{"message":"the request ' in answer
        assert b"zebra" not in answer
        assert "request_unreadable" in caplog.text
        assert "zebra" not in caplog.text
        assert (await docker("GET", "/_ping"))[0] == 200
