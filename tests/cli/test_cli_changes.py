"""Commands that change services, nodes and secrets: their effect, output and exit code."""

import io
import sys
from pathlib import Path

import pytest
from cli_harness import CliHarness, a_node, a_service, a_task
from msgspec.structs import replace

from swarmlab.api import (
    Annotations,
    Availability,
    NodeState,
    ReplicatedService,
    Secret,
    SecretId,
    SecretSpec,
    Version,
)
from swarmlab.cli.exit_codes import Exit


def test_service_create_prints_the_id_and_warns(ground: CliHarness) -> None:
    ground.put(a_node("w1", labels={"disk": "ssd"}))
    words = ("--name", "web", "--replicas", "2", "--constraint", "node.labels.dsk==ssd", "img")
    answer = ground.cli("service", "create", *words)
    (service,) = ground.view.services()
    assert answer == (0, f"{service.id}\n", answer.err)
    assert answer.err == (
        "Warning: constraint node.labels.dsk == ssd: no node has the label node.labels.dsk; "
        "did you mean node.labels.disk?\n"
    )
    assert service.spec.replicated == ReplicatedService(2)


def test_a_secret_is_referred_to_by_its_id(ground: CliHarness) -> None:
    ground.put(Secret(id=SecretId("s1"), spec=SecretSpec(annotations=Annotations("key"), data=b"x")))
    assert ground.cli("service", "create", "--name", "web", "--secret", "key", "img").code == 0
    (service,) = ground.view.services()
    assert service.spec.task.container.secrets[0].secret_id == "s1"
    answer = ground.cli("service", "create", "--name", "api", "--secret", "kye", "img")
    assert (answer.code, answer.err) == (Exit.NOT_FOUND, 'Error: secret not found: "kye"; did you mean "key"?\n')
    assert len(ground.view.services()) == 1


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        (("service", "create", "--name", "web", "img"), Exit.CONFLICT, "web"),
        (("service", "create", "--name", "no good", "img"), Exit.INVALID, "no good"),
        (
            ("service", "create", "--name", "x", "--replicas", "-1", "img"),
            Exit.USAGE,
            "'-1', wanted: a whole number >= 0",
        ),
        (("service", "create", "--name", "x", "--constraint", "a=b", "img"), Exit.INVALID, "a=b"),
        (("service", "create", "--name", "x", "IMG WITH BLANKS"), Exit.INVALID, "IMG WITH BLANKS"),
        (("service", "create", "--name", "x"), Exit.USAGE, "the following arguments are required: IMAGE"),
        (("service", "update", "wbe"), Exit.NOT_FOUND, 'service not found: "wbe"; did you mean "web" or "web-x"?'),
        (("service", "rm", "web", "nothing"), Exit.NOT_FOUND, 'service not found: "nothing"'),
        (("service", "scale", "web"), Exit.USAGE, "'web', wanted: SERVICE=N"),
        (("service", "scale", "web=x"), Exit.USAGE, "web: 'x', wanted: a whole number >= 0"),
        (("service", "scale", "web=-3"), Exit.USAGE, "web: '-3', wanted: a whole number >= 0"),
        (("service", "rollback", "web"), Exit.REFUSED, "service web has no previous settings: it was never updated"),
        (
            ("service", "update", "--rollback", "--image", "x", "web"),
            Exit.USAGE,
            "--rollback cannot be combined with --image",
        ),
        (
            ("service", "inspect", "web-"),
            Exit.CONFLICT,
            '"web-" is ambiguous; use one of these ids: web-2-id, web-',
        ),
        (("node", "inspect", "w9"), Exit.NOT_FOUND, 'node not found: "w9"; did you mean "w1"?'),
        (
            ("node", "update", "w1"),
            Exit.USAGE,
            "nothing to change; add --availability, --role",
        ),
        (("node", "rm", "w1"), Exit.REFUSED, "w1"),
        (("node", "stop", "w9"), Exit.NOT_FOUND, "w9"),
        (("node", "start", "w1"), Exit.REFUSED, "runs already"),
        (("explain", "web.7"), Exit.NOT_FOUND, 'task not found: "web.7"'),
        (("stack", "ps", "none"), Exit.NOT_FOUND, 'stack not found: "none"'),
        (("secret", "inspect", "none"), Exit.NOT_FOUND, 'secret not found: "none"'),
        (("secret", "create", "x", "/no/file"), Exit.INVALID, "/no/file: No such file or directory"),
        (("service", "create", "--wait", "--detach", "img"), Exit.USAGE, "--wait and --detach cannot be combined"),
    ],
)
def test_how_commands_fail(ground: CliHarness, words: tuple[str, ...], code: Exit, message: str) -> None:
    other = replace(a_service("web-x"), id="web-2-id")
    ground.put(a_node("w1"), a_service("web", 2), other)
    answer = ground.cli(*words)
    assert message in answer.err
    assert answer.err.startswith("Error: ")
    assert (answer.code, answer.out) == (code, "")


