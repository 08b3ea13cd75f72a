"""A closed pipe changes no result. A full disk and a denied permission have one exit code."""

import errno
import io
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from cli_harness import a_node, a_service, a_task
from support.command_line import SWARMLAB, run_command
from support.waiting import PATIENCE_SECONDS

from swarmlab import api
from swarmlab.cli.exit_codes import Exit, Unreachable, exit_of
from swarmlab.cli.main import main
from swarmlab.formats.notation.errors import InvalidInput
from swarmlab.framework.process import standard_streams
from swarmlab.framework.process.standard_streams import STDERR, STDOUT

needs_full_device = pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs /dev/full")
NOISY = """\
import sys
from swarmlab_strategies.spread import Spread

print("loaded", flush=True)
print("loaded", file=sys.stderr, flush=True)

class Noisy(Spread):
    name = "noisy"
"""
LOUD = """\
import sys
from swarmlab.plugin import hookimpl

@hookimpl
def swarmlab_filter(node):
    print(node, flush=True)
    print(node, file=sys.stderr, flush=True)
    return True
"""
PLACE_LIVE = """\
import contextlib, time
from swarmlab.plugin import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of

with contextlib.closing(PluginProcess(time.monotonic_ns)) as process:
    host, web = Host.load("spread", ["./loud.py"], watch=process), a_service("web")
    print(SchedulerHarness([a_node("n0")], web, tasks_of(web, 1), host=host, hurried=True).on())
"""


@pytest.fixture(autouse=True)
def _without_earlier_errors(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(standard_streams, "_errors", {})


@pytest.fixture
def closed() -> Iterator[int]:
    """A pipe whose reader has ended."""
    reader, writer = os.pipe()
    os.close(reader)
    yield writer
    os.close(writer)


@pytest.fixture
def logged(ground):
    """A task that has written to standard error, to standard output, and to both again."""
    node, web = a_node("w1"), a_service("web")
    ground.put(node, web, a_task(web, 1, node, id="t1"))
    for number, stream in enumerate([api.LogStream.LOG_STREAM_STDERR, api.LogStream.LOG_STREAM_STDOUT] * 2):
        ground.do(lambda at=number, to=stream: ground.served.output.write("t1", 10**18 + at, f"{at}\n", to))
    return ground


def run(line, stdout=subprocess.PIPE, stderr=subprocess.PIPE):
    words = [*SWARMLAB, *line.split()]
    return subprocess.run(words, stdout=stdout, stderr=stderr, text=True, timeout=PATIENCE_SECONDS, check=False)


@pytest.mark.slow
def test_a_deployment_finishes_without_a_reader(ground, closed):
    Path("stack.yml").write_text(
        "services:\n" + "".join(f"  s{n}: {{image: app, restart: always}}\n" for n in range(6))
    )
    done = run(f"stack deploy --resolve-image never -c stack.yml shop --socket {ground.served.path}", closed, closed)
    assert (done.returncode, len(list(ground.view.services()))) == (Exit.OK, 6)


@pytest.mark.parametrize(
    ("word", "redirection", "code"), [("--version", ">&-", Exit.OK), ("nonsense", "2>&-", Exit.USAGE)]
)
def test_a_closed_descriptor_discards_the_output(word, redirection, code):
    words = ["sh", "-c", f'exec "$@" {redirection}', "sh", *SWARMLAB, word]
    done = subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (code, "", "")


def test_an_error_keeps_its_code_without_a_reader(closed):
    assert run("nonsense", closed, closed).returncode == Exit.USAGE


@pytest.mark.slow
def test_a_failed_threshold_keeps_its_code_although_the_candidate_prints(closed):
    Path("noisy.py").write_text(NOISY)
    test = "ab --candidate noisy.py --workload poisson:tasks=5 --cluster 2x8cpu/32GiB --seeds 2 --jobs 2 --no-cache"
    assert run(f"{test} --gate nodes_used<=0 --json report.json", closed, closed).returncode == Exit.ERROR
    assert "nodes_used" in Path("report.json").read_text()


@pytest.mark.slow
@pytest.mark.parametrize("command", ["service logs -f --tail 1 web", "events --follow", "events --follow -o name"])
def test_a_command_that_follows_ends_quietly(logged, closed, command):
    done = run(f"{command} --socket {logged.served.path}", closed)
    assert (done.returncode, done.stderr) == (Exit.OK, "")


@pytest.mark.parametrize(
    ("flags", "descriptor", "out"), [([], STDERR, "1\n3\n"), (["-f"], STDERR, ""), ([], STDOUT, "")]
)
def test_only_logs_that_someone_reads_are_finished(logged, flags, descriptor, out):
    standard_streams._errors[descriptor] = BrokenPipeError()
    assert logged.cli("service", "logs", "--raw", *flags, "web")[:2] == (Exit.OK, out)


def test_events_end_when_their_reader_ends_later(ground, monkeypatch):
    shown = []

    async def show(_, event):
        shown.append(event.index)
        standard_streams._errors[STDOUT] = BrokenPipeError()

    async def events(_, since, *, follow):
        for index in range(3 * follow):
            yield api.LabEvent(index=index, at=api.Instant(0), component="scheduler", name="placed", fields="{}")

    monkeypatch.setattr("swarmlab.cli.diagnosis.events._EventPrinter.show", show)
    monkeypatch.setattr("swarmlab.edges.grpc.client.Client.events", events)
    assert (ground.cli("events", "--follow").code, shown) == (Exit.OK, [0])


@needs_full_device
@pytest.mark.parametrize(("command", "code"), [("--version", Exit.STATE), ("plan deploy --help", Exit.UNPLANNED)])
def test_a_full_disk_on_standard_output_is_an_error(command, code):
    with Path("/dev/full").open("w") as full:
        done = run(command, full)
    assert done.returncode == code
    assert done.stderr == "Error: standard output: No space left on device; the output is incomplete\n"


@needs_full_device
def test_a_full_disk_on_standard_error_is_an_error():
    with Path("/dev/full").open("w") as full:
        assert run("nonsense", stderr=full).returncode == Exit.STATE


@pytest.mark.parametrize(
    ("settings", "written"), [({}, ""), ({"line_buffering": True}, "?\n"), ({"write_through": True}, "?\n")]
)
@pytest.mark.parametrize("name", ["stdout", "stderr"])
def test_a_guarded_stream_keeps_its_settings(name, settings, written, monkeypatch):
    with io.TextIOWrapper(Path("file").open("wb"), "ascii", "replace", **settings) as original:
        monkeypatch.setattr(sys, name, original)
        standard_streams.guard_standard_streams()
        assert getattr(sys, name) is original  # The program has redirected it.
        monkeypatch.setattr(sys, f"__{name}__", original)
        standard_streams.guard_standard_streams()
        with getattr(sys, name) as guarded:
            assert guarded is not original
            guarded.write("é\n")
            assert Path("file").read_text() == written
        monkeypatch.undo()


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (OSError(errno.ENOSPC, "No space left on device"), "cannot write a file: No space left on device"),
        (OSError(errno.EROFS, "Read-only file system", "out"), "out: Read-only file system"),
    ],
)
def test_a_full_disk_elsewhere_has_no_traceback(error, text, monkeypatch):
    def fail(_):
        raise error

    monkeypatch.setattr("swarmlab.cli.completion.commands.completion", fail)
    assert run_command(["completion", "bash"]) == (Exit.STATE, "", f"Error: {text}\n")


