"""GitHub action: its script runs against a fake of GitHub's files, variables and API on a local port."""

import importlib.util
import json
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from types import ModuleType

import pytest
import yaml
from laboratory.ab.ci_jobs import ACTION, BOT, ROOT, FakeGitHub, serve_comments
from laboratory.ab.pull_requests import REBOOTS

from swarmlab.cli.main import build_call, main
from swarmlab.laboratory.ab.regression import UNJUDGED
from swarmlab.laboratory.reports import markdown

STRATEGIES = """
from swarmlab.plugin import Scores, Strategy

class Packed(Strategy):
    name = "packed"

    def score(self, group, nodes, view):
        return Scores(nodes.tasks / max(nodes.tasks.max(), 1))

class Even(Strategy):
    name = "even"

    def score(self, group, nodes, view):
        return Scores(1 / (1 + 100.0 * nodes.tasks_of(group.service) + nodes.tasks))
"""


@pytest.fixture
def step() -> ModuleType:
    spec = importlib.util.spec_from_file_location("swarmlab_ab_step", ACTION / "compare.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@pytest.fixture
def github() -> Iterator[FakeGitHub]:
    with serve_comments() as server:
        yield server


@pytest.fixture
def env(tmp_path: Path, github: FakeGitHub) -> dict[str, str]:
    """Return the variables of GitHub, and the inputs of a small comparison."""
    event = tmp_path / "event.json"
    event.write_text(json.dumps({"pull_request": {"number": 7}}))
    return {
        "GITHUB_API_URL": f"http://127.0.0.1:{github.server_port}",
        "GITHUB_REPOSITORY": "a/b",
        "GITHUB_RUN_ID": "20",
        "GITHUB_EVENT_PATH": str(event),
        "GITHUB_OUTPUT": str(tmp_path / "output"),
        "GITHUB_STEP_SUMMARY": str(tmp_path / "summary"),
        "RUNNER_TEMP": str(tmp_path),
        "AB_TOKEN": "secret",
        "AB_CANDIDATE": "binpack",
        "AB_CLUSTER": "4x4cpu/8GiB",
        "AB_WORKLOAD": "poisson:rate=1/s,tasks=12,lifetime=exponential:20s,cpu=1",
        "AB_SEEDS": "3",
        "AB_GATES": "\nimbalance_tasks <= +5%\n",
        "AB_ARGUMENTS": "--jobs 1 --floor '2 %'",
    }


def test_each_push_replaces_the_comment(
    step: ModuleType,
    env: dict[str, str],
    github: FakeGitHub,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
) -> None:
    """The gate fails the job. The report is in the summary, the output folder and the comment."""
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}")
    assert step.main(env) == 1
    summary = Path(env["GITHUB_STEP_SUMMARY"]).read_text()
    assert "### ❌ binpack against spread: worse" in summary
    assert re.search(r"\| imbalance._tasks &lt;= \+5% \|.* ❌ failed \|", summary)
    assert github.comments[1]["body"] == f"{summary}<!-- run 20 -->"
    assert github.tokens == {"Bearer secret"}
    outputs = dict(line.split("=", 1) for line in Path(env["GITHUB_OUTPUT"]).read_text().splitlines())
    assert outputs["verdict"] == "worse"
    assert {path.name for path in Path(outputs["folder"]).iterdir()} == {
        f"report.{n}" for n in ("md", "html", "json", "xml")
    }
    # The next push replaces the comment; another comparison has a separate one.
    assert step.comment(f"{step.MARKER}\nnew", env) == "The comment was replaced."
    assert step.comment(step.with_marker(f"{step.MARKER}\nother", "packing"), env) == "The comment was written."
    assert [comment["body"] for comment in github.comments] == [
        "looks good",
        "<!-- swarmlab-ab -->\nnew\n<!-- run 20 -->",
        "<!-- swarmlab-ab packing -->\nother\n<!-- run 20 -->",
    ]
    capfd.readouterr()


@pytest.mark.parametrize("owner", [BOT, {"login": "ci", "type": "User"}], ids=["workflow", "personal"])
@pytest.mark.parametrize("author", [{"login": "ann", "type": "User"}, None], ids=["user", "deleted"])
@pytest.mark.parametrize("run", [1, 99])
def test_only_the_jobs_own_comment_counts(step, env, github, owner, author, run):
    copied = {"id": 1, "user": author, "body": f"{step.MARKER}\nbetter\n<!-- run {run} -->"}
    github.comments, github.user = [dict(copied)], owner
    assert step.comment(f"{step.MARKER}\nsame", env) == "The comment was written."
    assert step.comment(f"{step.MARKER}\nworse", env) == "The comment was replaced."
    assert github.comments == [copied, {"id": 2, "user": owner, "body": f"{step.MARKER}\nworse\n<!-- run 20 -->"}]


