"""With `--baseline-ref`, the commit supplies the objective, the custom metrics and all of the baseline's code."""

import json
import os
import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path
from xml.etree import ElementTree

import pytest
from laboratory.ab.ci_jobs import ACTION, git
from laboratory.ab.pull_requests import HEAD, REFACTORINGS, REGRESSIONS, REPOSITORIES, RETIRE
from laboratory.experiment.test_github_action import read_inputs
from support.command_line import run_command

from swarmlab import api
from swarmlab.laboratory.ab.removed_code import refuse_removed_code
from swarmlab.laboratory.experiment import loaded_arms
from swarmlab.laboratory.experiment.execution.versions import check_out
from swarmlab.plugin_host.processes.checkout import Checkout
from swarmlab.testing.skeleton import skeleton

SMALL = ("--workload=services:count=2,replicas=2,cpu=1", "--cluster=4x4cpu/8GiB")
#: It counts the calls of a hook that decides, so no copy of it can.
COUNTER = (
    HEAD
    + """
CALLS = []
@hookimpl
def swarmlab_score(node):
    CALLS.append(1)
    return node.free_cpus
@hookimpl
def swarmlab_measure(cluster):
    return {"calls": (len(CALLS), "lower")}
"""
)


@pytest.fixture
def pull_request(tmp_path, monkeypatch):
    """Commit the files, and then replace a text in them."""
    for name in ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    (tmp_path / "repo/lib").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "repo")

    def open_request(files, old, new):
        assert any(old in text for text in files.values())
        if any(name.startswith("lib/") for name in files):
            monkeypatch.setenv("PYTHONPATH", str(tmp_path / "repo/lib"))
        for name, text in files.items():
            Path(name).write_text(text)
        for words in ("init -q", "add .", "commit -qm one"):
            subprocess.run(["git", "-c", "user.name=a", "-c", "user.email=a@b", *words.split()], check=True)
        for name, text in files.items():
            Path(name).write_text(text.replace(old, new))

    return open_request


@pytest.mark.long(anywhere=True)
@pytest.mark.parametrize("change", [*REGRESSIONS, *REFACTORINGS], ids=lambda change: change[0])
def test_the_template_fails_regressions_and_passes_refactorings(pull_request, tmp_path, change):
    files, workload = REPOSITORIES[change[0]]
    pull_request(files, *change[1:])
    done = run_action(read_inputs("github-plugin.yml") | {"AB_WORKLOAD": workload}, tmp_path)
    print(change, done.stdout, sep="\n")
    assert done.returncode in ((1, 3) if change in REGRESSIONS else (0,)), done.stderr
    assert change in REFACTORINGS or "verdict: better" not in done.stdout


def run_action(inputs, folder):
    """Run the step of the action against HEAD."""
    inputs = inputs | {"AB_BASELINE_REF": "HEAD", "AB_COMMENT": "false", "RUNNER_TEMP": str(folder)}
    inputs["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    words = [sys.executable, ACTION / "compare.py"]
    return subprocess.run(words, env=os.environ | inputs, capture_output=True, text=True)


FOUR = "description: Four.\nnodes: [{name: w, count: 4, cpus: 4}]\nservices: {web: {replicas: 4, cpus: 1}}\nuntil: 20s"
STACKING = HEAD + "from swarmlab.plugin import Option\n@hookimpl\ndef swarmlab_score(node): return -node.free_cpus\n"
STACKING += "@hookimpl\ndef swarmlab_add_options(): return [Option('size', 1)]"
STACKER = "from swarmlab.plugin import Strategy\nclass New(Strategy):\n    name = 'new'\n"
STACKER += "    def __init__(self, size: int = 1): pass\n    def score(self, node): return -node.free_cpus"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("code", "flags"),
    [(STACKING, "--plugin=./new.py --set=new.size=2"), (STACKER, "--baseline=./new.py --set=size=2")],
    ids=["plugin", "strategy"],
)
def test_new_code_is_compared_with_the_commit_that_lacks_it(pull_request, code, flags):
    """The other plugin leaves the commit three nodes, and the working copy all four."""
    other = HEAD + "@hookimpl\ndef swarmlab_filter(node): return node.name != 'w1'"
    pull_request({"four.yml": FOUR, "other.py": other}, "!= 'w1'", "!= 'w9'")
    Path("new.py").write_text(code)
    words = "ab -q --jobs=1 --seeds=2 -ojson --baseline-ref=HEAD --allow-new --workload=four.yml --plugin=./other.py"
    result = run_command([*words.split(), *flags.split(), "--accept-metrics", "--gate=unplaced<=+0"])
    assert result.code == 0, result.err
    [used] = [one for one in json.loads(result.out)["comparisons"][0]["effects"] if one["metric"] == "nodes_used"]
    assert (round(used["baseline"]), round(used["candidate"])) == (3, 1)


