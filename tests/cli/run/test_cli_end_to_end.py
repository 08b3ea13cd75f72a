"""A cluster in the foreground and commands in a second terminal: real processes and a real socket."""

import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.command_line import SWARMLAB
from support.live_cluster import LiveCluster
from support.waiting import PATIENCE_SECONDS, wait_until

from swarmlab.cli.completion.names import names_file
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import main
from swarmlab.cli.run.process_options import TWICE_SECONDS

#: A task that prints its identity and then waits.
TALKER = ("sh", "-c", "echo hello from $NAME; exec sleep 1000")


class Terminal(LiveCluster):
    """A second terminal for a cluster in the foreground."""

    def until_logged(self, service: str, wanted: str, besides: str = "") -> None:
        """Wait until the tasks have printed exactly these lines and `besides`: tasks run before they print."""

        def logged() -> str:
            lines = self.ok("service", "logs", "--raw", service).splitlines(keepends=True)
            return "".join(line for line in lines if line != besides)

        wait_until(lambda: logged() == wanted, logged)

    def tasks(self, service: str) -> dict[str, list[str]]:
        """Return {node: names of running tasks}."""
        found: dict[str, list[str]] = {}
        for task in json.loads(self.ok("service", "ps", service, "-o", "json", "--filter", "state=running")):
            if task["desired_state"] == "running":
                found.setdefault(task["node"], []).append(task["name"])
        return found


REBALANCING = ("--strategy", "rebalance", "--executor", "process")


@pytest.fixture
def own_terminal(run_dir: Path) -> Iterator[Terminal]:
    """Four workers that run processes, for a single test."""
    found = Terminal(run_dir, *REBALANCING)
    try:
        yield found.start()
    finally:
        found.stop(signal.SIGKILL)


@pytest.fixture(scope="module")
def shared_terminal() -> Iterator[Terminal]:
    """Four workers that run processes, shared by several tests."""
    path = Path(tempfile.mkdtemp(prefix="sl-"))
    found = Terminal(path, *REBALANCING)
    try:
        yield found.start()
    finally:
        code, log = found.stop(), found.log.read_text()
        shutil.rmtree(path)
    assert code == 0, log


@pytest.fixture
def terminal(shared_terminal: Terminal) -> Iterator[Terminal]:
    """The shared cluster; its services are removed after each test."""
    yield shared_terminal
    left = shared_terminal.ok("service", "ls", "-q").split()
    if left:
        shared_terminal.ok("service", "rm", "--wait", *left)


def spread_of(tasks: dict[str, list[str]]) -> list[int]:
    return sorted(len(names) for names in tasks.values())


def test_the_life_of_a_service(terminal: Terminal) -> None:
    quick = ("--update-monitor", "100ms", "--rollback-monitor", "100ms", "--rollback-parallelism", "0")
    flags = ("--replicas", "3", "-e", "NAME=web", "--stop-signal", "SIGKILL", *quick)
    terminal.ok("service", "create", "--name", "web", *flags, "--wait", "any", *TALKER)
    assert spread_of(terminal.tasks("web")) == [1, 1, 1]
    terminal.until_logged("web", "hello from web\n" * 3)
    terminal.ok("service", "scale", "web=5", "--wait")
    assert spread_of(terminal.tasks("web")) == [1, 1, 1, 2]
    terminal.ok("service", "update", "--env-add", "NAME=new", "--update-parallelism", "0", "--wait", "web")
    terminal.until_logged("web", "hello from new\n" * 5, "hello from web\n")
    terminal.ok("service", "rollback", "--wait", "web")
    service = json.loads(terminal.ok("service", "inspect", "web"))[0]
    assert service["spec"]["task"]["container"]["env"] == ["NAME=web"]
    assert service["update_status"]["state"] == "rollback_completed"
    terminal.ok("service", "rm", "--wait", "web")
    assert terminal.ok("service", "ls", "-q") == ""


