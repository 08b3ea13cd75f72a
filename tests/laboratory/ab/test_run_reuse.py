"""Finished runs are stored, and reused only if nothing has changed that decides their results."""

import errno
import json
import os
import random
import re
import shlex
import shutil
import subprocess
import sys
import time
from functools import cache
from pathlib import Path

import pytest
from laboratory.input_kinds import INPUTS, write_inputs
from support.command_line import SWARMLAB, run_command
from support.waiting import PATIENCE_SECONDS, wait_until

import swarmlab
from swarmlab import api
from swarmlab.laboratory import compare, load_runs
from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.experiment.execution import fixed_inputs, run_keys, run_reuse
from swarmlab.laboratory.experiment.execution.backends import RunJob, SerialBackend
from swarmlab.laboratory.experiment.execution.experiment_snapshot import ExperimentSnapshot
from swarmlab.laboratory.experiment.execution.fixed_inputs import InputSources, read_inputs
from swarmlab.laboratory.experiment.execution.run_reuse import ReuseSettings, ReusingBackend
from swarmlab.laboratory.experiment.execution.run_store import RunStore
from swarmlab.laboratory.experiment.meters.measures import ADVISORY
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.object_digests import hash_object, list_edited_modules
from swarmlab.plugin import hookimpl

AB, CLUSTER = "ab --report-only --skip-estimates", "3x4cpu/8GiB"
TABLE = f"--workload tasks.csv --cluster {CLUSTER}"
BUILT_IN, OWN = f"{TABLE} --candidate binpack", f"{TABLE} --candidate-plugin ./roomy.py"


@pytest.fixture(autouse=True)
def inputs(tmp_path, monkeypatch, run_cache):
    monkeypatch.chdir(tmp_path)
    write_inputs()


def ab(flags):
    done = run_command(shlex.split(f"{AB} --seeds 1 --jobs 1 {flags}"))
    assert done.code == 0, done.err
    return done


def count_reused(flags):
    return sum(map(int, re.findall(r"Reused (\d+) of", ab(flags).err)))


def append(file, text):
    Path(file).write_text(Path(file).read_text() + text)


@pytest.mark.long
@pytest.mark.parametrize("kind", INPUTS)
def test_a_reused_run_gives_the_same_files(kind):
    def run():
        flags = "--workload '{}' --cluster '{}' --candidate rebalance".format(*INPUTS[kind])
        done = ab(f"{flags} --output out --json out/r.json --openmetrics out/r.txt --export-start 2026-01-01")
        files = [file for file in Path("out").rglob("*") if file.is_file() and file.suffix != ".run"]
        return done.err, done.out, {file: file.read_text() for file in files}

    first, second = run(), run()
    assert ("Reused" in first[0], "Reused 2 of 2 runs" in second[0], first[1:]) == (False, True, second[1:])


def test_the_manifest_of_a_run_does_not_depend_on_its_process():
    for jobs in 1, 2:
        run_command(f"{AB} {BUILT_IN} --seeds 1 --no-cache --jobs {jobs} --output out{jobs}".split())
    assert Path("out1/spread/seed-1/manifest.json").read_text() == Path("out2/spread/seed-1/manifest.json").read_text()


def test_each_part_of_the_key_gives_a_new_run(monkeypatch):
    versions = {"numpy": "2.0"}
    Path("source.py").write_text("")
    Path("nodes.csv").write_text("name,cpus,memory\na,8,8GiB\n")
    append("shop.yml", "  more: {image: app, deploy: {replicas: '${COUNT:-1}'}}\n")
    monkeypatch.setattr(run_keys, "list_versions", versions.items)
    monkeypatch.setattr(run_keys, "_list_source_files", lambda: ["source.py"])
    monkeypatch.setattr(run_keys, "_hash_installation", run_keys._hash_installation.__wrapped__)
    monkeypatch.setattr("swarmlab._IMPORTED_NS", float("inf"))
    flags = ["--workload shop.yml --cluster nodes.csv --candidate binpack"]
    changes = {
        "nothing is stored": lambda: None,
        "seed": lambda: flags.append("--first-seed 5"),
        "horizon": lambda: flags.append("--horizon 1m"),
        "platform": lambda: flags.append("--platform docker"),
        "plugin": lambda: flags.append("--plugin zone"),
        "workload": lambda: append("shop.yml", "# A comment\n"),
        "variable": lambda: monkeypatch.setenv("COUNT", "2"),
        "cluster": lambda: append("nodes.csv", "b,8,8GiB\n"),
        "source": lambda: append("source.py", "pass"),
        "library": lambda: versions.update(numpy="2.1"),
    }
    for name, change in changes.items():
        change()
        assert [count_reused(" ".join(flags)) for _ in range(2)] == [0, 2], name
    assert count_reused(" ".join([*flags, "--gate 'moves <= 1' --csv r.csv"])) == 2