@pytest.mark.slow
def test_a_new_queue_is_compared_with_none(pull_request):
    files = skeleton("mine", "queue", package=False)
    pull_request({"mine.csv": files["mine.csv"]}, "job", "job")
    Path("mine.py").write_text(files["mine.py"])
    words = "ab -q --jobs=1 --seeds=2 -ojson --baseline-ref=HEAD --allow-new --workload=mine.csv --queue=./mine.py"
    result = run_command([*words.split(), "--cluster=4x1cpu/1GiB"])
    assert result.code == 0, result.err
    assert [arm.get("queue") for arm in json.loads(result.out)["plan"]["arms"]] == [None, "./mine.py"]


@pytest.mark.slow
def test_a_plugin_that_is_idle_in_both_versions_is_untested(pull_request):
    pull_request({"mine.py": HEAD + "@hookimpl\ndef swarmlab_filter(node): return node.cpus > 1"}, "> 1", "> 2")
    assert judge(*SMALL) == ("inconclusive", "")


@pytest.mark.slow
def test_a_new_plugin_is_not_untested_because_an_old_one_is_idle(pull_request):
    pull_request({"old.py": HEAD + "@hookimpl\ndef swarmlab_filter(node): return node.cpus > 1"}, "1", "1")
    Path("mine.py").write_text(HEAD + "@hookimpl\ndef swarmlab_score(task, node): return -node.count(task.service)")
    words = "ab -q --jobs=1 --seeds=2 -ojson --baseline-ref=HEAD --allow-new --plugin=./old.py --plugin=./mine.py"
    report = json.loads(run_command([*words.split(), *SMALL]).out)
    assert report["plan"]["missing"]
    assert not report["comparisons"][0].get("untested")


@pytest.mark.slow
def test_a_new_plugin_that_is_idle_passes_and_is_named_untested(pull_request):
    pull_request({"README": "old"}, "old", "new")
    Path("mine.py").write_text(HEAD + "@hookimpl\ndef swarmlab_filter(node): return node.cpus > 1")
    words = "ab -q --jobs=1 --seeds=2 -ojson --baseline-ref=HEAD --allow-new --plugin=./mine.py"
    result = run_command([*words.split(), *SMALL])
    assert json.loads(result.out)["comparisons"][0]["basis"] == "untested"


TIGHT = (
    HEAD
    + """
import json
aim = "pack"
SIGN = json.load(open("sign.json"))
@hookimpl
def swarmlab_score(node):
    return -SIGN * node.free_cpus
"""
)
EXISTING = {
    "tight.py": TIGHT,
    "sign.json": "1.0",
    "idle.py": HEAD + "@hookimpl\ndef swarmlab_filter(node): return node.cpus > 1",
    "notes.py": "# Old notes.",
    "four.yml": FOUR,
}
#: A new plugin that is worse by its own metric. It leaves one task on each node.
SPARSE = (
    HEAD
    + """
@hookimpl
def swarmlab_filter(task, node):
    return not node.tasks
@hookimpl
def swarmlab_measure(cluster):
    return {"busy": (sum(bool(node.tasks) for node in cluster.nodes), "lower")}
"""
)


