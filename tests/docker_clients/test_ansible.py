"""Ansible's modules for a swarm. They compare what they read back with what is wanted, field by field."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from docker_clients.client_packages import INSTALL_SECONDS, install_ansible
from docker_clients.sites import DockerSite

pytestmark = [
    pytest.mark.docker,
    pytest.mark.timeout(3 * INSTALL_SECONDS),
    pytest.mark.xdist_group("docker_clients"),
]


@pytest.mark.long
def test_second_run_changes_nothing(swarm: DockerSite, pytestconfig: pytest.Config) -> None:
    found = install_ansible(pytestconfig.cache.mkdir("docker_clients"))
    variables = ("-e", f"ansible_python_interpreter={sys.executable}")
    command = (sys.executable, "-m", "ansible", "playbook", "-i", "localhost,", "-c", "local", *variables)
    environment = {**swarm.environment(swarm.hosts["one"]), **found}

    def changes(*options: str) -> list[str]:
        """Run the playbook. Return the tasks that changed something."""
        done = subprocess.run(
            [*command, *options, str(Path(__file__).with_name("playbook.yml"))],
            env=environment, capture_output=True, text=True, timeout=200, check=False,
        )  # fmt: skip
        assert done.returncode == 0, done.stdout + done.stderr
        return re.findall(r"TASK \[(.*)\] \*+\nchanged", done.stdout)

    assert changes() == ["labels of a node", "a network", "a secret", "a config", "a service", "a stack"]
    assert changes("--tags", "again") == []
