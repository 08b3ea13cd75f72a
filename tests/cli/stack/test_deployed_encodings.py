"""No text reaches a cluster through a guess of its encoding."""

import io
import subprocess
from pathlib import Path

import pytest

from swarmlab.cli.exit_codes import Exit

WORD = "пароль"
#: {file: its text}. The word is in line 2 of each.
FILES = {
    "stack.yml": "services:\n  db: {image: app, env_file: db.env, label_file: my labels, environment: [A=WORD]}\n",
    "override.yml": "services:\n  db: {environment: [B=WORD]}\n",
    "db.env": "USER=me\nC=WORD\n",
    "my labels": "team=data\nowner=WORD\n",
}
DEPLOY = "stack deploy -c stack.yml -c override.yml shop"


@pytest.fixture(autouse=True)
def _beside_the_files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in FILES:
        save(name, "utf-8")


def save(name, encoding):
    Path(name).write_text(FILES[name].replace("WORD", WORD), encoding=encoding)


@pytest.mark.parametrize("encoding", ["cp1251", "koi8-r", "shift_jis", "cp866"])
@pytest.mark.parametrize("name", FILES)
def test_a_file_of_a_stack_in_a_code_page_deploys_nothing(ground, name, encoding):
    save(name, encoding)
    result = ground.cli(*DEPLOY.split())
    assert result.code == Exit.INVALID
    assert f"{name}: byte 0x" in result.err
    assert "in line 2 is invalid in utf-8" in result.err
    assert not list(ground.view.services())


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-32"])
def test_unicode_is_deployed_as_typed(ground, encoding):
    for name in FILES:
        save(name, encoding)
    assert ground.cli(*DEPLOY.split()).code == Exit.OK
    [service] = ground.view.services()
    assert set(service.spec.task.container.env) == {f"A={WORD}", f"B={WORD}", f"C={WORD}", "USER=me"}
    assert service.spec.task.container.labels["owner"] == WORD


@pytest.mark.parametrize(
    ("command", "code"),
    [
        ("service create --name db --env-file db.env app", Exit.INVALID),
        ("plan deploy stack.yml", Exit.UNPLANNED),
        ("--stack stack.yml --executor sim --plain", Exit.INVALID),
    ],
)
def test_other_commands_refuse_it_too(ground, command, code):
    save("db.env", "cp1251")
    result = ground.cli(*command.split())
    assert (result.code, "iconv" in result.err) == (code, True), result.err


def test_standard_input_is_refused(ground, monkeypatch):
    data = "services: {db: {image: app, hostname: café}}".encode("cp1252")
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(data)))
    error = ground.cli("stack", "deploy", "-c", "-", "shop").err
    assert "standard input: byte 0xe9 in line 1" in error
    assert error.endswith("iconv -f WINDOWS-1252 -t UTF-8 < FILE > FILE.utf8\n")


def test_the_command_of_the_error_converts_the_file(ground):
    Path("my labels").write_text("owner=Zoë", encoding="cp1252")
    subprocess.run(["sh", "-c", ground.cli(*DEPLOY.split()).err.splitlines()[-1]], check=True)
    assert Path("my labels.utf8").read_text("utf-8") == "owner=Zoë"


def test_a_file_that_is_not_deployed_stops_nothing(ground):
    Path(".env").write_text(f"TAG={WORD}", encoding="cp1251")
    Path("override.yml").write_text("services: {db: {image: 'app:${TAG:-1}'}}")
    result = ground.cli(*DEPLOY.split())
    assert (result.code, "TAG" in result.err) == (Exit.OK, True)