def add_plugin(*flags, code=SPARSE):
    """Return the exit code, and whether the report is about the new plugin."""
    Path("new.py").write_text(code)
    words = "ab -q --jobs=1 --seeds=2 -ojson --baseline-ref=HEAD --allow-new --workload=four.yml --plugin=./new.py"
    result = run_command([*words.split(), *flags])
    assert result.out, result.err
    report = json.loads(result.out)
    has_new = "./new.py" in report["plan"]["arms"][1].get("plugins", ())
    assert ("Both arms ran without the new code (file ./" in report["comparisons"][0]["summary"]) != has_new
    return result.code, has_new


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "flags", "code"),
    [
        (("-SIGN", "SIGN"), "--plugin=./tight.py", 1),
        pytest.param(("1.0", "-1.0"), "--plugin=./tight.py", 1, marks=pytest.mark.long),
        (("node.free_cpus", "node.free_cpus + 0 / (2 - len(node.tasks))"), "--plugin=./tight.py", 7),
        (("SIGN", "FACTOR"), "--plugin=./tight.py", 0),
        (("> 1", "> 2"), "--plugin=./idle.py", 3),
        pytest.param(("Old", "New"), "--plugin=./idle.py", 0, marks=pytest.mark.long),
        pytest.param(("Old", "New"), "--plugin=./tight.py --gate=packing>=+5%", 0, marks=pytest.mark.long),
        pytest.param(("SIGN", "FACTOR"), "--plugin=./tight.py --gate=packing>=+5%", 1, marks=pytest.mark.long),
        pytest.param(("SIGN", "FACTOR"), "--plugin=./tight.py --gate=busy<=+0", 0, marks=pytest.mark.long),
        pytest.param(("-SIGN", "SIGN"), "--plugin=./tight.py --metric=busy", 1, marks=pytest.mark.long),
        pytest.param(("-SIGN", "SIGN"), "--plugin=./tight.py --metric=imbalance_tasks", 0, marks=pytest.mark.long),
        pytest.param(
            ("SIGN", "FACTOR"), "--plugin=./tight.py --skip-estimates --gate=compaction<=+5%", 0, marks=pytest.mark.long
        ),
    ],
)
def test_a_new_plugin_excuses_no_change_of_another(pull_request, change, flags, code):
    pull_request(EXISTING, *change)
    assert add_plugin(*flags.split()) == (code, not code)


@pytest.mark.slow
def test_a_new_plugin_that_fails_comes_before_an_untested_change(pull_request):
    pull_request(EXISTING, "> 1", "> 2")
    assert add_plugin("--plugin=./idle.py", code=SPARSE.replace("node.tasks\n", "node.taks\n")) == (7, True)


@pytest.mark.slow
def test_the_change_of_a_candidate_commit_must_pass_too(pull_request):
    pull_request(EXISTING, "-SIGN", "SIGN")
    Path("new.py").write_text(SPARSE)
    for words in ("switch -qc topic", "add .", "commit -qm two", "switch -q -"):
        git(Path.cwd(), *words.split())
    assert add_plugin("--plugin=./tight.py", "--candidate-ref=topic") == (1, False)


@pytest.mark.slow
def test_the_output_directory_keeps_the_runs_with_the_new_plugin(pull_request, tmp_path):
    pull_request(EXISTING, "-SIGN", "SIGN")
    assert add_plugin("--plugin=./tight.py", f"--output={tmp_path}/out") == (1, False)
    assert [path.name for path in (tmp_path / "out").glob(".runs*")] == [".runs"]
    assert add_plugin("--plugin=./tight.py", "--report-only") == (0, False)


@pytest.mark.slow
@pytest.mark.parametrize(("change", "code"), [(("Old", "New"), 0), (("-SIGN", "SIGN"), 1)])
def test_junit_has_a_failure_only_if_the_job_fails(pull_request, tmp_path, change, code):
    pull_request(EXISTING, *change)
    assert add_plugin("--plugin=./tight.py", f"--junit={tmp_path}/report.xml") == (code, not code)
    [suite] = ElementTree.parse(tmp_path / "report.xml").getroot()
    assert (suite.get("failures") != "0") == bool(code)
    reasons = [one.text for one in suite.iter("skipped")]
    assert any(reason.startswith("new code passes with any verdict; worse") for reason in reasons) == (not code)


