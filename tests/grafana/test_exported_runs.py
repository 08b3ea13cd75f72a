"""An exported run ends in the recent past, so that a user's Prometheus keeps both the run and its own samples."""

import json
import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from types import SimpleNamespace

import pytest
from board_reader import OpenBoard, Prometheus, needs_prometheus
from support.command_line import run_command
from support.free_ports import free_port
from support.waiting import PATIENCE_SECONDS

from swarmlab.cli.laboratory import export_flags

DAY = 86_400
INPUTS = "-q --skip-estimates --workload tasks.csv --cluster 2x4cpu/8GiB"
AB = f"ab {INPUTS} --candidate binpack --seeds 1 --jobs 1 --report-only --openmetrics run.om"
SIM = f"sim run {INPUTS} --export openmetrics run.om"
for_each_command = pytest.mark.parametrize("command", [AB, SIM], ids=["ab", "sim run"])


@pytest.fixture(autouse=True)
def _in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    Path("tasks.csv").write_text("arrival,lifetime,cpus\n0,600,1\n400,600,1\n")


def to_seconds(text):
    return int(datetime.fromisoformat(text).timestamp())


def set_clock(monkeypatch, text):
    monkeypatch.setattr(export_flags, "time", SimpleNamespace(**{**vars(time), "time": lambda: to_seconds(text)}))


def export(command):
    """Return the printed time range, which covers all samples, and the output."""
    done = run_command(command.split())
    assert done.code == 0, done.err
    [(start, end)] = re.findall(r"^Exported time range: (\S+) to (\S+)$", done.err, re.M)
    times = {float(line.rpartition(" ")[2]) for line in Path("run.om").read_text().splitlines() if line[0] != "#"}
    assert to_seconds(start) <= min(times) < max(times) <= to_seconds(end)
    return start, end, done.out


@for_each_command
@pytest.mark.parametrize(("now", "day"), [("02:59:59", "04"), ("03:00:00", "05"), ("23:59:59", "05")])
def test_a_run_ends_at_the_last_midnight_that_is_three_hours_ago(command, now, day, monkeypatch):
    set_clock(monkeypatch, f"2030-03-05T{now}Z")
    assert export(command)[1] == f"2030-03-{day}T00:00:00Z"


@for_each_command
def test_a_start_is_refused_if_the_run_would_end_too_late(command, monkeypatch):
    set_clock(monkeypatch, "2030-03-05T15:00:00Z")
    refused = run_command(f"{command} --export-start 2030-03-05T12:00".split())
    assert (refused.code, Path("run.om").exists()) == (2, False)
    [latest] = re.findall(r"start by\s+(\S+Z)", refused.err)
    assert export(f"{command} --export-start {latest}")[:2] == (latest, "2030-03-05T12:00:00Z")


@for_each_command
def test_a_start_in_the_last_three_hours_is_refused_before_the_run(command, monkeypatch):
    set_clock(monkeypatch, "2030-03-05T15:00:00Z")
    Path("tasks.csv").unlink()
    refused = run_command(f"{command} --export-start 2030-03-05T13:00:01+01:00".split())
    assert (refused.code, "wanted: a time at least three hours ago" in refused.err) == (2, True)


@for_each_command
def test_a_stored_run_keeps_its_date_beside_an_export(command):
    start, _, out = export(f"{command} --grafana")
    old_start = to_seconds("2026-01-01T00:00:00Z")
    [stored] = Path("grafana/runs").iterdir()
    assert f"&from={old_start}000&" in out
    assert f"}} {old_start}.0 " in stored.read_text()
    assert to_seconds(start) > time.time() - 2 * DAY


def import_file(name):
    words = "promtool tsdb create-blocks-from --quiet --max-block-duration=8760h openmetrics"
    subprocess.run([*words.split(), name, "data"], check=True)


@contextmanager
def default_prometheus() -> Iterator[Prometheus]:
    """Run a server with the default retention, which scrapes itself."""
    address = f"127.0.0.1:{free_port()}"
    job = {"job_name": "own", "scrape_interval": "1s", "static_configs": [{"targets": [address]}]}
    Path("prometheus.yml").write_text(json.dumps({"scrape_configs": [job]}))
    words = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data"]
    with Path("prometheus.log").open("wb") as log:
        process = subprocess.Popen([*words, f"--web.listen-address={address}"], stdout=log, stderr=log)
    try:
        yield Prometheus(f"http://{address}", 1)
    finally:
        process.terminate()
        process.wait(PATIENCE_SECONDS)


@pytest.mark.long
@pytest.mark.live
@needs_prometheus
def test_a_prometheus_with_the_default_retention_keeps_its_history_and_the_runs():
    start, end = map(to_seconds, export(f"{AB} --export-label run=short")[:2])
    import_file("run.om")
    samples = re.findall(r"^swarmlab_arm_node_tasks\{.*\} (\S+) (\S+)$", Path("run.om").read_text(), re.M)
    rows = "".join(f"{number * 21 * DAY + number},3600,1\n" for number in range(21))
    Path("tasks.csv").write_text(f"arrival,lifetime,cpus\n{rows}")
    log_start, log_end = map(to_seconds, export(f"{AB} --queue fcfs --export-label run=log")[:2])
    assert log_end - log_start > 14 * 30 * DAY
    import_file("run.om")
    Path("own.om").write_text(f"# TYPE orders gauge\norders 5 {int(time.time()) - 14 * DAY}\n# EOF\n")
    import_file("own.om")
    with default_prometheus() as server:
        server.wait_for('up{job="own"} == 1')
        assert server.ask("query", query="last_over_time(orders[15d])")["result"]
        assert server.ask("query", query='swarmlab_arm_position{run="log"}', time=log_end)["result"]
        found = server.ask("query", query='swarmlab_arm_node_tasks{run="short"}[1d]', time=end)["result"]
        assert sum(len(series["values"]) for series in found) == len(samples) > 0
        link = f"http://localhost/d/swarmlab-compare?var-run=short&from={start}000&to={end}000"
        assert OpenBoard.of_link(server, link).empty_panels() == set()
        now = int(time.time())
        assert list(OpenBoard(server, "compare", now - 3600, now).cells("Runs")) == ["short"]
