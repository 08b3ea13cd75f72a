"""Debuggers and coverage.py reach a plugin in `sim run`, and stay out of plugin processes."""

import subprocess
import sys
import time
from contextlib import closing, contextmanager
from types import SimpleNamespace

import pytest

from swarmlab.plugin_host.processes.debuggers import warn_of_breakpoints
from swarmlab.plugin_host.processes.plugin_process import PLUGIN_SERVER, PluginProcess

pytestmark = pytest.mark.slow

PLUGIN = """from swarmlab.plugin import hookimpl
@hookimpl
def swarmlab_score(node):
    if node.free_cpus > 99:
        return 0
    return node.free_cpus
"""
SIM = "-m swarmlab sim run --plugin ./mine.py --cluster 2x7cpu/8GiB --workload poisson:tasks=1,cpu=1,memory=1GiB"


def run(folder, words, typed="", plugin=PLUGIN):
    (folder / "mine.py").write_text(plugin)
    done = subprocess.run(
        [sys.executable, *words.split()], cwd=folder, input=typed, capture_output=True, text=True, check=False
    )
    return done.stdout + done.stderr


def test_pdb_needs_no_flag_but_lifts_no_limit(tmp_path):
    plugin, typed = PLUGIN.replace("    if", "    breakpoint()\n    if"), "continue\np 'free', node.free_cpus\nquit\n"
    assert "('free', 7.0)" in run(tmp_path, f"-m pdb {SIM}", typed, plugin)
    assert "They work in: swarmlab sim run --plugin ./mine.py" in run(tmp_path, f"-m pdb {SIM} --run-timeout 1m", "c\n")


@pytest.mark.parametrize("nodes", [3, 70])
def test_a_line_breakpoint_sees_only_real_nodes(nodes, tmp_path):
    (tmp_path / "shop.yml").write_text("services: {web: {image: x, deploy: {replicas: 12}}}")
    words = f"-m pdb -m swarmlab sim run --plugin ./mine.py --cluster {nodes}x7cpu/8GiB --workload shop.yml"
    output = run(tmp_path, words, "break mine.py:4, print('sees', type(node))\ncontinue\n")
    assert "sees <class" in output
    assert "Probe" not in output


def test_pdb_in_a_plugin_process_names_a_command_that_works(tmp_path):
    plugin = PLUGIN.replace("    if", "    import pdb; pdb.set_trace()\n    if")
    assert "`swarmlab sim run --debug` has a debugger" in run(tmp_path, SIM, plugin=plugin)
    assert run(tmp_path, f"{SIM} --debug", "quit\ny\n", plugin).endswith("interrupted\n")


def test_coverage_reports_the_missed_line(tmp_path):
    run(tmp_path, f"-m coverage run --source=. {SIM} --debug")
    assert "mine.py 6 1 83% 5 " in " ".join(run(tmp_path, "-m coverage report -m").split())


@pytest.mark.parametrize(("debugger", "warnings"), [(None, 0), ("attached", 1)])
def test_pydevd_stays_out_of_a_plugin_process(debugger, warnings, tmp_path, monkeypatch, caplog):
    steps = []

    @contextmanager
    def skip():
        steps.append("off")
        yield
        steps.append("on")

    pydevd = SimpleNamespace(get_global_debugger=lambda: debugger, skip_subprocess_arg_patch=skip)
    monkeypatch.setitem(sys.modules, "pydevd", pydevd)
    (file := tmp_path / "mine.py").write_text(PLUGIN)
    process = PluginProcess(time.monotonic_ns, lambda socket: steps.append("start") or PLUGIN_SERVER.start(socket))
    with closing(process):
        process.load_plugin(str(file))
        process.load_plugin(str(file))
    assert steps == ["off", "start", "on"]
    assert caplog.text.count(f"swarmlab sim run --plugin {file}") == warnings


def test_the_workers_of_a_pool_do_not_repeat_the_warning(monkeypatch, caplog):
    monkeypatch.setitem(sys.modules, "pydevd", SimpleNamespace(get_global_debugger=object))
    monkeypatch.setattr("multiprocessing.parent_process", object)
    warn_of_breakpoints("--plugin", "./in_worker.py")
    assert not caplog.text
