"""A plugin prints only about tasks that exist."""

import json
import subprocess
import sys

import pytest

from swarmlab.plugin_host.calls.muting import call_muted

PLUGIN = """
from swarmlab.plugin import hookimpl

@hookimpl
def swarmlab_score(node):
    print("scored")
    return node.free_cpus

@hookimpl
def swarmlab_filter(group):
    print("filtered", group.id)
"""


def test_a_stream_that_was_kept_writes_again(capsys):
    def work():
        print("dropped")
        breakpoint()
        return sys.stderr

    print("later", file=call_muted(work))
    assert capsys.readouterr() == ("", "later\n")


@pytest.mark.parametrize("process", [[], ["--debug"]], ids=["own process", "in process"])
def test_metrics_call_a_plugin_in_silence(tmp_path, process):
    (tmp_path / "loud.py").write_text(PLUGIN)
    words = "--cluster=2x4cpu/8GiB", "--workload=poisson:tasks=1,cpu=1,memory=1GiB", "--plugin=./loud.py", "-o", "json"
    command = [sys.executable, "-m", "swarmlab", "sim", "run", "-q", *words, *process]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
    printed, brace, rest = done.stdout.partition("{")
    lines = (printed + done.stderr).splitlines()
    assert lines.count("scored") == 2, "one task and two nodes"
    assert 0 < sum(line.startswith("filtered") for line in lines) < 5
    assert json.loads(brace + rest)["metrics"]["inflation"] == pytest.approx(8.5, abs=0.02)