def test_the_key_has_the_parameters_their_files_and_the_executor():
    def to_key(executor="local", workload="tasks.csv", **parameters):
        run = Run(workload=workload, strategy="spread", parameters={"slurm.qos": "shop.yml", **parameters})
        return run_keys.to_key(RunJob(arm="", run=run, inputs=read_inputs(InputSources.of(run))), executor)

    keys = {to_key(), to_key(), to_key("ray"), to_key(weight="2")}
    append("shop.yml", "\n")
    assert len(keys | {to_key()}) == 4
    assert to_key(workload="swarm") == to_key(workload="absent.csv") == ""
    assert {"spread.py", "power.py", "simulate.py"} <= {Path(file).name for file in run_keys._list_source_files()}


def test_nothing_is_stored_or_reused_after_swarmlab_has_changed(monkeypatch, run_cache):
    monkeypatch.setattr("swarmlab._IMPORTED_NS", 0)
    assert ab(BUILT_IN).err.count("swarmlab has changed") == 1
    assert "swarmlab has changed" in ab(f"{BUILT_IN} --no-cache --output out").err
    assert not run_cache.exists()


@pytest.fixture
def source(monkeypatch):
    """The only source file of swarmlab. A call of `start_process` stands for its import."""
    Path("source.py").write_text("")
    monkeypatch.setattr(run_keys, "_list_source_files", lambda: ["source.py"])
    monkeypatch.setattr(run_keys, "_hash_installation", lambda: Path("source.py").read_bytes())
    monkeypatch.setattr(run_reuse, "MIN_CHECK_SECONDS", float("inf"))
    monkeypatch.setattr("swarmlab._IMPORTED_NS", 0)
    return Path("source.py")


def start_process(seeds, said=None):
    """Return a backend that has imported the present source, and has taken the results of some seeds."""
    swarmlab._IMPORTED_NS = Path("source.py").stat().st_ctime_ns + 1
    settings = ReuseSettings(pytest.fail if said is None else said.append, directory=Path("out"), resumes=True)
    backend = ReusingBackend(lambda: SerialBackend(lambda _: "result"), str, settings)
    take_results(backend, seeds)
    return backend


def take_results(backend, seeds):
    for seed in seeds:
        run = Run(workload="poisson", strategy="spread", seed=seed)
        backend.take_result(RunJob(arm="", run=run, inputs=read_inputs(InputSources.of(run))))


def rewrite(file):
    """Write a file without a difference, as after an edit that was undone."""
    before = file.stat().st_ctime_ns

    def has_new_time():
        file.write_bytes(file.read_bytes())
        return file.stat().st_ctime_ns > before

    wait_until(has_new_time, lambda: "the time of the file is the same")


@pytest.mark.parametrize("is_killed", [False, True])
def test_no_run_since_an_edit_of_swarmlab_is_reused(is_killed, source, run_cache):
    first = start_process([1], said := [])
    rewrite(source)
    take_results(first, [2])
    if not is_killed:
        first.close()
        assert "swarmlab has changed" in said[0]
        assert [*run_cache.iterdir(), *Path("out/.runs").iterdir()] == []
    assert start_process([2]).reused == 0


def test_the_runs_of_a_killed_process_are_reused_and_then_confirmed(source):
    start_process([1, 2])
    start_process([1, 2], said := []).close()
    rewrite(source)
    assert (said, start_process([1, 2]).reused) == (["Reused 2 of 2 runs."], 2)


