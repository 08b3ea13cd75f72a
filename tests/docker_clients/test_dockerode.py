"""Programs with dockerode, for JavaScript."""

import subprocess
from pathlib import Path

import pytest

from docker_clients.client_packages import INSTALL_SECONDS, install_dockerode
from docker_clients.sites import DockerSite

pytestmark = [
    pytest.mark.docker,
    pytest.mark.timeout(2 * INSTALL_SECONDS),
    pytest.mark.xdist_group("docker_clients"),
]


@pytest.mark.long
def test_dockerode(swarm: DockerSite, pytestconfig: pytest.Config) -> None:
    found = install_dockerode(pytestconfig.cache.mkdir("docker_clients"))
    command = ("node", "--test", str(Path(__file__).with_name("dockerode.test.js")))
    environment = {**swarm.environment(swarm.hosts["one"]), **found}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=200, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
