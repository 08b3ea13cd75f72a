"""A plugin's logger follows the log of its manager."""

import json
import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

MANAGER = """
import time
from swarmlab.edges.live_plugin_server import start_plugin_server
from swarmlab.edges.log_output import configure_logging
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
configure_logging({!r}, {!r})
process = PluginProcess(time.monotonic_ns, start_plugin_server)
process.load_plugin("./mine.py")
process.close()
"""
PLUGIN = """
import atexit, logging, warnings
from swarmlab.plugin import hookimpl
logging.basicConfig({})
log = logging.getLogger(__name__)
log.debug("%s has load=%d%%", "n1", 5)
warnings.warn("old")
atexit.register(log.error, "end")
@hookimpl
def swarmlab_score(node):
    return 0
"""


def read_log(folder, form, levels, settings=""):
    (folder / "mine.py").write_text(PLUGIN.format(settings))
    command = [sys.executable, "-c", MANAGER.format(form, levels)]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=True).stderr.splitlines()


@pytest.mark.parametrize("part", ["", "plugin"])
def test_all_lines_are_json(part, tmp_path):
    lines = [json.loads(line) for line in read_log(tmp_path, "json", {part: "debug"})]
    found = [(line["level"], line["room"]) for line in lines]
    assert found == [("debug", "mine"), ("warning", "py.warnings"), ("error", "mine")]
    assert lines[0]["event"] == "n1 has load=5%"


def test_the_level_drops_lines(tmp_path):
    [line] = read_log(tmp_path, "console", {"": "error"})
    assert line.split()[1:] == ["ERROR", "mine", "end"]


def test_a_plugin_can_choose_a_file(tmp_path):
    assert read_log(tmp_path, "json", {}, "filename='own.log'") == []
    assert (tmp_path / "own.log").read_text().endswith("end\n")


def test_the_first_chosen_file_stays(tmp_path):
    read_log(tmp_path, "json", {}, "filename='first.log'); logging.basicConfig(filename='second.log'")
    assert [path.name for path in tmp_path.glob("*.log")] == ["first.log"]