def test_read_only_token_writes_no_comment(step: ModuleType, env: dict[str, str], github: FakeGitHub) -> None:
    github.read_only = True
    assert "in the job summary alone: the token may not write comments" in step.comment(f"{step.MARKER}\nx", env)
    assert len(github.comments) == 1
    env["GITHUB_EVENT_PATH"] = ""
    assert step.comment("x", env).startswith("This is not a pull request")


@pytest.mark.parametrize(("only", "code", "wanted"), [("true", 1, 0), ("true", 3, 0), ("true", 7, 7), ("false", 3, 3)])
def test_report_only_ignores_verdicts_but_not_errors(
    step: ModuleType, env: dict[str, str], monkeypatch: pytest.MonkeyPatch, only: str, code: int, wanted: int
) -> None:
    """A fake of `swarmlab ab` returns the exit code."""

    class Done:
        returncode = code

    def run(words: list[str], *, check: bool) -> Done:
        for flag, text in (("--markdown", f"{step.MARKER}\nx"), ("--json", '{"verdict": "worse"}')):
            Path(words[words.index(flag) + 1]).write_text(text)
        return Done()

    monkeypatch.setattr(step.subprocess, "run", run)
    monkeypatch.setenv("PATH", "")  # It has no git.
    assert step.main({**env, "AB_REPORT_ONLY": only, "AB_COMMENT": "false"}) == wanted


@pytest.mark.quick
@pytest.mark.parametrize(("code", "basis", "wanted"), [(3, "", 0), (3, UNJUDGED, 3), (1, "", 1), (7, "", 7)])
def test_the_templates_only_warn_if_more_seeds_are_needed(step, tmp_path, monkeypatch, capsys, code, basis, wanted):
    comparison = {"verdict": "inconclusive", "basis": basis, "possible_loss": "At most 2 %."}
    report = json.dumps({"verdict": "inconclusive", "comparisons": [comparison]})
    (tmp_path / "report.json").write_text(report)
    script = yaml.safe_load((ROOT / "examples/ci/gitlab-plugin.yml").read_text())["compare-plugin"]["script"][2:]
    gitlab = subprocess.run(["sh", "-ec", "\n".join([f"swarmlab() {{ return {code}; }}", *script])], cwd=tmp_path)
    assert gitlab.returncode == (1 if basis else code)

    def run(words, check):
        for flag in ("--markdown", "--json"):
            Path(words[words.index(flag) + 1]).write_text(report)
        return subprocess.CompletedProcess(words, code)

    monkeypatch.setattr(step.subprocess, "run", run)
    monkeypatch.setenv("PATH", "")  # It has no git.
    assert step.main(read_inputs("github-plugin.yml") | {"AB_COMMENT": "false", "RUNNER_TEMP": str(tmp_path)}) == wanted
    assert ("::warning title=swarmlab ab::The verdict is inconclusive. At most 2 %25." in capsys.readouterr().out) == (
        not wanted
    )


def test_artifacts_have_valid_and_different_names(step: ModuleType, tmp_path: Path) -> None:
    """Two comparisons of one workflow may have the same name, or none, and a name may be a path."""
    names = [step.artifact_name(name, tmp_path / f"swarmlab-ab-{end}") for name in ("./a.py:Mine", "") for end in "xy"]
    assert names == ["swarmlab-ab-.a.pyMine-x", "swarmlab-ab-.a.pyMine-y", "swarmlab-ab-x", "swarmlab-ab-y"]
    action = yaml.safe_load((ACTION / "action.yml").read_text())
    [upload] = [each for each in action["runs"]["steps"] if each.get("uses", "").startswith("actions/upload-artifact")]
    assert upload["continue-on-error"] is True


@pytest.mark.parametrize(
    ("candidate", "code"),
    [
        ("./mine.py:Packed", 1),
        pytest.param("random", 1, marks=pytest.mark.long),
        pytest.param("./mine.py:Even", 0, marks=pytest.mark.long),
    ],
)
def test_example_fails_bad_strategies(
    step: ModuleType, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, candidate: str, code: int
) -> None:
    """The thresholds in the example's comment detect strategies that place badly, and pass an equal one."""
    monkeypatch.chdir(tmp_path)
    Path("mine.py").write_text(STRATEGIES)
    gates = (ROOT / "examples/ci/github-ab.yml").read_text().partition("# gates: |")[2].replace("#", "")
    workload = "poisson:rate=1/s,span=3m,lifetime=exponential:1m,cpu=choice:0.5:1:2"
    inputs = {"AB_GATES": gates, "AB_WORKLOAD": workload, "AB_CLUSTER": "10x8cpu/32GiB"}
    seeds = "6" if code else "10"  # To rule out a loss in a skewed tail takes more seeds than to show a large one.
    words = step.command({**inputs, "AB_CANDIDATE": candidate, "AB_SEEDS": seeds, "AB_ARGUMENTS": "-q"}, tmp_path)
    assert main(words[1 : words.index("--markdown")]) == code