def test_service_update_scale_rollback_rm(ground: CliHarness) -> None:
    ground.put(a_service("web", 2))
    assert ground.cli("service", "scale", "web=5").out == "web scaled to 5\n"
    assert ground.view.services()[0].spec.replicated == ReplicatedService(5)
    assert ground.cli("service", "update", "--image", "img:2", "--env-add", "A=1", "web").code == 0
    assert ground.view.services()[0].spec.task.container.image == "img:2"
    assert ground.cli("service", "rollback", "web").code == 0
    assert ground.view.services()[0].spec.task.container.image == "img:1"
    assert ground.cli("service", "update", "--rollback", "web").code == 0
    assert ground.view.services()[0].spec.task.container.env == ("A=1",)
    assert ground.cli("service", "rm", "web").out == "web\n"
    assert ground.view.services() == ()


def test_a_service_that_grows_far_beyond_the_room_gets_a_warning(ground: CliHarness) -> None:
    ground.put(a_node("w1"), a_service("web", 2))
    assert "20000 replicas: the cluster has room for about 250" in ground.cli("service", "scale", "web=20000").err
    assert ground.cli("service", "scale", "web=20000").err == ""


def test_nothing_is_scaled_when_one_of_them_cannot_be(ground: CliHarness) -> None:
    ground.put(a_service("web", 2))
    assert ground.cli("service", "scale", "web=5", "api=2").code == Exit.NOT_FOUND
    assert ground.view.services()[0].spec.replicated == ReplicatedService(2)


def test_node_update(ground: CliHarness) -> None:
    ground.put(a_node("w1", labels={"a": "1", "b": "2"}))
    words = ("--availability", "drain", "--label-add", "c=3", "--label-rm", "a")
    assert ground.cli("node", "update", *words, "w1").out == f"{ground.view.nodes()[0].id}\n"
    spec = ground.view.nodes()[0].spec
    assert spec.availability is Availability.DRAIN
    assert spec.annotations.labels == {"b": "2", "c": "3"}
    assert ground.cli("node", "update", "--availability", "active", "w1").code == 0
    assert ground.view.nodes()[0].spec.availability is Availability.ACTIVE


def test_node_drain(ground: CliHarness) -> None:
    w1, w2, web = a_node("w1"), a_node("w2", NodeState.DOWN), a_service("web", 2)
    ground.put(w1, w2, web, a_task(web, 1, w1), a_task(web, 2, w2))
    assert ground.cli("node", "drain", "w1", "nothing").code == Exit.NOT_FOUND
    assert {node.spec.availability for node in ground.view.nodes()} == {Availability.ACTIVE}
    assert ground.cli("node", "drain", "w1").out == "w1\n"
    late = ground.cli("node", "drain", "--wait", "--timeout", "200ms", "w1")
    assert (late.code, late.out) == (Exit.TIMED_OUT, "w1\n")
    assert late.err.splitlines() == [
        "w1: 1 task left",
        "Error: not done after 200ms: w1: 1 task left",
        "  web.1 (web1-task-0123456789abc): running on w1",
    ]
    lost = ground.cli("node", "drain", "--wait", "w2")
    assert (lost.code, lost.err) == (0, "w2: down\n")
    assert {node.spec.availability for node in ground.view.nodes()} == {Availability.DRAIN}


def test_node_rm(ground: CliHarness) -> None:
    ground.put(a_node("w1"), a_node("w2", NodeState.DOWN))
    assert ground.cli("node", "rm", "w2").out == "w2\n"
    assert ground.cli("node", "rm", "--force", "w1").out == "w1\n"
    assert ground.view.nodes() == ()


def test_secret_create_from_a_file_and_from_standard_input(
    ground: CliHarness, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "key").write_bytes(b"\x00\x01")
    answer = ground.cli("secret", "create", "-l", "a=1", "key", str(tmp_path / "key"))
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"piped")))
    assert ground.cli("config", "create", "--template-driver", "golang", "conf").code == 0
    secret, config = ground.view.secrets()[0], ground.view.configs()[0]
    assert (answer.out, secret.spec.data, secret.spec.annotations.labels) == (f"{secret.id}\n", b"\x00\x01", {"a": "1"})
    assert (config.spec.data, config.spec.templating.name) == (b"piped", "golang")
    assert ground.cli("secret", "rm", "key").out == "key\n"
    assert ground.cli("config", "rm", "conf").out == "conf\n"


@pytest.mark.parametrize(("replicas", "code"), [(1, Exit.OK), (2, Exit.CONFLICT)])
def test_only_another_change_of_the_spec_is_a_conflict(
    ground: CliHarness, monkeypatch: pytest.MonkeyPatch, replicas: int, code: Exit
) -> None:
    """The service has changed after the command has read it."""
    ground.put(a_service("web", 1))
    (service,) = ground.view.services()
    read = replace(
        service,
        meta=replace(service.meta, version=Version(1)),
        spec=replace(service.spec, replicated=ReplicatedService(replicas)),
    )

    async def find_service(*_: object) -> object:
        return read

    monkeypatch.setattr("swarmlab.cli.service.commands.find_service", find_service)
    answer = ground.cli("service", "update", "--label-add", "a=b", "web")
    assert answer.code == code
    assert ("out of sequence" in answer.err) == (code is Exit.CONFLICT)
    assert ground.view.services()[0].spec.annotations.labels == ({"a": "b"} if code is Exit.OK else {})
