"""The name of a package in the log, and for `--log-level`, is not always its path."""

import subprocess
import sys

import pytest

from swarmlab.cli.run.process_options import levels


@pytest.mark.parametrize(
    ("part", "module", "room"),
    [
        ("executors.docker", "own_cluster.executors.docker.controller", "executors.docker"),
        ("own_cluster.executors", "own_cluster.executors.docker.controller", "executors.docker"),
        ("edges", "serving.http.server", "edges.http"),
        ("edges.plugins", "plugin_host.processes.plugin_process", "edges.plugins"),
        ("strategy_search", "studies.strategy_search.search", "strategy_search"),
    ],
)
def test_a_level_selects_the_lines_of_its_room(part, module, room):
    levels([f"{part}=debug"])
    program = f"""
import logging
from swarmlab.edges.log_output import configure_logging
configure_logging("console", {{"{part}": "debug"}})
logging.getLogger("swarmlab.{module}").debug("shown")
logging.getLogger("swarmlab.own_cluster.relay.link").debug("hidden")
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert (done.stdout + done.stderr).split()[-2:] == [room, "shown"]