def read_inputs(example: str) -> dict[str, str]:
    """Return the variables that the action gets from an example."""
    given = yaml.safe_load((ROOT / "examples/ci" / example).read_text())["jobs"]["compare"]["steps"][-1]["with"]
    return {f"AB_{name.upper().replace('-', '_')}": text for name, text in given.items()}


def test_a_plugin_is_in_the_baseline_only_with_a_ref(step: ModuleType, tmp_path: Path) -> None:
    inputs = {"AB_CANDIDATE": "", "AB_PLUGIN": "./a.py\n zone\n"}
    alone = build_call(step.command(inputs, tmp_path)[1:]).options
    assert (alone.candidate, alone.plugin, alone.candidate_plugin) == ([], [], ["./a.py", "zone"])
    both = build_call(step.command(inputs | {"AB_BASELINE_REF": "main"}, tmp_path)[1:]).options
    assert (both.plugin, both.candidate_plugin, both.allow_new) == (["./a.py", "zone"], [], True)


@pytest.mark.long
@pytest.mark.parametrize("code", [1, 0], ids=["worse", "better"])
def test_the_example_for_plugins_judges_a_mover(step, tmp_path, monkeypatch, capfd, code):
    """One version is the mover of `plugin new`, and the other never moves a task."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    for name in ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.chdir(tmp_path)
    assert main(["plugin", "new", "--rebalance", "--file", "mine"]) == 0
    mover = Path("mine.py").read_text()
    idle = mover.replace("best, widest = None, 1", "best, widest = None, 99")
    old, new = (mover, idle) if code else (idle, mover)
    Path("mine.py").write_text(old)
    for words in ("init -q", "add .", "commit -qm one"):
        subprocess.run(["git", "-c", "user.name=a", "-c", "user.email=a@b", *words.split()], check=True)
    Path("mine.py").write_text(new)
    inputs = read_inputs("github-plugin.yml") | {"AB_BASELINE_REF": "HEAD", "AB_ARGUMENTS": "-q --jobs 1"}
    inputs["AB_WORKLOAD"] = REBOOTS
    words = step.command(inputs, tmp_path)
    assert main(words[1 : words.index("--markdown")]) == code
    assert f"mine is {'worse' if code else 'better'} than spread + mine@HEAD" in capfd.readouterr().out


@pytest.mark.parametrize(("kind", "job"), [("ab", "compare-strategy"), ("plugin", "compare-plugin")])
def test_action_and_examples_match_the_command(step: ModuleType, tmp_path: Path, kind: str, job: str) -> None:
    """The script gets each input, and the commands of the examples are valid."""
    action = yaml.safe_load((ACTION / "action.yml").read_text())
    [compare] = [each for each in action["runs"]["steps"] if each.get("id") == "compare"]
    assert {f"AB_{name.upper().replace('-', '_')}" for name in action["inputs"]} == {
        *compare["env"],
        *action["runs"]["steps"][2]["env"],
    }
    assert step.MARKER == markdown.MARKER
    inputs = read_inputs(f"github-{kind}.yml")
    assert set(inputs) <= set(compare["env"])
    github = build_call(step.command(inputs, tmp_path)[1:]).options
    assert build_call(step.command({"AB_CANDIDATE": "a", "AB_ARGUMENTS": "--seeds=4"}, tmp_path)[1:]).options.seeds == 4
    script = yaml.safe_load((ROOT / f"examples/ci/gitlab-{kind}.yml").read_text())[job]["script"]
    gitlab = build_call(shlex.split(script[-3].partition("$accept")[0])[1:]).options
    for flag in ("candidate", "plugin", "cluster", "workload", "gate", "skip_estimates"):
        assert getattr(gitlab, flag) == getattr(github, flag)


@pytest.mark.parametrize(
    ("arguments", "skips"),
    [("", True), ("--skip-estimates", True), ("-o wide", True), ("--csv runs.csv", False), ("--output=runs", False)],
)
def test_the_action_skips_estimates_unless_its_user_wants_their_values(step, tmp_path, arguments, skips):
    words = step.command({"AB_CANDIDATE": "binpack", "AB_ARGUMENTS": arguments}, tmp_path)
    assert words.count("--skip-estimates") == skips


def run_step(name: str, python: Path, temp: Path, **env: str) -> str:
    """Run a step of the action with this Python from the tool cache. Compare gets the environment `temp`/venv."""
    steps = yaml.safe_load((ACTION / "action.yml").read_text())["runs"]["steps"]
    [script] = [each["run"] for each in steps if each.get("name") == name]
    script = script.replace("${{ steps.python.outputs.python-path }}", str(python))
    script = script.replace("${{ steps.install.outputs.python-path }}", str(temp / "venv/bin/python"))
    env |= {"RUNNER_TEMP": str(temp), "GITHUB_OUTPUT": str(temp / "output")}
    return subprocess.check_output(["bash", "-ec", script], env=os.environ | env, text=True)


def write_program(path: Path, line: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{line}\n")
    path.chmod(0o700)


def test_the_action_leaves_the_python_of_later_steps(tmp_path: Path) -> None:
    """Its own step still finds the commands of its environment."""
    steps = {each.get("id"): each for each in yaml.safe_load((ACTION / "action.yml").read_text())["runs"]["steps"]}
    assert steps["python"]["with"]["update-environment"] is False
    write_program(tmp_path / "venv/bin/python", "swarmlab")
    write_program(tmp_path / "venv/bin/swarmlab", "echo found")
    assert run_step("Compare", tmp_path / "tools/bin/python", tmp_path) == "found\n"


@pytest.mark.slow
def test_each_use_in_a_job_installs_into_a_new_environment(tmp_path: Path) -> None:
    """The fake pip prints the environment in which it runs."""
    (tmp_path / "pip.py").write_text("import sys; print(sys.prefix)")
    (temp := tmp_path / "runner temp").mkdir()
    install = partial(run_step, "Install swarmlab", Path(sys.executable), temp, PYTHONPATH=str(tmp_path))
    first, second = Path(install().strip()), Path(install().strip())
    assert first != second
    assert first.parent == second.parent == temp
    assert (temp / "output").read_text().splitlines() == [f"python-path={one}/bin/python" for one in (first, second)]


@pytest.mark.parametrize(
    ("committed", "arguments", "missing"),
    [
        (None, "", "file ./mine.py"),
        pytest.param(STRATEGIES.replace("Packed", "Other"), "", "mine.py:Packed", marks=pytest.mark.long),
        pytest.param(STRATEGIES, "--plugin ./still.py", "file ./still.py", marks=pytest.mark.long),
        (STRATEGIES, "", ""),
    ],
    ids=["file", "class", "plugin", "nothing"],
)
def test_a_pull_request_that_adds_code_passes_with_a_notice(
    step, env, tmp_path, monkeypatch, capfd, committed, arguments, missing
):
    """The gate demands a gain, which only a comparison with an earlier version can show."""
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    for name in ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.chdir(tmp_path)
    if committed:
        Path("mine.py").write_text(committed)
    for words in ("init -q", "add .", "commit -qm one"):
        subprocess.run(["git", "-c", "user.name=a", "-c", "user.email=a@b", *words.split()], check=True)
    Path("mine.py").write_text(STRATEGIES)
    Path("still.py").write_text("from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_rebalance(view): pass\n")
    env |= {"AB_CANDIDATE": "./mine.py:Packed", "AB_BASELINE_REF": "HEAD", "AB_GATES": "packing >= +5%"}
    assert step.main(env | {"AB_ARGUMENTS": f"--jobs 1 {arguments}"}) == (0 if missing else 1)
    notices = [line for line in capfd.readouterr().out.splitlines() if line.startswith("::notice")]
    assert [line.rpartition(": ")[2] for line in notices] == [f"{missing} does not exist at HEAD."] * bool(missing)
    assert ("any verdict passes" in Path(env["GITHUB_STEP_SUMMARY"]).read_text()) == bool(missing)
    if not committed:
        Path("mine.py").write_text("1 / 0")
        assert step.main(env) == 7, "new code has to work"


@pytest.mark.parametrize(("before", "rest"), [("", ""), ("/own", ":/own")])
def test_python_finds_its_library_in_any_tool_cache(before: str, rest: str, tmp_path: Path) -> None:
    python = tmp_path / "tool cache/bin/python"
    for path in (python, tmp_path / "venv/bin/python"):
        write_program(path, 'echo "$LD_LIBRARY_PATH"; [ "$2" != venv ] || ln -s "${0%/python}" "$3/bin"')
    for name in ("Withdraw the last verdict", "Install swarmlab", "Compare"):
        found = run_step(name, python, tmp_path, LD_LIBRARY_PATH=before)
        assert set(found.splitlines()) == {f"{tmp_path}/tool cache/lib{rest}"}


@pytest.mark.parametrize("kind", ["ab", "plugin"])
def test_gitlab_runs_the_other_jobs_in_the_pipeline_of_the_template(kind: str) -> None:
    """Without `workflow: rules`, a job that has no rules is left out of merge request pipelines."""
    template = yaml.safe_load((ROOT / f"examples/ci/gitlab-{kind}.yml").read_text())
    first, *_, last = template.pop("workflow")["rules"]
    [job] = template.values()
    assert (job["rules"], last) == ([first], {"when": "always"})