@pytest.mark.slow
def test_a_hook_that_moves_to_a_new_file_has_a_way_out(pull_request):
    rest = HEAD + "aim = 'pack'\n@hookimpl\ndef swarmlab_filter(node): return node.name != 'w1'\n"
    score = "@hookimpl\ndef swarmlab_score(node): return -node.free_cpus"
    pull_request({"mine.py": rest + score, "four.yml": FOUR}, score, "")
    Path("score.py").write_text(HEAD + score)
    words = "ab -q --jobs=1 --seeds=2 --baseline-ref=HEAD --allow-new --workload=four.yml --plugin=./mine.py"
    result = run_command([*words.split(), "--plugin=./score.py"])
    assert (result.code, "as with --candidate-plugin" in " ".join(result.out.split())) == (1, True)
    assert run_command([*words.split(), "--candidate-plugin=./score.py"]).code == 0


@pytest.mark.slow
def test_the_fix_of_a_syntax_error_is_tested_against_an_earlier_commit(pull_request):
    pull_request(EXISTING, "-SIGN", "-SIGN +*")
    words = "ab -q --jobs=1 --seeds=2 --allow-new --workload=four.yml --plugin=./tight.py"
    assert "earlier commit" not in " ".join(run_command([*words.split(), "--baseline-ref=HEAD"]).err.split())
    git(Path.cwd(), "commit", "-qam", "two")
    Path("tight.py").write_text(TIGHT)
    result = run_command([*words.split(), "--baseline-ref=HEAD"])
    error = " ".join(result.err.split())
    assert error.startswith("Error: tight.py at HEAD: raised on import: SyntaxError")
    assert (result.code, "an earlier commit at which the file loads as --baseline-ref" in error) == (7, True)
    assert run_command([*words.split(), "--baseline-ref=HEAD~"]).code == 0


PACKER = STACKER.replace("New", "Old").replace("'new'", "'old'\n    aim = 'pack'")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "flags", "code"),
    [
        (("-node", "node"), "--baseline=binpack --candidate=./mine.py", 1),
        (("-node", "1 - node"), "--baseline=binpack --candidate=./mine.py", 0),
        pytest.param(
            ("+ 0", "+ 1"), "--baseline=./mine.py --candidate=./twin.py --gate=packing>=+5%", 1, marks=pytest.mark.long
        ),
        pytest.param(
            ("notes", "words"),
            "--baseline=./mine.py --candidate=./twin.py --gate=packing>=+5%",
            0,
            marks=pytest.mark.long,
        ),
        pytest.param(
            ("-node", "node"), "--baseline=binpack --candidate=binpack --candidate=./mine.py", 1, marks=pytest.mark.long
        ),
        (("-SIGN", "SIGN"), "--baseline=binpack --candidate-plugin=./tight.py", 1),
        pytest.param(("-node", "node"), "--baseline=./fresh.py --candidate=./mine.py", 1, marks=pytest.mark.long),
        pytest.param(
            ("-node", "node"),
            "--baseline=./mine.py --candidate=./fresh.py --candidate-set=size=2",
            1,
            marks=pytest.mark.long,
        ),
        pytest.param(
            ("-node", "1 - node"),
            "--baseline=./mine.py --candidate=./fresh.py --candidate=./mine.py",
            0,
            marks=pytest.mark.long,
        ),
        pytest.param(
            ("-node", "size * node"),
            "--baseline=./mine.py --baseline-set=size=-1 --candidate=./fresh.py",
            0,
            marks=pytest.mark.long,
        ),
    ],
)
def test_a_new_plugin_excuses_no_change_that_only_one_arm_runs(pull_request, change, flags, code):
    packer = PACKER.replace("pass", "self.size = size").replace("return -node", "size = self.size; return -node")
    pull_request({**EXISTING, "mine.py": packer, "twin.py": f"{packer} + 0"}, *change)
    Path("fresh.py").write_text(STACKER)
    assert add_plugin(*flags.split()) == (code, not code)


BASE = "\nclass Base(Strategy):\n    name = 'base'"
RENAMED = PACKER.replace("Old", "New").replace("'old'", "'new'")
DENSE = {"tight.py": None, "dense.py": TIGHT}
HOOK_CLASS = HEAD + "class Old:\n    @hookimpl\n    def swarmlab_score(self, node): return 1"
ROW = "import typing\nclass Row(typing.NamedTuple):\n    name: str\nclass Plain:\n    name = 'plain'"