def test_another_machine_reuses_only_confirmed_runs(source, monkeypatch):
    first = start_process([1])
    monkeypatch.setattr(run_reuse, "MIN_CHECK_SECONDS", 0)
    take_results(first, [2])
    monkeypatch.setattr(run_reuse, "MIN_CHECK_SECONDS", float("inf"))
    take_results(first, [3])
    monkeypatch.setattr("platform.node", lambda: "another")
    assert start_process([1, 2, 3]).reused == 2


def test_a_run_is_confirmed_while_the_next_one_runs(source, monkeypatch):
    first, shares = start_process([1]), []
    first.on_progress = shares.append
    monkeypatch.setattr(run_reuse, "MIN_CHECK_SECONDS", 0)
    first._backend.on_progress(0.25)
    with monkeypatch.context() as patch:
        patch.setattr(run_reuse, "is_installation_unchanged", lambda: pytest.fail("no run needs a check"))
        first._backend.on_progress(0.5)
    monkeypatch.setattr("platform.node", lambda: "another")
    assert (start_process([1]).reused, shares) == (1, [0.25, 0.5])


def test_the_source_files_are_checked_at_the_start_and_the_end(source, monkeypatch):
    checked = []
    monkeypatch.setattr(run_keys, "has_changed_since_import", checked.append)
    start_process(range(10), []).close()
    assert checked == ["source.py"] * 2


def test_which_store_serves_which_run(monkeypatch):
    def count(*plugins, **settings):
        run = Run(workload="poisson", strategy="spread", plugins=plugins)
        job = RunJob(arm="", run=run, inputs=read_inputs(InputSources.of(run)))
        backend = ReusingBackend(lambda: SerialBackend(lambda _: "result"), str, ReuseSettings(said.append, **settings))
        assert backend.take_result(job) == "result"
        backend.close()
        return backend.reused

    said, resumed = [], {"directory": Path("out"), "resumes": True, "uses_cache": False}
    assert [count(**resumed), count(**resumed), count(), count(), count(uses_cache=False)] == [0, 1, 0, 1, 0]
    assert said == ["Reused 0 of 1 run.", "Reused 1 of 1 run.", "Reused 1 of 1 run."]
    assert [count(plugin) for plugin in ("./roomy.py", "decisions") * 2] == [0] * 4
    monkeypatch.setattr("swarmlab._IMPORTED_NS", 0)
    assert [count(), count(**resumed)] == [0, 0]


def test_the_cache_serves_no_job_that_may_not_use_it():
    def count_reused_runs(*, is_cacheable):
        inner, settings = SerialBackend(lambda _: "result"), ReuseSettings(lambda _: None)
        backend = ReusingBackend(lambda: inner, str, settings, is_cacheable=lambda _: is_cacheable)
        take_results(backend, [1])
        backend.close()
        return backend.reused

    assert [count_reused_runs(is_cacheable=each) for each in (True, True, False)] == [0, 1, 0]


def test_starting_over_never_deletes_earlier_runs():
    def refuse():
        raise api.Unsupported("no backend")

    settings = ReuseSettings(print, directory=Path("out"))
    for key in "abc":
        RunStore(Path("out/.runs"), pytest.fail).save(key, "result")
        with pytest.raises(api.Unsupported):
            ReusingBackend(refuse, str, settings)
        assert Path(f"out/.runs/{key}.run").exists()
        ReusingBackend(lambda: SerialBackend(str), str, settings).close()
    found = {file.stem: file.parent.name for file in Path("out").rglob("*.run")}
    assert found == {"a": ".runs.old", "b": ".runs.old.2", "c": ".runs.old.3"}


@pytest.mark.parametrize(("strategy", "is_own"), [("rebalance", False), ("./mover.py:Mover", True)])
def test_a_scenario_that_loads_a_strategy_file_is_never_cached(strategy, is_own):
    Path("mover.py").write_text("")
    Path("plan.yml").write_text(Path("rejoin.yml").read_text().replace("start: w3", f"rebalance-plan: '{strategy}'"))
    run = Run(workload="plan.yml", strategy="spread")
    job = ExperimentSnapshot({"": {}}).attach(RunJob(arm="", run=run))
    assert run_keys.CacheRule().is_self_contained(job) != is_own
    assert (str(Path("mover.py").absolute()) in job.sources) == is_own


