"""An experiment runs the code and the inputs of its start, and finds its errors early."""

import hashlib
import json
import shlex
from pathlib import Path

import pytest
from laboratory.input_kinds import write_inputs
from support.command_line import run_command

from swarmlab import api
from swarmlab.laboratory import compare, load_runs
from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.experiment.execution.fixed_inputs import InputSources, read_inputs, require_inputs
from swarmlab.laboratory.experiment.execution.output_paths import check_outputs
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.plugin_host.discovery.frozen_code import read_code

CLUSTER, SERVICES = "3x4cpu/8GiB", "services:count=3,replicas=1,cpu=1"
PLUGIN = """
import importlib, sys
from swarmlab.plugin import hookimpl
{}
@hookimpl
def swarmlab_score(node):
    {}
    return SIGN * node.free_cpus
"""
HELPERS = ("near.py", "lib/far.py", "lib/package/inner.py")


@pytest.fixture(autouse=True)
def inputs(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_inputs()
    Path("lib/package").mkdir(parents=True)
    Path("lib/package/__init__.py").write_text("from .inner import SIGN")
    for file in HELPERS:
        Path(file).write_text("SIGN = -1")


@pytest.fixture
def after_each_run(monkeypatch):
    check = Trial._check
    return lambda action: monkeypatch.setattr(Trial, "_check", lambda *given: (action(), check(*given)))


def ab(flags):
    cluster = "" if "--cluster" in flags else f"--cluster {CLUSTER}"
    return run_command(shlex.split(f"ab --seeds 2 --jobs 1 --skip-estimates --report-only {cluster} {flags}"))


def flip_signs():
    for file in map(Path, ("mine.py", *HELPERS)):
        file.write_text(file.read_text().replace("SIGN = -1", "SIGN = 1"))


@pytest.mark.parametrize(
    "lines",
    [
        ("SIGN = -1", ""),
        pytest.param(("", "from near import SIGN"), marks=pytest.mark.long),
        pytest.param(("sys.path.append('lib'); from far import SIGN", ""), marks=pytest.mark.long),
        ("sys.path.append('lib')", "from package import SIGN"),
        pytest.param(("sys.path.append('lib')", "SIGN = importlib.import_module('far').SIGN"), marks=pytest.mark.long),
        pytest.param(
            ("sys.path.append('lib'); SIGN = importlib.import_module('f' + 'ar').SIGN", ""), marks=pytest.mark.long
        ),
        ("sys.path.append('.')", "SIGN = importlib.import_module('ne' + 'ar').SIGN"),
    ],
)
def test_an_edit_does_not_enter_the_experiment(lines, after_each_run):
    Path("mine.py").write_text(code := PLUGIN.format(*lines))
    after_each_run(flip_signs)
    done = ab(f"--workload {SERVICES} --candidate-plugin ./mine.py --output out")
    assert [run.result.metrics["nodes_used"] for run in load_runs("out")] == [3, 3, 1, 1], done.err
    manifest = json.loads(Path("out/spread_2_/seed-2/manifest.json").read_text())
    assert manifest["inputs"]["mine.py"] == hashlib.sha256(code.encode()).hexdigest()


def test_compare_keeps_deleted_code_until_its_end(after_each_run):
    Path("mine.py").write_text(PLUGIN.format("from near import SIGN", ""))
    after_each_run(lambda: [Path(file).unlink(missing_ok=True) for file in ("mine.py", "near.py")])
    runs = compare(SERVICES, CLUSTER, candidate_plugins="./mine.py", seeds=1, skip_estimates=True).runs
    assert [run["nodes_used"] for run in runs] == [3, 1]
    with pytest.raises(api.PluginError, match="no such file"):
        compare(SERVICES, CLUSTER, candidate_plugins="./mine.py")


def test_libraries_are_not_part_of_the_code(monkeypatch):
    monkeypatch.syspath_prepend("lib")
    Path("mine.py").write_text("import json, numpy, swarmlab, absent, package")
    found = read_code(["spread", "./mine.py"], [pytest.__file__, json.__file__, "near.py", "tasks.csv"])
    assert sorted(Path(path).name for path in found) == ["__init__.py", "inner.py", "mine.py", "near.py"]


@pytest.mark.parametrize(
    ("flags", "file", "line"),
    [
        ("--workload tasks.csv", "tasks.csv", "50,db,1,2,1GiB"),
        ("--workload day", "day/usage.csv", "at,service,cpus,memory\n0,web,2,1GiB\n60,web,1,1GiB"),
        ("--workload 'day-{seed}.csv'", "day-2.csv", "5,1"),
        ("--workload rejoin.yml --cluster ''", "rejoin.yml", "[half written"),
        ("--workload tasks.csv --cluster nodes.csv", "nodes.csv", "b,8,8GiB"),
        ("--workload 'shop.yml?override=more.yaml'", "more.yaml", "  mail: {image: app}"),
        ("--workload 'shop*.yml'", "shop2.yml", "services:\n  mail:\n    image: app"),
    ],
)
def test_a_changed_input_stops_the_experiment(flags, file, line, after_each_run):
    Path("nodes.csv").write_text("name,cpus,memory\na,8,8GiB\n")
    Path("more.yaml").write_text("services:\n  db: {image: app}\n")
    Path("day").mkdir()
    Path("day/tasks.csv").write_text(Path("tasks.csv").read_text())
    for seed in 1, 2:
        Path(f"day-{seed}.csv").write_text(f"arrival,cpus\n0,{seed}\n")
    before = Path(file).read_text() if Path(file).exists() else ""
    after_each_run(lambda: Path(file).write_text(f"{before}{line}\n"))
    done = ab(f"--candidate binpack {flags}")
    assert (done.code, done.out, f"{file} has changed during the experiment" in done.err) == (7, "", True), done.err


@pytest.mark.parametrize(
    "file",
    ["tasks.csv", pytest.param("shop.yml", marks=pytest.mark.long), pytest.param("app.json", marks=pytest.mark.long)],
)
def test_results_may_lie_in_the_directory_of_the_workload(file, after_each_run):
    Path("site").mkdir()
    after_each_run(Path(file).rename(f"site/{file}").touch)
    for _ in range(2):
        done = ab("--candidate binpack --workload site --json site/r.json --output site/out")
        assert done.code == 0, done.err


def test_a_missing_direction_is_an_error_at_the_first_run(after_each_run):
    runs = []
    after_each_run(lambda: runs.append(0))
    done = ab(f"--workload {SERVICES} --candidate binpack --plugin calls --metric nodes_used")
    assert (len(runs), "nodes_used:lower or nodes_used:higher" in done.err) == (1, True)


@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("ab --candidate binpack --csv tasks.csv", "is an input"),
        ("ab --candidate binpack --html link", "is an input"),
        ("ab --candidate-plugin ./roomy.py --markdown roomy.py", "is an input"),
        ("ab --candidate binpack --csv same --json ./same", "--json writes that file too"),
        ("ab --candidate binpack --openmetrics dangling", "wanted: a file that can be written"),
        ("sim run --log tasks.csv", "is an input"),
        ("sim run --plugin ./roomy.py --export openmetrics roomy.py", "is an input"),
        ("sim run --output .", "series.csv is an input"),
        ("sim run --output lib", "Is a directory"),
    ],
)
def test_outputs_are_checked_before_the_first_run(command, error):
    for link, target in {"link": "tasks.csv", "series.csv": "tasks.csv", "dangling": "absent/file"}.items():
        Path(link).symlink_to(target)
    Path("lib/heat.csv").mkdir()
    before = Path("tasks.csv").read_text()
    done = run_command([*command.split(), "--workload", "tasks.csv", "--cluster", CLUSTER])
    assert (done.code, done.out, error in done.err, Path("tasks.csv").read_text()) == (9, "", True, before), done.err


def test_several_reports_may_go_to_one_stream():
    with Path("redirected").open("w") as file:
        for stream in Path("/dev/null"), Path(f"/dev/fd/{file.fileno()}"):
            check_outputs([("--csv", stream), ("--json", stream)], list)


def test_a_report_beside_manifests_is_no_input():
    Path("app.json").rename("lib/app.json")
    sources = InputSources("lib", "", ())
    with require_inputs(read_inputs(sources)):
        Path("lib/r.json").write_text(json.dumps({"plan": {"seeds": 1}}, indent=2))
        open_trace("lib")
    files = read_inputs(sources).files
    assert len(files) == 2
    check_outputs([("--json", Path("lib/r.json"))], lambda: files)


def test_a_file_with_the_name_of_a_generator_is_hashed_and_a_directory_is_not():
    Path("tasks.csv").rename("services")
    files = read_inputs(InputSources("poisson:tasks=1 + services", "", ("lib",))).files
    assert {Path(path).name: bool(digest) for path, digest in files.items()} == {"lib": False, "services": True}


def test_a_directory_is_refused_as_an_output_file(tmp_path):
    with pytest.raises(api.StateError, match="Is a directory, wanted: a file"):
        check_outputs([("--json", tmp_path)], list)
