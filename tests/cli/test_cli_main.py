"""The entry point: commands, help, exit codes, suggestions."""

import asyncio
import io
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from support.waiting import PATIENCE_SECONDS

from swarmlab.api import (
    ExecutorError,
    InvalidSpec,
    NameConflict,
    NotFound,
    NotLeader,
    OutOfSequence,
    PluginError,
    Precondition,
    ProposalUnknown,
    StateError,
    TooLarge,
    UnknownPlugin,
    Unsupported,
)
from swarmlab.cli.commands import COMMANDS
from swarmlab.cli.connection.paths import SOCKET_PATH_BYTES
from swarmlab.cli.exit_codes import Exit, exit_of
from swarmlab.cli.main import main
from swarmlab.cli.parser import Parser
from swarmlab.formats.notation.errors import CommandError, UsageError


@pytest.fixture(autouse=True)
def no_cluster(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("SWARMLAB_SOCKET", str(tmp_path / "none.sock"))


@pytest.mark.parametrize("command", COMMANDS, ids=lambda command: command.words)
def test_every_command_declares_flags_with_help_and_has_a_function(command: object) -> None:
    parser = Parser(command.words, "")
    command.declare(parser)
    assert callable(command.function())
    for action in parser._actions:
        assert action.help or not action.option_strings, f"{command.words}: {action.option_strings} says nothing"


@pytest.mark.parametrize("command", COMMANDS, ids=lambda command: command.words)
def test_every_command_has_help_with_its_own_exit_codes(command: object, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([*command.words.split(), "--help"]) == 0
    out = capsys.readouterr().out
    assert f"{command.summary}.\n" in out
    codes = out.partition("exit codes:\n")[2]
    assert ("  3    `--wait` reached its `--timeout`\n" in codes) == ("--wait " in out)
    assert ("  255  " in codes) == command.words.startswith("plan ")
    assert ("  10   " in codes) == (command.words == "violations")


def test_the_overview_names_each_first_word_once_and_is_short(capsys: pytest.CaptureFixture[str]) -> None:
    for words in (["--help"], ["-h"], ["help"]):
        assert main(words) == 0
        out = capsys.readouterr().out
        listed = re.findall(r"^  ([a-z-]+)  +[A-Z]", out, re.MULTILINE)
        assert sorted(listed) == sorted({command.words.partition(" ")[0] for command in COMMANDS})
        assert listed[-2:] == ["bench", "reproduce"]
        assert sum(len(line) // 81 + 1 for line in out.splitlines()) <= 70
        assert "'swarmlab help run'" in out
    assert main(["help", "run"]) == 0
    assert "\n  --workers N " in capsys.readouterr().out


def test_a_group_alone_shows_its_commands(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["service"]) == Exit.USAGE
    assert "service rollback  Restore the previous settings of a service" in capsys.readouterr().out
    assert main(["service", "--help"]) == Exit.OK
    assert main(["help", "service"]) == Exit.OK
    assert main(["help", "service", "ls"]) == Exit.OK


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["nod", "ls"], 'unknown command "nod"; did you mean "node"?'),
        (["ps"], "unknown command \"ps\"; use 'swarmlab service ps SERVICE'"),
        (["promote"], 'unknown command "promote"; did you mean "node promote"'),
        (["info"], "unknown command \"info\"; use 'swarmlab status'"),
        (["service", "crate"], 'unknown command "service crate"; did you mean "create"'),
        (["node", "cordon"], "unknown command \"node cordon\"; use 'swarmlab node update --availability pause NODE'"),
        (["service", "--crate"], 'the command after "service" is missing, before --crate'),
        (["--stratgy=spread"], 'unknown flag --stratgy; did you mean "--strategy"?'),
        (["node", "ls", "--filtre", "x"], 'unknown flag --filtre; did you mean "--filter"?'),
        (["node", "ls", "extra"], 'unexpected argument "extra"'),
        (["service", "ps"], "the following arguments are required: SERVICE"),
        (["--workers", "x"], "--workers: 'x', wanted: a whole number >= 0"),
        (["--workers", "40000000"], "--workers: '40000000', wanted: a whole number from 0 to 10000"),
        (["--managers", "101"], "--managers: '101', wanted: a whole number from 1 to 100"),
        (["--executor", "podman"], "--executor: invalid choice: 'podman'"),
    ],
)
def test_mistakes_on_the_command_line(words: list[str], message: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(words) == Exit.USAGE
    err = capsys.readouterr().err
    assert err.startswith("Error: ")
    assert message in err
    assert "See 'swarmlab" in err


def test_no_cluster(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    socket = tmp_path / "none.sock"
    for words in (["node", "ls"], ["node", "ls", "--socket", str(socket)], ["--socket", str(socket), "node", "ls"]):
        assert main(words) == Exit.UNREACHABLE
        hint = ". SWARMLAB_SOCKET is set; without it, the command also looks for a Docker Swarm"
        assert capsys.readouterr().err == (
            f"Error: no cluster runs at {socket}; start one with 'swarmlab', or name its socket with --socket"
            f"{'' if '--socket' in words else hint}\n"
        )
    socket.write_text("not a socket")
    assert main(["node", "ls"]) == Exit.UNREACHABLE
    assert "there is something else at that path" in capsys.readouterr().err


def test_a_socket_path_that_is_too_long(capsys: pytest.CaptureFixture[str]) -> None:
    path = "/" + "x" * SOCKET_PATH_BYTES
    for words in (["node", "ls", "--socket", path], ["--socket", path]):
        assert main(words) == Exit.STATE
        assert f"has {SOCKET_PATH_BYTES + 1} bytes, the maximum is {SOCKET_PATH_BYTES}" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (NotFound("x"), 4),
        (UnknownPlugin("x", "no such", ("y",)), 4),
        (NameConflict("x"), 5),
        (OutOfSequence("x"), 5),
        (NotLeader("a"), 6),
        (ProposalUnknown("x"), 6),
        (InvalidSpec("x"), 7),
        (TooLarge("x"), 7),
        (PluginError("p", "h", "x"), 7),
        (Precondition("x"), 8),
        (Unsupported("x"), 8),
        (StateError("x"), 9),
        (ExecutorError("x"), 1),
        (CommandError("x"), 1),
        (UsageError("x"), 2),
    ],
)
def test_exit_codes(error: Exception, code: int) -> None:
    assert exit_of(error) == code


