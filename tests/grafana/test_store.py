"""All directories of a user share one store of runs, which each Compose file can read."""

import os
import shlex
import shutil
import stat
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml
from board_files import GRAFANA
from board_reader import COMPOSE_FILE, compose_prometheus, needs_prometheus
from support.command_line import run_command

from swarmlab import api
from swarmlab.cli.laboratory import grafana_folder
from swarmlab.cli.laboratory.grafana_folder import RUNS, find_store, prepare_folder, store_run, write_compose_command
from swarmlab.laboratory.reports.run_series import START, RunSeries


@pytest.fixture(autouse=True)
def private_user(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    before = os.umask(0o077)
    yield
    os.umask(before)


def read_services() -> dict[str, Any]:
    return yaml.safe_load((GRAFANA.parent / COMPOSE_FILE).read_text())["services"]


def test_grafana_accepts_no_password_and_sends_no_request_to_the_internet() -> None:
    """Each of these settings has the opposite default."""
    wanted = {
        "GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION": "true",
        "GF_AUTH_DISABLE_LOGIN_FORM": "true",
        "GF_AUTH_BASIC_ENABLED": "false",
        "GF_PLUGINS_PREINSTALL_DISABLED": "true",
        "GF_PLUGINS_PUBLIC_KEY_RETRIEVAL_DISABLED": "true",
        "GF_ANALYTICS_CHECK_FOR_PLUGIN_UPDATES": "false",
        "GF_ANALYTICS_CHECK_FOR_UPDATES": "false",
        "GF_ANALYTICS_REPORTING_ENABLED": "false",
        "GF_NEWS_NEWS_FEED_ENABLED": "false",
        "GF_SECURITY_DISABLE_GRAVATAR": "true",
    }
    assert wanted.items() <= read_services()["grafana"]["environment"].items()


def test_the_setup_needs_no_image_of_its_own() -> None:
    services = read_services()
    assert services["setup"]["image"] == services["prometheus"]["image"]


def store_in(folder: Path, name: str) -> None:
    folder.mkdir(exist_ok=True)
    os.chdir(folder)
    prepare_folder()
    store_run(RunSeries(name, {}))


def names_in(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir())


def printed_folder() -> Path:
    return Path(shlex.split(write_compose_command())[-2]).parent


def is_public(folder: Path) -> bool:
    return all(path.stat().st_mode & stat.S_IROTH for path in (folder, *folder.rglob("*")))


@pytest.mark.slow
@needs_prometheus
def test_a_running_server_imports_the_runs_of_all_directories(tmp_path):
    RUNS.mkdir(parents=True)
    (RUNS / "old.om").write_text("".join(RunSeries("old", {}).lines()))
    with compose_prometheus(tmp_path) as server:
        store_in(tmp_path / "first", "first")
        store_in(tmp_path / "second", "second")
        server.wait_for("count(swarmlab_experiment_end_timestamp_seconds) == 3", time=START)


def test_the_compose_file_needs_no_simulation_and_follows_the_store(tmp_path, monkeypatch):
    prepare_folder()
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "my data"))
    result = run_command(["demo", "examples", "--grafana"])
    printed = Path(shlex.split(result.out.splitlines()[-1])[-2])
    assert printed.is_relative_to(tmp_path / "my data")
    assert printed.read_text() == Path(COMPOSE_FILE).read_text()


def test_the_examples_alone_create_no_store():
    assert run_command(["demo", "examples"]).code == 0
    assert not find_store().exists()


def test_a_new_directory_gets_the_run_and_all_that_compose_mounts(tmp_path, capsys):
    store_in(tmp_path / "project", "run")
    assert capsys.readouterr().err == f"Note: {COMPOSE_FILE} and the directory grafana are new in this directory\n"
    for folder in (Path(), find_store()):
        assert names_in(folder / RUNS) == ["run.om"]
        assert is_public(folder / "grafana")
        for name in ("dashboards", "prometheus", "provisioning"):
            assert names_in(folder / "grafana" / name) == names_in(GRAFANA / name)
    prepare_folder()
    assert (capsys.readouterr().err, printed_folder()) == ("", find_store())


@pytest.mark.parametrize("name", [COMPOSE_FILE, "grafana/prometheus/prometheus.yml", "grafana/dashboards/compare.json"])
def test_an_upgrade_replaces_only_the_unedited_files_of_the_store(name, tmp_path, monkeypatch, capsys):
    prepare_folder()
    edited = Path(name).read_text() + "# mine"
    for folder in (tmp_path, find_store()):
        (folder / name).write_text(edited)
    assert printed_folder() == tmp_path
    script = Path("grafana/prometheus/start.sh")
    monkeypatch.setattr(grafana_folder, "read_shipped_files", lambda *_: [(Path(name), b"new"), (script, b"new")])
    prepare_folder()
    assert Path(name).read_text() == (find_store() / name).read_text() == edited
    assert script.read_text() != (find_store() / script).read_text() == "new"
    assert (f"the files {name} differ" in capsys.readouterr().err) != name.endswith("prometheus.yml")


def test_a_deleted_compose_file_returns_beside_edited_files():
    prepare_folder()
    Path("grafana/prometheus/prometheus.yml").write_text("mine")
    Path(COMPOSE_FILE).unlink()
    prepare_folder()
    assert Path(COMPOSE_FILE).exists()


