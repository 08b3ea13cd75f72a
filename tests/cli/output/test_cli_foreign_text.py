"""Text that workers and users chose: a terminal shows it and does not obey it. JSON has it unchanged."""

import io
import json
import logging

import pytest
from cli_harness import NOW, CliHarness, a_node, a_service, a_task
from msgspec.structs import replace
from rich.console import Console

from swarmlab.api import Create, EngineDescription, Instant, LabEvent, Node, TaskState
from swarmlab.cli.diagnosis import events, explain
from swarmlab.cli.output import table
from swarmlab.cli.run.live_view import LiveFrame, frame
from swarmlab.cli.top.screen import TopData, render_screen
from swarmlab.cli.top.state import TopState
from swarmlab.edges import log_output
from swarmlab.formats.notation.terminal import printable
from swarmlab.framework.store import EMPTY, apply

#: Clears the screen, sets a colour, overwrites the line, adds a row, reverses the text.
BAD = "a\x1b[2Jb\x9b31mc\rd\nforged   row\u2028forged\u202ee\x7f"


def hostile_node() -> Node:
    node = a_node("w1", labels={"rack": BAD})
    assert node.description is not None
    return replace(node, description=replace(node.description, hostname=BAD, engine=EngineDescription(BAD)))


def check(text: str) -> None:
    """Fail if a part of `BAD` reached the terminal as it is."""
    assert not set("\x9b\r\u2028\u202e\x7f") & set(text), text
    assert "\x1b[2J" not in text
    assert not [line for line in text.split("\n") if line.lstrip(" │").startswith("forged")], text


def test_what_is_shown_instead() -> None:
    assert printable("h\x1b]0;x\x07\n\u202e é 漢 👩‍🚀 \\") == "h\\x1b]0;x\\x07\\n\\u202e é 漢 👩‍🚀 \\"


@pytest.mark.parametrize("terminal", [False, True])
def test_every_command_that_shows_objects(
    ground: CliHarness, monkeypatch: pytest.MonkeyPatch, *, terminal: bool
) -> None:
    for module in (table, events, explain):
        monkeypatch.setattr(module, "on_terminal", lambda: terminal)
    monkeypatch.setenv("TERM", "xterm")
    node, web = hostile_node(), a_service("web", 2, labels={"note": BAD, "com.docker.stack.namespace": BAD})
    ground.put(node, web, a_task(web, 1, node, TaskState.FAILED, err=BAD), a_task(web, 2, None, err=BAD))
    event = LabEvent(index=9, at=Instant(0), component=f"agent/{BAD}", name="failed", fields=json.dumps({"error": BAD}))
    ground.do(lambda: ground.served.lab.story.append(event))
    ground.do(lambda: ground.served.output.write("web1-task-0123456789abc", 1, "hello\n"))
    for words in (
        *("node ls", "node ls -o wide", "node ls -o name", f"node inspect --pretty {node.id}", f"node ps {node.id}"),
        *("service ls -o wide", "service ps web", "service inspect --pretty web", "service logs web", "explain web.1"),
        *("stack ls", "stack ls -o name", "events", "events -o wide", "doctor", "top --once", "status"),
        f"plan drain {node.id}",
    ):
        found = ground.cli(*words.split())
        check(found.out + found.err)
    check(ground.cli("node", "inspect", BAD + "x").err)
    assert json.loads(ground.cli("node", "ls", "-o", "json").out)[0]["description"]["hostname"] == BAD


def test_live_views() -> None:
    node, web = hostile_node(), a_service("web", 1)
    objects = (node, web, a_task(web, 1, node), a_task(web, 2, None, TaskState.PENDING, err=BAD))
    view = apply(EMPTY, [[Create(one)] for one in objects], NOW, 7).snapshot
    event = LabEvent(index=9, at=Instant(0), component=f"agent/{BAD}", name="failed", fields=json.dumps({"error": BAD}))
    console = Console(file=io.StringIO(), width=200, height=50, force_terminal=True)
    state = TopState()
    state.message = BAD
    console.print(render_screen(TopData(view, "spread", None, [event], (), BAD), state, console).content)
    console.print(frame(LiveFrame(view, [event], "spread", "sim", (), 1.0), console))
    assert isinstance(console.file, io.StringIO)
    check(console.file.getvalue().replace("\r\n", "\n"))


def test_the_log_on_a_console() -> None:
    stream = io.StringIO()
    record = logging.makeLogRecord({"msg": "call_failed error=%s", "args": (BAD,), "name": "swarmlab.x"})
    stream.write(log_output.ConsoleFormatter().format(record))
    event = log_output.StructuredMessage(f"agent/{BAD}", "failed", {"error": BAD, "nodes": {BAD: 1}})
    stream.write(log_output.ConsoleFormatter().format(logging.makeLogRecord({"msg": event})))
    check(stream.getvalue())
