"""README's examples, each command in a process of its own: on this machine, and as on macOS."""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path
from urllib.request import urlopen

import pytest
from docs.manual import ROOT, DocFile, read_page
from support.waiting import PATIENCE_SECONDS, wait_until

README = ROOT / "README.md"
PLUGINS = ROOT / "docs/guides/plugins.md"
STRATEGIES = ROOT / "docs/guides/custom-strategies.md"
QUICKSTART = ROOT / "docs/start/quickstart.md"
on_both = pytest.mark.parametrize("system", [pytest.param("native", marks=pytest.mark.long), "macos"], indirect=True)
on_macos = pytest.mark.parametrize("system", ["macos"], indirect=True)


@pytest.fixture
def system(request, monkeypatch):
    # The folders of pytest are too long for sockets on macOS.
    with tempfile.TemporaryDirectory() as folder:
        monkeypatch.chdir(folder)
        monkeypatch.setenv("HOME", folder)
        monkeypatch.setenv("SWARMLAB_SOCKET", f"{folder}/s")
        monkeypatch.setenv("DOCKER_HOST", f"unix://{folder}/no-engine")
        if request.param == "macos":
            monkeypatch.setenv("PYTHONPATH", str(Path(__file__).with_name("macos")), prepend=os.pathsep)
        for step in (*read_page(README), *read_page(PLUGINS), *read_page(STRATEGIES)):
            if isinstance(step, DocFile):
                Path(step.name).parent.mkdir(exist_ok=True)
                Path(step.name).write_text(step.text)
        yield request.param


def run(line, *, fails=False):
    done = subprocess.run([sys.executable, "-m", *shlex.split(line)], capture_output=True, text=True)
    assert (done.returncode != 0, "Traceback" in done.stderr) == (fails, False), done.stdout + done.stderr
    return done.stdout + done.stderr


def type_section(page, heading):
    steps = [step for step in read_page(page) if step.heading == heading and not isinstance(step, DocFile)]
    return {step.text: run(step.text) for step in steps if not step.reason}


@contextmanager
def local_cluster():
    log = Path("log")
    with log.open("w") as file:
        cluster = subprocess.Popen([sys.executable, "-m", "swarmlab", "--strategy=rebalance"], stdout=file, stderr=file)
    try:
        wait_until(lambda: "Ctrl-C" in log.read_text() or cluster.poll() is not None, log.read_text, 0.1)
        yield log.read_text()
    finally:
        cluster.send_signal(signal.SIGTERM)
        assert (cluster.wait(PATIENCE_SECONDS), "Traceback" in log.read_text()) == (0, False), log.read_text()


@pytest.mark.long
@on_both
def test_a_node_returns(system):
    def list_nodes():
        tasks = json.loads(run("swarmlab service ps web wiki chat mail -o json"))
        return sorted(task["node"] for task in tasks if task["status"]["state"] == task["desired_state"] == "running")

    with local_cluster() as greeting:
        type_section(QUICKSTART, "Fail a node and bring it back")
        wait_until(lambda: list_nodes() == ["w1", "w2", "w3", "w4"], Path("log").read_text, 1)
        for path in ("/", "/metrics"):
            with urlopen(re.search(r"http://[\d.:]+", greeting)[0] + path) as answer:
                assert b"swarmlab" in answer.read()
        if system == "macos":
            assert ("Tasks are simulated" in greeting, "--executor process" in greeting) == (True, False)
            for words in ("create --name open --publish 8080:80 alpine sleep 1", "update --publish-add 8080:80 web"):
                assert "ports in mode ingress need Linux" in run(f"swarmlab service {words}", fails=True)
            run("swarmlab service create --name open --publish mode=host,target=80 alpine sleep 1")


@pytest.mark.long
@on_both
def test_the_laboratory(system):
    run("swarmlab demo examples")
    printed = type_section(README, "Run an A/B test in CI") | type_section(PLUGINS, "Simulate and A/B test a plugin")
    printed |= type_section(ROOT / "docs/guides/monitoring.md", "Compare strategies in Grafana")
    reports = [text for line, text in printed.items() if line.startswith("swarmlab ab ")]
    assert ["verdict: better" in report for report in reports] == [True] * 4, reports
    for report in reports:
        # On a slow machine, there is a line of progress each minute.
        assert sum(" % after " not in line for line in report.splitlines()) <= 20, report


@on_macos
def test_a_strategy_file_runs(system):
    run("swarmlab plugin check ./most_free_cpu.py:MostFreeCpu --cases 2")


@on_macos
@pytest.mark.parametrize(
    "words",
    [
        "--executor process --metrics off",
        "daemon --state-dir state --executor process",
        "evaluate most_free_cpu.py",
        "sim run --strategy ./most_free_cpu.py:MostFreeCpu --workload poisson:rate=1/s,span=5s --memory-limit 1G",
    ],
)
def test_what_needs_linux_is_refused(system, words):
    assert re.search(r"^Error: .*Linux", run(f"swarmlab {words}", fails=True), re.MULTILINE)