def test_own_code_is_reused_only_on_request(run_cache):
    Path("helper.py").write_text("")
    append("roomy.py", "import helper\n")
    assert "Reused 0 of 2" in ab(f"{OWN} --output out --resume").err
    assert [count_reused(f"{OWN} --output out {flags}") for flags in ("", "--resume --no-cache")] == [1, 2]
    assert len(list(run_cache.iterdir())) == 1
    for file in "roomy.py", "helper.py":
        append(file, "WEIGHT = 2\n")
        assert count_reused(f"{OWN} --output out --resume") == 1
    earlier = {file.name for file in Path("out/.runs").iterdir()}
    message = ab(f"{BUILT_IN} --output out").err
    assert "moved from .runs to out/.runs.old.2" in message
    assert {file.name for file in Path("out/.runs.old.2").iterdir()} == earlier
    assert count_reused(f"{OWN} --output out --resume") == 1
    shutil.rmtree("out/.runs")
    subprocess.run(message.partition("after: ")[2].splitlines()[0].split(), check=True)
    assert count_reused(f"{OWN} --output out --resume") == 2


@pytest.mark.parametrize(
    "flags", ["--no-cache", "--plugin decisions --set decisions.path=/dev/null", "--candidate-plugin ./measure.py"]
)
def test_some_runs_stay_out_of_the_cache(flags, run_cache):
    Path("measure.py").write_text(Path("roomy.py").read_text().split("def")[0] + "def swarmlab_measure(): return {}")
    ab(f"{BUILT_IN} {flags}")
    assert not run_cache.exists()


def test_tables_with_decision_times_name_the_reuse():
    assert "reused" not in ab(f"{BUILT_IN} -o wide").out
    assert "times include 2 reused runs" in ab(f"{BUILT_IN} -o wide --paper paper").out
    assert "times include 2 reused runs" in Path("paper/table.tex").read_text()
    assert Path("paper/table.csv").read_text().endswith(",2,,binpack\n")


def test_a_broken_cache_only_costs_time(run_cache, monkeypatch):
    wanted = ab(BUILT_IN).out
    one, other = run_cache.iterdir()
    assert [path.stat().st_mode & 0o777 for path in (run_cache, one)] == [0o700, 0o600]
    one.write_bytes(other.read_bytes())
    other.write_bytes(other.read_bytes()[:100])

    def fail(*_):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with monkeypatch.context() as patch:
        patch.setattr(Path, "replace", fail)
        assert ab(BUILT_IN)[1:] == (wanted, f"Warning: runs cannot be stored in {run_cache}: No space left on device\n")
    assert set(run_cache.iterdir()) == {one, other}
    assert [count_reused(BUILT_IN) for _ in range(2)] == [0, 2]
    monkeypatch.setenv("XDG_CACHE_HOME", "tasks.csv")
    assert ab(BUILT_IN).out == wanted


def test_the_least_recently_used_runs_are_removed(tmp_path):
    store, value = RunStore(tmp_path, pytest.fail, 2500), random.Random(0).randbytes(1000)
    os.utime("tasks.csv", (0, 0))
    for age, key in enumerate("ab", 1):
        store.save(key, value)
        os.utime(f"{key}.run", (age, age))
    store.load("a", bytes)
    store.save("c", value)
    assert [store.load(key, bytes) for key in "abc"] == [value, None, value]
    assert Path("tasks.csv").exists()


def test_invalid_settings_are_refused(monkeypatch):
    assert "--resume needs --output" in run_command(f"ab {BUILT_IN} --resume".split()).err
    with pytest.raises(api.InvalidSpec, match="without output"):
        compare(candidate="binpack", resume=True)
    monkeypatch.setenv("SWARMLAB_CACHE_SIZE", "big")
    assert "SWARMLAB_CACHE_SIZE: 'big', wanted" in run_command(f"ab {BUILT_IN}".split()).err