@pytest.mark.parametrize(
    ("words", "remedy"),
    [
        (("node", "promote", "w1"), "'swarmlab --managers 3' starts one with several"),
        (("swarm", "init"), "stop it, then repeat the command"),
        (("swarm", "join-token", "worker"), "stop it, then 'swarmlab swarm init' creates a swarm with them"),
        (("swarm", "leave"), "stop the process to end it"),
    ],
)
def test_what_a_cluster_in_one_process_cannot_do(terminal: Terminal, words: tuple[str, ...], remedy: str) -> None:
    result = terminal.run(*words)
    assert (result.code, remedy in result.err) == (Exit.REFUSED, True), result.err


def test_drain_and_activate(terminal: Terminal) -> None:
    terminal.ok(
        "service", "create", "--name", "web", "--replicas", "4", "--stop-signal", "SIGKILL", "--wait", "any", *TALKER
    )
    assert terminal.ok("node", "ls", "--format", "{{.Hostname}}{{if .Self}} *{{end}} {{.TLSStatus}}").splitlines() == [
        f"w{number} Ready" for number in range(1, 5)
    ]
    terminal.ok("node", "update", "--availability", "drain", "--wait", "w1")
    assert terminal.ok("node", "drain", "--wait", "w2") == "w2\n"
    assert not {"w1", "w2"} & set(terminal.tasks("web"))
    for node in ("w1", "w2"):
        terminal.ok("node", "update", "--availability", "active", "--wait", node)
    assert json.loads(terminal.ok("node", "inspect", "w1"))[0]["spec"]["availability"] == "active"


def test_an_impossible_reservation_is_explained(terminal: Terminal) -> None:
    terminal.ok("service", "create", "--name", "big", "--reserve-memory", "900g", "any", "sleep", "1")
    reason = "insufficient resources on 4 nodes"
    wait_until(lambda: reason in terminal.ok("service", "ps", "big", "-o", "json"), terminal.log.read_text)
    answer = terminal.run("service", "scale", "big=1", "--wait", "--timeout", "1s")
    assert answer.code == Exit.TIMED_OUT
    assert "Error: not done after 1s: big: 0 of 1 tasks running" in answer.err
    assert reason in answer.err
    explanation = json.loads(terminal.ok("explain", "big.1", "-o", "json"))[0]
    assert explanation["verdict"] == "forbidden"
    assert explanation["shortages"][0]["nodes"] == 4
    text = terminal.ok("explain", "big.1")
    assert "insufficient resources" in text
    assert terminal.ok("service", "ls", "-o", "name") == "big\n"


def test_wait_reports_a_rollback(terminal: Terminal) -> None:
    flags = (
        "--stop-signal",
        "SIGKILL",
        "--restart-delay",
        "100ms",
        "--update-monitor",
        "1m",
        "--rollback-monitor",
        "100ms",
    )
    words = (
        "--name",
        "web",
        "--replicas",
        "2",
        *flags,
        "--update-failure-action",
        "rollback",
        "--wait",
        "any",
        "sleep",
        "1000",
    )
    terminal.ok("service", "create", *words)
    answer = terminal.run("service", "update", "--args", "false", "--wait", "web")
    assert answer.code == Exit.ERROR
    assert "Error: service web: " in answer.err
    assert json.loads(terminal.ok("service", "inspect", "web"))[0]["spec"]["task"]["container"]["args"] == [
        "sleep",
        "1000",
    ]


def test_a_failing_update_that_is_paused_ends_the_wait(terminal: Terminal) -> None:
    stops = ("--stop-signal", "SIGKILL", "--restart-delay", "100ms", "--update-monitor", "1m")
    terminal.ok("service", "create", "--name", "web", "--replicas", "2", *stops, "--wait", "any", "sleep", "1000")
    answer = terminal.run("service", "update", "--args", "false", "--wait", "web")
    assert answer.code == Exit.ERROR
    assert "Error: service web: update paused due to failure or early termination of task " in answer.err


def test_jobs(terminal: Terminal) -> None:
    words = ("--name", "job", "--mode", "replicated-job", "--replicas", "3", "--wait", "any", "true")
    assert "job: 3 of 3 tasks complete" in terminal.run("service", "create", *words).err
    assert terminal.ok("service", "ls").splitlines()[1].split()[2:4] == ["replicated", "job"]