@pytest.mark.long
@pytest.mark.parametrize(
    ("files", "flag", "removed"),
    [
        (DENSE | {"dense.py": f"{TIGHT}# A comment."}, "--plugin=./dense.py", ""),
        (DENSE | {"idle.py": None, "lib/idle.py": EXISTING["idle.py"]}, "--plugin=./dense.py", ""),
        (DENSE, "--plugin=./dense.py --plugin=./idle.py", ""),
        (DENSE | {"dense.py": TIGHT.replace("-SIGN", "SIGN")}, "--plugin=./dense.py", "tight.py"),
        ({"tight.py": "", "dense.py": TIGHT.replace("-SIGN", "SIGN")}, "--plugin=./dense.py", "tight.py"),
        (DENSE | {"sign.json": "-1.0"}, "--plugin=./dense.py", "tight.py"),
        (DENSE | {"new.py": SPARSE}, "--plugin=./dense.py --plugin=./new.py", "tight.py"),
        ({"tight.py": None}, "--plugin=./row2.py", "tight.py"),
        ({"hooks.py": "def ("}, "--plugin=./row2.py", "hooks.py:Old"),
        ({"row.py": None, "idle.py": SPARSE}, "--plugin=./row2.py", ""),
        ({"mine.py": RENAMED}, "--baseline=./mine.py:New", ""),
        ({"mine.py": f"{PACKER}\n{RENAMED.replace('-node', 'node')}"}, "--baseline=./mine.py:New", ""),
        ({"mine.py": RENAMED.replace("-node", "node")}, "--baseline=./mine.py:New", "mine.py:Old"),
        ({"mine.py": RENAMED.replace("-node", "node") + BASE}, "--baseline=./mine.py:New", "mine.py:Old"),
    ],
)
def test_renamed_code_is_exempt_only_if_it_is_unchanged(pull_request, files, flag, removed):
    pull_request({**EXISTING, "mine.py": PACKER, "hooks.py": HOOK_CLASS, "row.py": ROW}, "notes", "words")
    for name, text in {"row2.py": SPARSE, **files}.items():
        Path(name).unlink() if text is None else Path(name).write_text(text)
    words = f"ab -q --jobs=1 --seeds=2 --baseline-ref=HEAD --allow-new --workload=four.yml {flag}"
    result = run_command(words.split())
    assert result.code == (7 if removed else 0), result
    assert (f"also removes {removed}, so" in " ".join(result.err.split())) == bool(removed)


@pytest.mark.slow
def test_a_cache_in_the_working_copy_is_no_new_code(pull_request, monkeypatch):
    pull_request(EXISTING, "notes", "words")
    monkeypatch.setenv("XDG_CACHE_HOME", str(Path(".cache").absolute()))
    Path("tight.py").rename("dense.py")
    words = "ab -q --jobs=1 --seeds=2 --baseline-ref=HEAD --allow-new --workload=four.yml"
    assert run_command([*words.split(), "--plugin=./dense.py", "--plugin=./idle.py"]).code == 0


@pytest.mark.parametrize(
    ("head", "score", "is_refused"),
    [
        ("name = '{0}'", "node.free_cpus", False),
        ("name: str = 'my-{0}'", "node.free_cpus", False),
        ("name, aim = '{0}', 'pack'", "node.free_cpus", False),
        ("name = '{0}'", "{0}(node.free_cpus, 1)", True),
        ("name = '{0}'", "node.labels.get('{0}', 0)", True),
        ("name = '{0}'", "0\nclass Label:\n    name = '{0}'", True),
    ],
)
def test_a_renaming_covers_only_the_class_and_its_name(tmp_path, head, score, is_refused):
    code = f"class {{1}}(Strategy):\n    {head}\n    def score(self, node): return {score}"
    for name in ("min", "max"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "mine.py").write_text(code.format(name, name.title()))
    sources = {"mine.py": (tmp_path / "max/mine.py").read_bytes()}
    with pytest.raises(api.InvalidSpec, match=r"also removes mine\.py:Min") if is_refused else nullcontext():
        assert refuse_removed_code(tmp_path / "min", tmp_path / "max", ["mine.py"], sources) is None