class Weighted:
    def __init__(self, weight):
        self.weight = weight

    @hookimpl
    def swarmlab_score(self, node):
        return self.weight * node.free_cpus


def test_an_interrupted_compare_has_a_result_and_resumes(monkeypatch):
    def run(weight, **more):
        plugin = Weighted(weight)
        return compare(
            "tasks.csv", CLUSTER, candidate_plugins=plugin, seeds=2, skip_estimates=True, cache=False, **more
        )

    def interrupt(_trial, _arm, result):
        if result.run.seed == 2:
            raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(Trial, "_check", interrupt)
        with pytest.raises(KeyboardInterrupt) as stopped:
            run(-1, output="out")
    assert "1 seed of 2, interrupted" in stopped.value.result.summary
    assert [one.seed for one in load_runs("out")] == [1, 1]
    resumed, whole = run(-1, output="out", resume=True), run(-1)
    for row in (*resumed.runs, *whole.runs):
        del row["decision_ms_p50"], row["decision_ms_p99"]
    assert (resumed.reused, resumed.runs, repr(resumed)) == (3, whole.runs, repr(whole))
    assert run(1, output="out", resume=True).reused == 2


@pytest.mark.parametrize(
    "cell",
    [
        "def it(node): return {}",
        "W = dict(a=[{}])\ndef it(node): return [W for _ in node]",
        "def it(node, weight={}): return it",
        "it = (lambda weight: lambda: weight)({})",
        "import functools\n@functools.cache\ndef f(): return {}\nit = functools.partial(f)",
        "class Base:\n @property\n def f(self): return {}\nclass it(Base): pass",
        "class it:\n @classmethod\n def f(cls): return {}",
        "class it:\n @staticmethod\n def f(): return {}",
        "import collections, sys\nit = collections.OrderedDict(a=set([{}]), log=sys.stdout)",
        "import numpy\nit = numpy.array([0] * 999 + [{}] + [0] * 999)",
        "import numpy\nit = numpy.array([[{}], None], object)",
        "import types\nit = types.MappingProxyType(dict(a={}))",
        "it = dict(a={}).values()",
        "import threading\nit = threading.Lock(), {}",
        "class W:\n __wrapped__ = __call__ = len\nit = W()\nit.k = {}",
        "import dataclasses, swarmlab.plugin as p\n@dataclasses.dataclass\nclass it(p.Strategy): k: int = {}",
        "import types\nit = types.ModuleType('own')\nit.weight = {}",
    ],
)
def test_the_hash_of_an_object_follows_its_code_and_values(cell):
    def define(number):
        exec(cell.format(number), names := {"__name__": "notebook"})
        return names["it"]

    first, again, edited = map(hash_object, [define(1), define(1), define(2)])
    assert first == again != edited


@pytest.mark.parametrize(
    "line", ["from .signs import SIGN", "from . import signs", "import own_rules.signs", "def f(): from . import signs"]
)
def test_the_hash_of_a_function_follows_its_imports(line, monkeypatch, tmp_path):
    Path("own_rules").mkdir()
    monkeypatch.syspath_prepend(tmp_path)
    exec(f"def it():\n import json\n {line}", names := {"__name__": "own_rules.score", "__package__": "own_rules"})
    hashes = []
    for sign in 1, 1, -1:
        Path("own_rules/signs.py").write_text(f"SIGN = {sign}")
        hashes.append(hash_object(names["it"]))
    assert hashes[0] == hashes[1] != hashes[2]


@pytest.mark.parametrize("line", ["importlib.import_module(name)", "__import__(name)", "from . import signs"])
def test_a_function_with_an_unknown_import_never_has_the_same_hash(line, caplog):
    exec(f"def it(name): {line}", names := {"__name__": "notebook"})
    assert hash_object(names["it"]) != hash_object(names["it"])
    assert "cannot be resumed" in caplog.text


def test_only_a_module_that_was_written_after_the_start_counts_as_edited(monkeypatch):
    sources = {pytest.__file__: b""}
    assert list_edited_modules(sources) == []
    monkeypatch.setattr("swarmlab._IMPORTED_NS", 0)
    assert list_edited_modules(sources) == [pytest]