def test_a_stack(terminal: Terminal, tmp_path: Path) -> None:
    (tmp_path / "page.txt").write_text("content of a config\n")
    file = tmp_path / "stack.yml"
    file.write_text(
        """\
services:
  reader:
    image: any
    command: [sh, -c, "echo $$GREETING; exec sleep 1000"]
    environment: {GREETING: "${GREETING:-hi}"}
    stop_signal: SIGKILL
    deploy: {replicas: 2, update_config: {monitor: 100ms, parallelism: 0}}
  each:
    image: any
    command: sleep 1000
    stop_signal: SIGKILL
    deploy: {mode: global}
configs:
  page: {file: page.txt}
"""
    )
    terminal.ok("stack", "deploy", "-c", str(file), "--wait", "s")
    assert spread_of(terminal.tasks("s_each")) == [1, 1, 1, 1]
    terminal.until_logged("s_reader", "hi\nhi\n")
    before = terminal.tasks("s_each"), terminal.tasks("s_reader")
    terminal.ok("stack", "deploy", "-c", str(file), "--wait", "s")
    assert (terminal.tasks("s_each"), terminal.tasks("s_reader")) == before
    terminal.ok("stack", "rm", "--wait", "s")
    assert terminal.ok("stack", "ls", "-o", "name") == ""
    assert terminal.ok("config", "ls", "-q") == ""


@pytest.mark.parametrize(
    "number",
    [
        pytest.param(signal.SIGINT, marks=pytest.mark.long),
        signal.SIGTERM,
        pytest.param(signal.SIGHUP, marks=pytest.mark.long),
    ],
)
def test_a_signal_stops_everything(own_terminal: Terminal, number: int) -> None:
    """Also a command that follows the cluster: it ends with an error."""
    terminal = own_terminal
    marker = f"{number}{os.getpid()}"
    talker = ("sh", "-c", f"echo hello; exec sleep 1000.{marker}")
    terminal.ok("service", "create", "--name", "web", "--replicas", "3", "--wait", "any", *talker)
    words = (*SWARMLAB, "service", "logs", "-f", "--raw", "--socket", str(terminal.socket), "web")
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as follower:
        assert follower.stdout is not None
        assert follower.stdout.readline() == "hello\n"
        assert len(sleeping(marker)) == 3
        assert json.loads(names_file(terminal.socket).read_text())["node"] == ["w1", "w2", "w3", "w4"]
        assert terminal.stop(number) == 0
        _, err = follower.communicate(timeout=PATIENCE_SECONDS)
    assert follower.returncode == Exit.UNREACHABLE
    assert err.startswith("Error: ")
    assert sleeping(marker) == []
    assert terminal.log.read_text().splitlines()[-1] == "stopped: 3 tasks, 4 workers; no state was stored"
    assert not terminal.socket.exists()
    assert not names_file(terminal.socket).exists()
    assert terminal.run("node", "ls").code == Exit.UNREACHABLE


def sleeping(marker: str) -> list[int]:
    """Return the processes with the marker in their command line."""
    found = []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            if f"1000.{marker}" in path.read_text():
                found.append(int(path.parent.name))
        except OSError:  # The process has ended.
            continue
    return found


def test_plain_output_has_hints(terminal: Terminal) -> None:
    lines = terminal.log.read_text().splitlines()
    assert lines[0].startswith("In a browser: http://127.0.0.1:")
    assert lines[1] == f"swarmlab: strategy rebalance, 4 workers, executor process, socket {terminal.socket}"
    assert lines[2:4] == ["In a second terminal:", f"  export SWARMLAB_SOCKET={terminal.socket}"]
    assert "Ctrl-C stops the cluster and all its tasks." in lines[6:8]


def test_a_second_cluster_at_the_same_socket_is_refused(terminal: Terminal) -> None:
    answer = terminal.run("--socket", str(terminal.socket), "--executor", "sim", "--plain")
    assert answer.code == Exit.STATE
    assert "another server answers there; stop it, or choose another directory with --socket PATH" in answer.err