@pytest.mark.parametrize("number", [errno.EPIPE, errno.EBADF, errno.EPERM])
def test_another_error_of_the_system_is_no_success(number, monkeypatch):
    def fail(_):
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr("swarmlab.cli.completion.commands.completion", fail)
    with pytest.raises(OSError, match=os.strerror(number)):
        main(["completion", "bash"])


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (api.NotFound("Permission denied: day.rec"), Exit.STATE),
        (InvalidInput("stack.yml:3: env_file: db.env: Permission denied"), Exit.STATE),
        (api.PluginError("images", "", "images.table is 'a.csv' (Permission denied)"), Exit.STATE),
        (api.PluginError("mine", "score", "PermissionError: [Errno 13] Permission denied: 'data'"), Exit.INVALID),
        (Unreachable("control.sock: Permission denied"), Exit.UNREACHABLE),
    ],
)
def test_only_a_file_that_cannot_be_opened_gets_the_code_of_files(error, code):
    assert exit_of(error) == code


@pytest.mark.slow
def test_the_tests_of_a_plugin_pass_without_a_reader(closed):
    Path("test_mine.py").write_text("def test_nothing():\n    pass\n")
    assert run("plugin test .", closed, closed).returncode == Exit.OK


@pytest.mark.slow
def test_a_live_plugin_prints_without_a_reader(closed):
    Path("loud.py").write_text(LOUD)
    words = [sys.executable, "-c", PLACE_LIVE]
    done = subprocess.run(
        words, stdout=subprocess.PIPE, stderr=closed, text=True, timeout=PATIENCE_SECONDS, check=False
    )
    assert done.stdout == "{'n0': 1}\n"