@pytest.mark.parametrize("is_current", [False, True])
def test_a_project_keeps_its_compose_file_and_shares_its_runs(tmp_path, capsys, is_current):
    text = (GRAFANA.parent / COMPOSE_FILE).read_text() if is_current else "name: swarmlab-monitoring"
    Path(COMPOSE_FILE).write_text(text)
    for folder in (RUNS, Path(".git")):
        folder.mkdir(parents=True)
    (RUNS / "old.om").write_bytes(b"\xff\n")
    store_in(tmp_path / "below", "new")
    assert names_in(tmp_path / RUNS) == names_in(find_store() / RUNS) == ["new.om", "old.om"]
    assert (names_in(Path()), (tmp_path / COMPOSE_FILE).read_text()) == ([], text)
    assert ("shows no runs of other directories" in capsys.readouterr().err) != is_current
    assert printed_folder() == find_store()
    (tmp_path / RUNS / "old.om").write_text("is not copied again")
    prepare_folder()
    assert (find_store() / RUNS / "old.om").read_bytes() == b"\xff\n"


def test_the_grafana_directory_of_something_else_gets_no_file(tmp_path, capsys):
    Path("grafana").mkdir()
    Path("grafana/grafana.ini").touch()
    store_in(tmp_path, "run")
    assert (names_in(Path("grafana")), names_in(find_store() / RUNS)) == (["grafana.ini"], ["run.om"])
    assert "not from swarmlab" in capsys.readouterr().err
    assert printed_folder() == find_store()


def test_without_a_writable_home_the_project_has_the_run(tmp_path, capsys):
    find_store().touch()
    store_in(tmp_path, "run")
    assert (names_in(RUNS), printed_folder()) == (["run.om"], tmp_path)
    assert "set XDG_DATA_HOME" in capsys.readouterr().err


def test_the_store_of_another_user_is_not_used(tmp_path, monkeypatch, capsys):
    prepare_folder()
    monkeypatch.setattr(os, "geteuid", lambda: 4321)
    store_in(tmp_path, "run")
    assert (names_in(RUNS), names_in(find_store() / RUNS), printed_folder()) == (["run.om"], [], tmp_path)
    assert f"sudo chown -R 4321 {find_store()}" in capsys.readouterr().err


def test_a_run_that_can_be_stored_nowhere_is_an_error():
    find_store().touch()
    Path("grafana").touch()
    with pytest.raises(api.StateError, match=r"runs: Not a directory; .*swarmlab-monitoring: File exists"):
        prepare_folder()
    with pytest.raises(api.StateError, match=r"run\.om: Not a directory"):
        store_run(RunSeries("run", {}))


def test_read_only_directories_are_an_error_before_the_run(monkeypatch):
    monkeypatch.setattr(os, "access", lambda _, mode: mode != os.W_OK)
    with pytest.raises(api.StateError, match="grafana/runs is not writable"):
        prepare_folder()


@pytest.fixture
def private_clone():
    """A clone that only its owner can read, and a store as Docker creates it."""
    if os.uname().sysname != "Linux":
        pytest.skip("the script runs in a Linux container")
    for name in ("dashboards", "prometheus", "provisioning"):
        shutil.copytree(GRAFANA / name, Path("grafana", name))
    subprocess.run(["chmod", "-R", "go=", "grafana"], check=True)
    find_store().mkdir()
    find_store().chmod(0o755)


def run_setup() -> list[Path]:
    """Run the service `setup` on this machine, and return what the servers mount read-only."""
    text = (GRAFANA.parent / COMPOSE_FILE).read_text().replace("${XDG_DATA_HOME:-~}", ".")
    services = yaml.safe_load(text)["services"]
    setup = services.pop("setup")
    mounts = dict(volume.split(":")[:2] for volume in setup["volumes"])
    command = shlex.join(setup["entrypoint"]).replace(" /", " ./")
    for source, target in mounts.items():
        if source.startswith("."):
            command = command.replace(f".{target}", source)
        else:
            Path(f".{target}").mkdir(parents=True)
            Path(source).symlink_to(f".{target}")
    subprocess.run(shlex.split(command), check=True)
    volumes = [volume for service in services.values() for volume in service["volumes"]]
    return [Path(volume.partition(":")[0]) for volume in volumes if ":ro" in volume]


@pytest.mark.usefixtures("private_clone")
def test_compose_opens_only_runs_and_copies():
    RUNS.mkdir()
    for name in ("old.om", "notes"):
        (RUNS / name).touch()
    mounts = run_setup()
    for path in (RUNS / "notes", *Path("grafana").glob("[dp]*/*.*")):
        assert not is_public(path), path
    (RUNS / "notes").unlink()
    assert [is_public(mount) for mount in mounts] == [True] * 5
    assert stat.S_IMODE(find_store().stat().st_mode) == 0o700


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
@pytest.mark.usefixtures("private_clone")
@pytest.mark.parametrize(("before", "mode", "after"), [(0, 0o755, 1234), (0, 0o700, 0), (99, 0o755, 99)])
def test_only_a_store_that_docker_created_goes_to_the_owner_of_the_clone(before, mode, after):
    os.chown("grafana", 1234, -1)
    (find_store() / RUNS).mkdir(parents=True)
    subprocess.run(["chown", "-R", str(before), find_store()], check=True)
    find_store().chmod(mode)
    run_setup()
    assert {path.stat().st_uid for path in (find_store(), *find_store().rglob("*"))} == {after}
