"""All directories of a user share one store of runs, which each Compose file can read."""

import os
import shlex
import shutil
import stat
import subprocess
from pathlib import Path

import pytest
import yaml
from board_files import GRAFANA
from board_reader import COMPOSE_FILE, compose_prometheus, needs_prometheus
from command_line import run_command

from swarmlab import api
from swarmlab.cli.laboratory.grafana_folder import RUNS, find_store, prepare_folder, store_run
from swarmlab.laboratory.reports.run_series import START, RunSeries


@pytest.fixture(autouse=True)
def private_user(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    before = os.umask(0o077)
    yield
    os.umask(before)


def store_in(folder: Path, name: str) -> None:
    folder.mkdir(exist_ok=True)
    os.chdir(folder)
    prepare_folder()
    store_run(RunSeries(name, {}))


def names_in(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir())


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
    name = yaml.safe_load(printed.read_text())["name"]
    assert yaml.safe_load(Path(COMPOSE_FILE).read_text()) == {"name": name, "include": [str(printed)]}


def test_the_examples_alone_create_no_store():
    assert run_command(["demo", "examples"]).code == 0
    assert not find_store().exists()


def test_only_the_scrape_configuration_keeps_its_edits(tmp_path):
    store_in(tmp_path / "project", "run")
    assert names_in(Path()) == [COMPOSE_FILE]
    folder = find_store() / "grafana"
    assert is_public(folder)
    paths = folder / "prometheus/prometheus.yml", folder / "dashboards/compare.json"
    for path in paths:
        path.write_text("mine")
    prepare_folder()
    assert [path.read_text() == "mine" for path in paths] == [True, False]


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
    (tmp_path / RUNS / "old.om").write_text("is not copied again")
    prepare_folder()
    assert (find_store() / RUNS / "old.om").read_bytes() == b"\xff\n"


def test_a_read_only_directory_gets_no_file(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "access", lambda *_: False)
    store_in(tmp_path / "project", "run")
    assert (names_in(Path()), names_in(find_store() / RUNS)) == ([], ["run.om"])


def test_a_store_that_cannot_be_written_is_named():
    find_store().touch()
    with pytest.raises(api.StateError, match="swarmlab-monitoring: File exists"):
        prepare_folder()


@pytest.mark.skipif(os.uname().sysname != "Linux", reason="the script runs in a Linux container")
def test_compose_can_start_first_in_a_private_clone():
    for name in ("dashboards", "prometheus", "provisioning"):
        shutil.copytree(GRAFANA / name, Path("grafana", name))
    subprocess.run(["chmod", "-R", "go=", "grafana"], check=True)
    owner = os.geteuid() or 1234
    os.chown("grafana", owner, -1)
    Path("copies").mkdir()
    subprocess.run(["sh", "grafana/prometheus/setup.sh", "grafana", "store", "copies"], check=True)
    assert {path.stat().st_uid for path in (RUNS, Path("store"), *Path("store").rglob("*"))} == {owner}
    for mount in ("copies/prometheus", "copies/provisioning", "grafana/dashboards", RUNS, "store" / RUNS):
        assert is_public(Path(mount)), mount
    assert not is_public(Path("grafana/prometheus/prometheus.yml"))
