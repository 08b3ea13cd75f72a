"""A Docker Engine for tests, if one answers. `.ci/engine run COMMAND` starts one."""

import asyncio
import io
import os
import secrets
import shutil
import subprocess
import tarfile
from collections.abc import AsyncIterator
from pathlib import Path

import docker
import pytest

from swarmlab import api
from swarmlab.edges.docker import check_engine, engine_url
from swarmlab.own_cluster.executors.docker import ContainerEngine, remove_containers

#: Built from the machine's static busybox, without a registry.
TEST_IMAGE = "swarmlab-test/busybox:latest"
#: Label of the objects of this run. Another run may use the same Engine.
TEST_CLUSTER = f"swarmlab-test-{os.getpid()}-{secrets.token_hex(3)}"


async def engine_answers(url: str | None = None, seconds: float = 3) -> bool:
    """Return whether the engine at `url` accepts a client."""
    try:
        await check_engine(url, seconds)
    except api.ExecutorError:
        return False
    return True


def image_tar(busybox: Path) -> bytes:
    """Return a root file system with busybox, its commands, and the usual directories."""
    listed = subprocess.run([busybox, "--list"], capture_output=True, text=True, check=True).stdout.split()
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as tar:
        for directory, mode in (("bin", 0o755), ("etc", 0o755), ("tmp", 0o1777), ("root", 0o700)):
            entry = tarfile.TarInfo(directory)
            entry.type, entry.mode = tarfile.DIRTYPE, mode
            tar.addfile(entry)
        tar.add(busybox, "bin/busybox", filter=_as_root)
        for applet in sorted(set(listed) - {"busybox"}):
            entry = tarfile.TarInfo(f"bin/{applet}")
            entry.type, entry.linkname = tarfile.SYMTYPE, "busybox"
            tar.addfile(entry)
        for name, text in (
            ("passwd", "root:x:0:0::/root:/bin/sh\ngames:x:5:60::/:/bin/sh\n"),
            ("group", "root:x:0:\n"),
        ):
            entry = tarfile.TarInfo(f"etc/{name}")
            entry.size = len(text)
            tar.addfile(entry, io.BytesIO(text.encode()))
    return out.getvalue()


def _as_root(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = "root"
    return entry


def import_test_image(url: str) -> None:
    """Import the image into the Engine at `url`, if it is missing."""
    client = docker.APIClient(base_url=url, version="auto")
    try:
        try:
            client.inspect_image(TEST_IMAGE)
        except docker.errors.ImageNotFound:
            busybox = shutil.which("busybox")
            if busybox is None:
                pytest.skip("no static busybox on this machine: Docker tests skipped; .ci/engine installs it")
            client.import_image_from_data(
                image_tar(Path(busybox)), repository="swarmlab-test/busybox", tag="latest", changes=["ENV PATH=/bin"]
            )
    finally:
        client.close()


@pytest.fixture(scope="session")
def engine_at() -> str:
    """Address of an Engine that answers and has the test image."""
    url = engine_url()
    if not asyncio.run(engine_answers(url)):
        pytest.skip(f"no Docker Engine answers at {url}: Docker tests skipped; `make slow` starts one as root")
    import_test_image(url)
    return url


@pytest.fixture
async def engine(engine_at: str) -> AsyncIterator[ContainerEngine]:
    """A connected Engine. Objects of the test are removed afterwards."""
    engine = ContainerEngine(engine_at)
    try:
        yield engine
    finally:
        await remove_containers(engine, TEST_CLUSTER)
        await engine.close()