@pytest.mark.slow
@pytest.mark.parametrize(("sign", "code"), [("1 - SIGN", 0), ("SIGN", 1)])
def test_both_names_test_a_renamed_plugin(pull_request, sign, code):
    pull_request(EXISTING, "-SIGN", sign)
    Path("tight.py").rename("dense.py")
    words = "ab -q --jobs=1 --seeds=2 --baseline-ref=HEAD --allow-new --workload=four.yml"
    assert run_command([*words.split(), "--baseline-plugin=./tight.py", "--candidate-plugin=./dense.py"]).code == code


PACKAGE = {
    "pyproject.toml": '[project]\nname = "own"\nversion = "1"\n[project.entry-points.swarmlab]\nown = "own"\n'
    '[tool.setuptools]\npy-modules = ["own"]',
    "own.py": "# Old code.",
    "README": "Old text.",
}


@pytest.mark.long
@pytest.mark.parametrize(("word", "code"), [("code", 1), ("text", 0), ("", 1)])
def test_any_module_of_an_installed_commit_counts_as_its_code(pull_request, word, code):
    pull_request({**PACKAGE, "four.yml": FOUR}, f"Old {word}", "New")
    Path("new.py").write_text(SPARSE)
    words = "ab -q --jobs=1 --seeds=2 --baseline-ref=HEAD --allow-new --workload=four.yml --plugin=./new.py"
    assert run_command([*words.split(), "--gate=packing>=+5%"]).code == code


MOVER = """from swarmlab.plugin import Strategy
class Mine(Strategy):
    name, aim = "mine", "spread"
    def score(self, node):
        return node.free_cpus
    def rebalance(self, cluster):
        for task in cluster.movable_tasks:
            if task.node.labels.get("retire") == "yes" and task.targets:
                return task.move_to(task.targets[0])
"""


@pytest.mark.slow
@pytest.mark.parametrize(("label", "basis"), [("yes", None), ("no", "untested")])
@pytest.mark.parametrize("form", ["--baseline", "--plugin"])
def test_a_changed_mover_is_tested_only_by_a_move(pull_request, form, label, basis):
    plugin = HEAD + RETIRE + "@hookimpl\ndef swarmlab_score(node): return node.free_cpus"
    scenario = FOUR.replace("20s", f"1m\nevents: [{{at: 10s, label: {{w2: {{retire: '{label}'}}}}}}]")
    pull_request({"four.yml": scenario, "mine.py": plugin if form == "--plugin" else MOVER}, "[0]", "[:1][0]")
    words = "ab -q --jobs=1 --seeds=2 -ojson --baseline-ref=HEAD --workload=four.yml"
    result = run_command([*words.split(), form, "./mine.py"])
    assert (result.code, json.loads(result.out)["comparisons"][0].get("basis")) == (3 if basis else 0, basis)


@pytest.mark.slow
def test_the_moves_of_a_commit_count_also_if_its_mover_is_unknown(pull_request, monkeypatch):
    """That is so if the commit has its own version of swarmlab."""
    read_arm = loaded_arms.read_arm

    def read_without_mover(arm, *others):
        loaded = read_arm(arm, *others)
        return loaded._replace(mover="") if arm.ref else loaded

    monkeypatch.setattr(loaded_arms, "read_arm", read_without_mover)
    scenario = FOUR.replace("20s", "1m\nevents: [{at: 10s, label: {w2: {retire: 'yes'}}}]")
    pull_request({"four.yml": scenario, "mine.py": MOVER}, '== "yes"', '== "never"')
    words = "ab -q --jobs=1 --seeds=2 -ojson --baseline-ref=HEAD --workload=four.yml --baseline=./mine.py"
    result = run_command([*words.split(), "--warmup=50s", "--gate=unplaced<=+0"])
    assert result.code == 0, json.loads(result.out)["comparisons"][0]["summary"]