@pytest.mark.parametrize("bug", [ZeroDivisionError, PermissionError], ids=["any", "refusal without a file"])
def test_our_own_bugs_keep_their_trace(monkeypatch: pytest.MonkeyPatch, bug: type[Exception]) -> None:
    def broken(options: object) -> None:
        raise bug

    monkeypatch.setattr("swarmlab.cli.completion.commands.completion", broken)
    with pytest.raises(bug):
        main(["completion", "bash"])


def test_an_error_inside_an_exception_group_is_shown_alone(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def broken(options: object) -> None:
        raise ExceptionGroup("group", [ExceptionGroup("inner", [NotFound("service x not found")])])

    monkeypatch.setattr("swarmlab.cli.completion.commands.completion", broken)
    assert main(["completion", "bash"]) == Exit.NOT_FOUND
    assert capsys.readouterr().err == "Error: service x not found\n"


def test_ctrl_c_has_its_own_code(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    def interrupted(options: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr("swarmlab.cli.completion.commands.completion", interrupted)
    assert main(["completion", "bash"]) == 130


@pytest.mark.parametrize("words", [["--help"], ["--version"], ["service", "create", "--help"], ["strategy", "ls"]])
def test_a_reader_that_leaves_early_is_no_error(words: list[str]) -> None:
    """Short outputs are only written when the program ends."""
    script = f"import sys; from swarmlab.cli.main import main; sys.exit(main({words}))"
    process = subprocess.Popen([sys.executable, "-c", script], stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    assert process.stdout is not None
    assert process.stderr is not None
    process.stdout.close()
    complaint = process.stderr.read()
    process.stderr.close()
    assert (process.wait(PATIENCE_SECONDS), complaint) == (0, b"")


def test_light_commands_import_nothing_heavy() -> None:
    script = """
import sys
from swarmlab.cli.main import main
from swarmlab.cli.commands import COMMANDS
main(["--help"]); main(["__complete", "service", "create", "--"])
for command in COMMANDS:
    main([*command.words.split(), "--help"])
heavy = {"grpc", "numpy", "docker", "rich", "msgspec", "asyncio", "yaml", "swarmlab.api"} & set(sys.modules)
sys.exit(str(sorted(heavy)) if heavy else 0)
"""
    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False
    )
    assert (done.returncode, done.stderr) == (0, "")


def test_lists_load_neither_the_store_nor_other_large_parts(tmp_path: Path) -> None:
    """Without a cluster, all that `node ls` loads is its own code."""
    script = f"""
import sys
from swarmlab.cli.main import main
code = main(["node", "ls", "--socket", "{tmp_path}/none"])
print(code, sorted({{"grpc", "numpy", "rich", "swarmlab.framework.store"}} & set(sys.modules)))
"""
    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False
    )
    assert done.stdout == f"{int(Exit.UNREACHABLE)} []\n"


def test_garbage_is_collected_while_a_command_runs() -> None:
    """The collector is off while the command is loaded. A cluster could not run for long without it."""
    script = """
import gc, sys
from swarmlab.cli.commands import Command
from swarmlab.cli.main import main
Command.function = lambda _: print(gc.isenabled()) or (lambda _: print(gc.isenabled()))
sys.argv[1:] = ["node", "ls"]
sys.exit(main())
"""
    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=True
    )
    assert done.stdout.split() == ["False", "True"]


def test_the_version(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--version"]) == 0
    assert re.fullmatch(r"swarmlab \d+\.\d+\.\d+\n", capsys.readouterr().out)


def test_cancelled_work_ends_before_other_tasks(monkeypatch: pytest.MonkeyPatch) -> None:
    """A signal handler that raises leaves the loop: if all tasks were cancelled at once, servers would not end."""
    ends: list[str] = []

    class Broken(BaseException):
        pass

    async def server() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            ends.append("server")

    async def work(_: object) -> None:
        serving = asyncio.create_task(server())
        await asyncio.sleep(0)
        try:
            signal.setitimer(signal.ITIMER_REAL, 0.01)
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0.01)
            ends.append("work")
            assert not serving.done()

    def broken(*_: object) -> None:
        raise Broken

    monkeypatch.setattr("swarmlab.cli.completion.commands.completion", work)
    before = signal.getsignal(signal.SIGALRM), signal.getitimer(signal.ITIMER_REAL)
    signal.signal(signal.SIGALRM, broken)
    try:
        with pytest.raises(Broken):
            main(["completion", "bash"])
    finally:
        # They belong to the timeout of the test.
        signal.signal(signal.SIGALRM, before[0])
        signal.setitimer(signal.ITIMER_REAL, *before[1])
    assert ends == ["work", "server"]


def test_no_data_for_a_secret(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    class Terminal(io.StringIO):
        def isatty(self) -> bool:
            return True

    monkeypatch.setattr(sys, "stdin", Terminal())
    assert main(["secret", "create", "x"]) == Exit.USAGE
    assert "no data: add the name of a file, or pipe the data to standard input" in capsys.readouterr().err
