"""Fixture of the tests of single requests."""

import tempfile
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from own_cluster.docker_api.docker_api_harness import DockerApi, docker_api


@pytest.fixture
async def docker() -> AsyncIterator[DockerApi]:
    """Requests to a cluster without orchestrators."""
    with tempfile.TemporaryDirectory(prefix="sl-") as folder:
        async with docker_api(Path(folder) / "run") as requests:
            yield requests