@pytest.mark.long
def test_a_state_directory_is_kept_and_used_by_one_cluster_alone(
    run_dir: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    flags = ("--executor", "sim", "--workers", "2", "--state-dir", str(run_dir / "state"))
    first = Terminal(run_dir, *flags)
    try:
        first.start().ok("service", "create", "--name", "web", "--replicas", "2", "--wait", "any", "x")
        second = main(["--plain", "--socket", str(run_dir / "other.sock"), *flags])
        assert second == Exit.STATE
        assert str(run_dir / "state") in capsys.readouterr().err
        assert first.stop() == 0
        assert first.log.read_text().splitlines()[-1].endswith(f"the state is stored in {run_dir / 'state'}")
        first.start()
        assert first.ok("service", "ls", "-o", "name") == "web\n"
        first.ok("service", "scale", "web=2", "--wait")
    finally:
        first.stop(signal.SIGKILL)


def test_a_stack_at_the_start(run_dir: Path) -> None:
    file = run_dir / "shop.yml"
    file.write_text("services: {web: {image: any, command: [x]}}\n")
    started = Terminal(run_dir, "--executor", "sim", "--stack", str(file))
    try:
        started.start()
        wait_until(lambda: started.ok("stack", "ls", "-o", "name") == "shop\n", started.log.read_text)
        assert started.stop() == 0
    finally:
        started.stop(signal.SIGKILL)


STRATEGY = """
from swarmlab.plugin import Strategy
class Good(Strategy):
    name = "good"
"""


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        (("--strategy", "spred"), Exit.NOT_FOUND, "did you mean spread?"),
        (("--strategy", "FILE:Goood"), Exit.NOT_FOUND, "the file has no Goood; did you mean Good?"),
        (("--strategy", "BROKEN:Good"), Exit.INVALID, "raised on import: ZeroDivisionError"),
        (("--strategy", "./none.py:Good"), Exit.INVALID, "there is no such file"),
        (("--plugin", "nothing"), Exit.NOT_FOUND, "there is no plugin of that name"),
        (("--set", "x=1"), Exit.INVALID, "has no parameter 'x'"),
        (("--state-dir", "FILE"), Exit.STATE, "strategy.py"),
        (("--stack", "none.yml"), Exit.INVALID, "none.yml: No such file or directory"),
    ],
)
def test_what_keeps_a_cluster_from_starting(
    words: tuple[str, ...], code: Exit, message: str, tmp_path: Path, run_dir: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "strategy.py").write_text(STRATEGY)
    (tmp_path / "broken.py").write_text("1 / 0\n")
    files = {"FILE": str(tmp_path / "strategy.py"), "BROKEN": str(tmp_path / "broken.py")}
    filled = [word.replace("FILE", files["FILE"]).replace("BROKEN", files["BROKEN"]) for word in words]
    assert main(["--plain", "--executor", "sim", "--socket", str(run_dir / "c.sock"), *filled]) == code
    err = capsys.readouterr().err
    assert err.startswith("Error: ")
    assert message in err


def test_a_second_ctrl_c_ends_a_cluster_whose_nodes_do_not_stop(run_dir: Path) -> None:
    """Its tasks are killed, too."""
    marker = str(os.getpid())
    started = Terminal(run_dir, "--executor", "process", "--workers", "1")
    try:
        started.start()
        stubborn = f"trap '' TERM; while true; do sleep 1000.{marker}; done"
        flags = ("--name", "web", "--stop-grace-period", "10m", "--wait")
        started.ok("service", "create", *flags, "any", "sh", "-c", stubborn)
        assert started.process is not None
        started.process.send_signal(signal.SIGINT)
        wait_until(lambda: "stopping 1 tasks" in started.log.read_text(), started.log.read_text)
        time.sleep(TWICE_SECONDS + 0.1)
        assert started.process.poll() is None
        assert started.stop() == Exit.INTERRUPTED
        assert started.log.read_text().endswith("ended at once, without a stop of the nodes\n")
        assert sleeping(marker) == []
    finally:
        started.stop(signal.SIGKILL)
