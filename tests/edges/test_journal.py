"""Log output: one line for each event, as text and as JSON."""

import io
import json
import logging
from collections.abc import Iterator
from pathlib import Path

import pytest

from swarmlab.api import RedactedValue
from swarmlab.edges import log_output


@pytest.fixture(autouse=True)
def _as_before() -> Iterator[None]:
    root = logging.getLogger()
    handlers, level = root.handlers[:], root.level
    yield
    root.handlers[:] = handlers
    root.setLevel(level)
    for name in ("swarmlab.scheduler", "swarmlab.edges.grpc"):
        logging.getLogger(name).setLevel(logging.NOTSET)


class Secret(RedactedValue, frozen=True):
    hidden = frozenset({"data"})
    name: str
    data: bytes


def lines(form: log_output.Format, **levels: str) -> list[str]:
    """Log the same events in that format."""
    stream = io.StringIO()
    log_output.configure_logging(form, {name.replace("_", "."): level for name, level in levels.items()}, stream)
    log = logging.getLogger("swarmlab.edges.grpc.interceptor")
    log_output.log_event("scheduler", "placed", {"service": "web", "nodes": {"w1": 2}, "level": 3})
    log_output.log_event("agent/w1", "session-lost", {"error": "not now"})
    log.info("call_refused from=%s error=%s", "10.0.0.1", "key=value and more")
    log.debug("call_ended_unheard error=%s", "x")
    log.warning("gossip_refused address=%s reason=busy open=%d", "10.0.0.2", 7)
    log.error("spec is %r", Secret("db", b"hunter2"))
    try:
        int("odd")
    except ValueError:
        log.exception("describe_failed")
    return stream.getvalue().splitlines()


def test_lines_for_machines() -> None:
    """Fields keep their types and full texts. Secrets are hidden; a traceback is a field."""
    found = [json.loads(line) for line in lines("json")]
    assert all(line.pop("time").endswith("Z") for line in found)
    trace = found[-1].pop("trace")
    assert trace.startswith("Traceback")
    assert trace.endswith("invalid literal for int() with base 10: 'odd'")
    edge = {"room": "edges.grpc"}
    assert found == [
        {"level": "info", "room": "scheduler", "event": "placed", "service": "web", "nodes": {"w1": 2}, "level_": 3},
        {"level": "warning", "room": "agent/w1", "event": "session-lost", "error": "not now"},
        {"level": "info", **edge, "event": "call_refused", "from": "10.0.0.1", "error": "key=value and more"},
        {"level": "warning", **edge, "event": "gossip_refused", "address": "10.0.0.2", "reason": "busy", "open": 7},
        {"level": "error", **edge, "event": "spec is Secret(name='db', data=<hidden, 7 long>)"},
        {"level": "error", **edge, "event": "describe_failed"},
    ]


def test_nothing_is_written_where_no_log_was_begun(capsys: pytest.CaptureFixture[str]) -> None:
    """Python would print warnings to the terminal by itself."""
    logging.getLogger().handlers.clear()
    log_output.log_event("scheduler", "plugin-failed", {"plugin": "zone"})
    assert capsys.readouterr() == ("", "")


def test_lines_for_people_and_levels_of_rooms() -> None:
    found = [line.partition(" ")[2] for line in lines("console", scheduler="warning", edges_grpc="debug")]
    assert found[:4] == [
        'WARNING agent/w1 session-lost error="not now"',
        'INFO    edges.grpc call_refused from=10.0.0.1 error="key=value and more"',
        "DEBUG   edges.grpc call_ended_unheard error=x",
        "WARNING edges.grpc gossip_refused address=10.0.0.2 reason=busy open=7",
    ]
    assert found[-1].endswith("with base 10: 'odd'")


@pytest.mark.parametrize("own", [True, False])
def test_the_own_file_of_a_process_is_rotated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, own: bool) -> None:
    """The last lines are kept without a gap, and only for the user. A file that the user has chosen is left alone."""
    monkeypatch.setattr(log_output, "FILE_BYTES", 1000)
    path, older = tmp_path / "log", tmp_path / "log.1"
    with path.open("a") as stream:
        log_output.configure_logging("json", stream=stream, own_file=path if own else tmp_path / "other")
        for number in range(100):
            log_output.log_event("node", "counted", {"number": number})
    text = (older.read_text() if own else "") + path.read_text()
    numbers = [json.loads(line)["number"] for line in text.splitlines()]
    assert numbers == list(range(numbers[0], 100))
    if own:
        assert 1000 < len(text) < 2300
        assert older.stat().st_mode & 0o777 == 0o600
    else:
        assert (numbers[0], older.exists()) == (0, False)


def test_a_full_file_is_emptied_even_if_no_copy_can_be_made(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_output, "FILE_BYTES", 1000)
    path = tmp_path / "log"
    path.write_text("old\n" * 300)
    (tmp_path / "log.1").mkdir()
    with path.open("a") as stream:
        log_output.configure_logging("json", stream=stream, own_file=path)
        log_output.log_event("node", "new", {})
    assert [json.loads(line)["event"] for line in path.read_text().splitlines()] == ["log-lines-lost", "new"]