def test_an_object_without_a_readable_state_never_has_the_same_hash(caplog):
    numbers = (number for number in range(3))
    assert hash_object(numbers) != hash_object(numbers)
    assert "a generator cannot be resumed" in caplog.text


@pytest.mark.parametrize("is_file", [False, True])
def test_compare_resumes_no_run_of_an_earlier_version_of_a_helper(is_file, monkeypatch, tmp_path):
    code = Path("roomy.py").read_text().replace("return", "from signs import SIGN; return SIGN *")
    Path("mine.py").write_text(code)
    exec(code, names := {"__name__": "notebook"})
    monkeypatch.syspath_prepend(tmp_path)

    def resume():
        plugin = "./mine.py" if is_file else names["swarmlab_score"]
        settings = {"seeds": 1, "skip_estimates": True, "output": "out", "resume": True}
        return compare("tasks.csv", CLUSTER, candidate_plugins=plugin, **settings).reused

    counts = []
    for sign, restarts in (1, False), (-1, True), (-1, True), (-1, True):
        Path("signs.py").write_text(f"SIGN = {sign}")
        counts.append(resume())
        if restarts:
            sys.modules.pop("signs", None)
    assert counts == [0, 1, 1, 2]


def test_the_key_covers_each_built_in_that_opens_a_file():
    root, opens = Path(__file__).parents[3], re.compile(r"\b(url)?open\(|\.read_(text|bytes)\(")
    files = [*root.glob("plugins/**/*.py"), *root.glob("strategies/**/*.py")]
    users = {
        file.parent.name if file.stem == "exports" else file.stem for file in files if opens.search(file.read_text())
    }
    assert users == run_keys._WITH_EFFECTS | {option.partition(".")[0] for option in fixed_inputs._FILE_OPTIONS}


LONG = f"{AB} --workload poisson:rate=1/s,tasks=20 --cluster {CLUSTER} --seeds 8 --all-seeds --jobs 2 -o json"
LONG += " --decision-timeout 10m"  # It counts real time, so a busy machine could fail a run.


def start(flags):
    return subprocess.Popen([*SWARMLAB, *f"{LONG} {flags}".split()], stdout=subprocess.PIPE, stderr=subprocess.PIPE)


def read_report(text):
    """Return a JSON report without its command and its wall-clock times."""
    return json.loads(text, object_hook=lambda one: None if one.get("metric") in ADVISORY else one) | {"command": ""}


@cache
def run_whole(flags):
    return read_report(run_command(f"{LONG} {flags} --no-cache".split()).out)


@pytest.mark.slow
@pytest.mark.search(5)
def test_a_killed_experiment_resumes(seed):
    rng, arms = random.Random(seed), "--candidate-plugin ./roomy.py"
    count, flags = rng.randrange(1, 11), f"{arms} --no-cache --output out"
    with start(flags) as process:
        wait_until(lambda: len(list(Path("out").glob("*/seed-*"))) >= count, lambda: "no runs", 0.002)
        time.sleep(rng.random() / 100)
        process.kill()
        process.communicate(timeout=PATIENCE_SECONDS)  # Its workers must end too, and close the pipes.
    assert len(list(load_runs("out"))) >= count - 1
    done = run_command(f"{LONG} {flags} --resume".split())
    assert int(re.findall(r"Reused (\d+) of 16", done.err)[0]) >= count
    resumed, whole = read_report(done.out), run_whole(arms)
    assert not resumed.get("failures"), resumed["failures"]
    assert not whole.get("failures"), whole["failures"]
    assert len(list(load_runs("out"))) == 16
    assert resumed == whole


@pytest.mark.slow
def test_two_experiments_share_the_cache(run_cache):
    with start("--candidate binpack") as one, start("--candidate binpack") as other:
        for out, err in one.communicate(), other.communicate():
            assert (read_report(out), b"Warning" in err) == (run_whole("--candidate binpack"), False)
    assert len(list(run_cache.iterdir())) == 16
    assert "Reused 16 of 16" in run_command(f"{LONG} --candidate binpack".split()).err