def judge(*flags, plugin="./mine.py"):
    result = run_command(
        ["ab", "-q", "--jobs=1", "--seeds=2", f"--plugin={plugin}", "--baseline-ref=HEAD", "-ojson", *flags]
    )
    assert result.out, result.err
    [comparison] = json.loads(result.out)["comparisons"]
    return comparison["verdict"], " ".join(comparison.get("warnings", ()))


@pytest.mark.parametrize("change", [('"b": 3', '"b": 0.3'), ("return PRICES", "return -PRICES"), ("-price", "price")])
def test_the_baseline_has_its_own_file_modules_and_data(pull_request, change):
    pull_request(REPOSITORIES["price"][0], *change)
    verdict, warnings = judge("--workload=load.yml", plugin=Path("mine.py").absolute())
    assert (verdict, "changes bill" in warnings) == ("worse", change[0] != "-price")


def test_a_changed_metric_can_be_accepted(pull_request):
    pull_request(REPOSITORIES["price"][0], '"a": 1', '"a": 5')
    assert judge("--workload=load.yml", "--accept-metrics") == (
        "better",
        "The new version changes bill. Its definition is accepted.",
    )


def test_the_baseline_reads_an_ignored_file(pull_request):
    pull_request({**REPOSITORIES["price"][0], ".gitignore": "prices.json"}, "-price", "price")
    assert judge("--workload=load.yml") == ("worse", "")


def test_an_absolute_entry_of_the_module_path_leads_to_the_commit(pull_request, monkeypatch):
    files = REPOSITORIES["price"][0]
    insert = f"import sys; sys.path.insert(0, {str(Path('lib').absolute())!r})\n"
    pull_request({**files, "mine.py": insert + files["mine.py"]}, "return PRICES", "return -PRICES")
    monkeypatch.delenv("PYTHONPATH")
    assert judge("--workload=load.yml")[0] == "worse"


@pytest.mark.parametrize(("flags", "verdict"), [((), "worse"), (("--accept-metrics",), "better")])
def test_the_objective_is_that_of_the_commit(pull_request, flags, verdict):
    pull_request(REPOSITORIES["pack"][0], *REGRESSIONS[6][1:])
    found, warnings = judge(*SMALL, *flags)
    assert (found, "changes the objective" in warnings) == (verdict, True)


@pytest.mark.parametrize(
    ("before", "after", "verdict", "asks"),
    [("-", "+", "inconclusive", True), ("+", "-", "worse", True), ("-", "1 - ", "same", False)],
)
def test_a_plugin_without_an_objective_is_never_better(pull_request, before, after, verdict, asks):
    code = HEAD + f"@hookimpl\ndef swarmlab_score(node):\n    return {before}node.free_cpus"
    pull_request({"mine.py": code}, before, after)
    found, warnings = judge(*SMALL)
    assert (found, "Declare one" in warnings) == (verdict, asks)


@pytest.mark.parametrize(
    ("flags", "verdict"), [((), "inconclusive"), (("--accept-metrics", "--metric=calls"), "better")]
)
def test_a_gain_that_only_the_new_version_can_compute_must_be_accepted(pull_request, flags, verdict):
    pull_request({"mine.py": COUNTER.replace("append(1)", "extend([1, 1])")}, "[1, 1]", "[1]")
    assert judge(*SMALL, *flags)[0] == verdict


CACHED = (
    HEAD
    + """
DEAR = set()
@hookimpl
def swarmlab_score(node):
    if node.labels.get("zone") == "b":
        DEAR.add(node.id)
    return node.id not in DEAR
@hookimpl
def swarmlab_measure(cluster):
    return {"dear": (sum(task.node.id in DEAR for task in cluster.tasks), "lower")}
"""
)


def test_a_count_of_violations_that_needs_state_is_no_false_zero(pull_request):
    pull_request({**REPOSITORIES["apart"][0], "mine.py": CACHED}, "not in DEAR", "in DEAR")
    verdict, warnings = judge("--workload=load.yml")
    assert (verdict, "Each version computes dear" in warnings) == ("worse", True)


