"""The Engine is found as the docker command finds it: environment, contexts, TLS files and ssh."""

import json
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from mock_engine import MockEngine
from support.certificates import make_certificates

from swarmlab.api import ExecutorError
from swarmlab.edges.docker import Engine, EngineUnavailableError, check_engine, engine_url

Docker = Callable[..., str]


@pytest.fixture
def docker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Docker:
    """The docker command of a user without settings."""
    program = shutil.which("docker")
    if program is None:
        pytest.skip("no docker command on this machine: .ci/engine installs it")
    for name in ("HOST", "CONTEXT", "CONFIG", "CERT_PATH", "TLS_VERIFY"):
        monkeypatch.delenv(f"DOCKER_{name}", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))

    def run(*words: str) -> str:
        done = subprocess.run([program, *words], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    return run


def address_of_docker(docker: Docker) -> str:
    """Return the address that the docker command uses."""
    return docker("context", "inspect", "--format", "{{.Endpoints.docker.Host}}")


def test_the_context_of_the_docker_command_counts(docker: Docker, monkeypatch: pytest.MonkeyPatch) -> None:
    assert engine_url() == address_of_docker(docker) == "unix:///var/run/docker.sock"
    for name in ("here", "there"):
        docker("context", "create", name, "--docker", f"host=unix:///{name}.sock")
    docker("context", "use", "here")
    assert engine_url() == address_of_docker(docker) == "unix:///here.sock"
    monkeypatch.setenv("DOCKER_CONTEXT", "there")
    assert engine_url() == address_of_docker(docker) == "unix:///there.sock"
    monkeypatch.setenv("DOCKER_CONTEXT", "default")
    assert engine_url() == address_of_docker(docker) == "unix:///var/run/docker.sock"
    monkeypatch.setenv("DOCKER_HOST", "unix:///host.sock")
    monkeypatch.setenv("DOCKER_CONTEXT", "there")
    assert engine_url() == "unix:///host.sock"


def test_a_missing_context_is_an_error(docker: Docker, monkeypatch: pytest.MonkeyPatch) -> None:
    """Another Engine than the one that the user means must not answer."""
    monkeypatch.setenv("DOCKER_CONTEXT", "gone")
    with pytest.raises(ExecutorError, match="Docker's context gone does not exist, wanted: one that 'docker context"):
        engine_url()


async def test_a_context_has_its_own_certificates(docker: Docker, tmp_path: Path) -> None:
    folder = tmp_path / "certificates"
    folder.mkdir()
    make_certificates(folder)
    async with MockEngine().over_tls(folder) as url:
        files = ",".join(f"{name}={folder}/{name}.pem" for name in ("ca", "cert", "key"))
        docker("context", "create", "safe", "--docker", f"host={url},{files}")
        docker("context", "use", "safe")
        address = await check_engine()
        assert address.url == url
        engine = Engine(address)
        assert (await engine.info())["Name"] == "mock"
        await engine.close()


async def test_an_engine_behind_ssh(docker: Docker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A command in the place of ssh runs the remote one here."""
    socket, log = tmp_path / "engine.sock", tmp_path / "log"
    script = f'echo "$@" >> {log}\nwhile [ "$1" != -- ]; do shift; done\nDOCKER_HOST=unix://{socket} exec sh -c "$3"\n'
    (tmp_path / "ssh").write_text(f"#!/bin/sh\n{script}")
    (tmp_path / "ssh").chmod(0o700)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/local/bin:/usr/bin:/bin")
    engine = Engine("ssh://me@far:2222")
    with pytest.raises(EngineUnavailableError, match="engine not reachable at ssh://me@far:2222"):
        await engine.info()
    mock = MockEngine()
    async with mock.on_socket(socket):
        assert (await engine.info())["Name"] == "mock"
        async with engine.follow_events({"type": ["container"]}):
            assert mock.requested("/events")
        await engine.close()
    assert log.read_text().splitlines()[0] == "-l me -p 2222 -o ConnectTimeout=30 -T -- far docker system dial-stdio"


async def test_the_newest_version_that_both_sides_know_is_used(tmp_path: Path) -> None:
    paths = []

    class Engines(MockEngine):
        async def _answer(self, http):
            paths.append(http.path)
            return await super()._answer(http)

    for newest, oldest, used in (("1.41", "1.12", "1.41"), ("1.99", "1.44", "1.51"), ("1.99", "1.60", "1.60")):
        async with Engines(api=newest, min_api=oldest).on_socket(tmp_path / "engine.sock") as url:
            engine = Engine(url)
            await engine.request("GET", "/info")
            await engine.close()
        assert paths == ["/version", f"/v{used}/info"]
        paths.clear()


def test_a_context_is_found_with_another_folder(
    docker: Docker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = tmp_path / "settings"
    folder.mkdir()
    (folder / "config.json").write_text(json.dumps({"currentContext": "there"}))
    monkeypatch.setenv("DOCKER_CONFIG", str(folder))
    docker("--context", "default", "context", "create", "there", "--docker", "host=tcp://10.0.0.1:2375")
    assert engine_url() == address_of_docker(docker) == "tcp://10.0.0.1:2375"