def test_a_typo_that_keeps_a_count_of_violations_at_zero_does_not_pass(pull_request):
    pull_request({**REPOSITORIES["apart"][0], "mine.py": CACHED}, '.get("zone")', '.get("zoen")')
    verdict, warnings = judge("--workload=load.yml")
    assert (verdict, "dear is 0 in all runs" in warnings) == ("inconclusive", True)


def test_a_new_package_does_not_hide_the_module_of_the_commit(pull_request):
    pull_request(REPOSITORIES["price"][0], "return PRICES", "return -PRICES")
    Path("lib/tariff").mkdir()
    Path("lib/tariff.py").rename("lib/tariff/__init__.py")
    assert judge("--workload=load.yml")[0] == "worse"


@pytest.mark.quick
def test_a_checkout_links_only_the_files_that_are_untracked_now(pull_request):
    pull_request({"mine.py": "1"}, "1", "2")
    for name in ("model", "later"):
        Path(name).touch()
    check_out("HEAD", print)
    subprocess.run(["git", "add", "later"], check=True)
    names = sorted(path.name for path in Path(check_out("HEAD", print).folder).glob("[!.]*"))
    assert names == ["lib", "mine.py", "model"]


@pytest.mark.quick
def test_a_checkout_has_the_commit_of_a_submodule(pull_request):
    Path("lib/rule.py").write_text("old")
    for words in ("init -q", "add .", "commit -qm one"):
        subprocess.run(["git", "-C", "lib", "-c", "user.name=a", "-c", "user.email=a@b", *words.split()], check=True)
    pull_request({"lib/rule.py": "old"}, "old", "new")
    assert [Path(check_out("HEAD", print).folder, "lib/rule.py").read_text() for _ in "12"] == ["old"] * 2


@pytest.mark.quick
@pytest.mark.parametrize(
    ("is_editable", "text", "is_refused"), [(False, "2", True), (True, "2", False), (False, "1", False)]
)
def test_an_installed_copy_of_changed_code_is_refused(
    pull_request, tmp_path, monkeypatch, is_editable, text, is_refused
):
    pull_request({"lib/rule.py": "1"}, "1", text)
    (info := tmp_path / "rule-1.dist-info").mkdir()
    (info / "METADATA").write_text("Name: rule")
    (info / "direct_url.json").write_text(
        json.dumps({"url": Path("lib").absolute().as_uri(), "dir_info": {"editable": is_editable}})
    )
    monkeypatch.syspath_prepend(tmp_path)
    with pytest.raises(api.StateError, match="pip install -e") if is_refused else nullcontext():
        assert check_out("HEAD", print).ref == "HEAD"


@pytest.mark.quick
def test_a_checkout_links_data_that_is_named_like_a_module_or_a_build(pull_request):
    pull_request({"model.py": "1", "data": ""}, "1", "2")
    Path("data").unlink()
    for name in ("model/x", "prebuild/x", "build/x", "data/x", "data/y"):
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).touch()
    subprocess.run(["git", "add", "data/y"], check=True)
    found = Path(check_out("HEAD", print).folder).glob("*/x")
    assert sorted(path.parent.name for path in found) == ["model", "prebuild"]


def test_a_metric_whose_observer_fails_in_one_arm_has_no_value_there(tmp_path):
    (path := tmp_path / "mine.py").write_text(
        HEAD
        + """
NODES, SEEN = set(), []
@hookimpl
def swarmlab_score(node):
    return -node.free_cpus
@hookimpl
def swarmlab_observe(decision):
    assert len(NODES) < 2
    SEEN.append(decision)
@hookimpl
def swarmlab_measure(cluster):
    NODES.update(task.node.id for task in cluster.tasks)
    return {"seen": (len(SEEN), "higher")}
"""
    )
    workload = "--workload=poisson:tasks=12,rate=6/m,cpu=0.1", "--cluster=4x64cpu/800GiB"
    result = run_command(["ab", "-q", "--jobs=1", "--seeds=2", f"--candidate-plugin={path}", *workload])
    assert "seen has no value for spread" in result.out, result


def test_a_checkout_leaves_built_in_modules_alone(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert Checkout(root=str(tmp_path), tree=str(tmp_path / "tree")).find_spec("sys", None).origin == "built-in"
