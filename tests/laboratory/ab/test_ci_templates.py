"""Each CI template, from the checkout to the comment, on a repository whose main branch moves."""

import hashlib
import re
import site
import subprocess
import zipfile
from xml.etree import ElementTree

import pytest
from laboratory.ab.ci_jobs import BOT, ROOT, Forge, git, serve_comments

from swarmlab.testing import install_requirements
from swarmlab.testing.skeleton import KINDS, skeleton

pytestmark = pytest.mark.slow

#: {kind of `plugin new`: (a bug, a renamed variable)}
EDITS = {
    "strategy": (("return share,", "return -share,"), ("share", "part")),
    "filter": (('"] == task.service', '"] != task.service'), ("intruders", "strangers")),
    "score": (("return node.free", "return -node.free"), ("return node.free", "target = node\n    return target.free")),
    "rebalance": (("= None, 1", "= None, 9"), ("widest", "largest")),
    "scale-down": (("return task.age", "return -task.age"), ("task.age_seconds for task", "one.age_seconds for one")),
    "affinity": (('get("apart")', 'get("appart")'), ("values", "texts")),
    "cost": (("return price", "return -price"), ("task.cpus for task", "one.cpus for one")),
    "observe": (("decision.pending", "decision.pendign"), ("placed, pending =", "counts = placed, pending =")),
    "queue": (("lambda job: job.estimate", "lambda job: -job.estimate"), ("lambda job: job.", "lambda one: one.")),
}
SCORE = skeleton("mine", "score", package=False)
GOOD = {"mine.py": SCORE["mine.py"]}
BAD = {"mine.py": SCORE["mine.py"].replace(*EDITS["score"][0])}
README = {"README.md": "How to use it."}


@pytest.fixture
def forge(tmp_path):
    with serve_comments() as github:
        yield Forge(tmp_path, github)


def read_template(host, kind="score", inputs=""):
    """Return the template, with the edits that its comments describe. It runs the six seeds of `plugin new`."""
    text = (ROOT / f"examples/ci/{host}-{'ab' if kind == 'strategy' else 'plugin'}.yml").read_text()
    if host == "gitlab":
        if kind == "queue":
            flags = re.search("with: (--queue .*)", text)[1]
            text = text.replace(" --workload mine.yml", "").replace("ab --plugin ./mine.py", f"ab {flags}")
        return text.replace("swarmlab ab ", "swarmlab ab --seeds 6 ")
    if kind == "queue":
        text = re.sub("(?m)^ +(plugin|workload): .*", "", text).replace("# arguments:", "arguments:")
    return text + "".join(f"\n          {line}" for line in ("seeds: 6", *inputs.splitlines()))


def run_job(forge, host, pipeline, kind="score"):
    run = forge.run_on_github if host == "github" else forge.run_on_gitlab
    return run(read_template(host, kind), pipeline)


def read_comment(forge):
    _, comment = forge.github.comments
    return comment["body"]


@pytest.mark.long(anywhere=True)
@pytest.mark.parametrize("host", ["github", "gitlab"])
@pytest.mark.parametrize("kind", KINDS)
def test_each_skeleton_passes_until_it_gets_a_bug(forge, kind, host):
    files = {"mine.yml": SCORE["mine.yml"]} | skeleton("mine", kind, package=False)  # An observer has no scenario.
    forge.commit("main", files)
    bug, renamed = (files["mine.py"].replace(*edit) for edit in EDITS[kind])
    assert files["mine.py"] not in (bug, renamed)
    for change in README, {"mine.py": renamed}:
        job = run_job(forge, host, forge.push(change), kind)
        assert (job.status, job.verdict) == ("passed", "same")
    job = run_job(forge, host, forge.push({"mine.py": bug}), kind)
    assert job.status == "failed"
    assert job.verdict in ("worse", "inconclusive")


@pytest.mark.long(anywhere=True)
@pytest.mark.parametrize("host", ["github", "gitlab"])
def test_a_corrected_price_passes_with_the_label(forge, host):
    files = skeleton("mine", "cost", package=False)
    forge.commit("main", files)
    pipeline = forge.push({"mine.py": files["mine.py"].replace("return price", "return (4 - price)")})
    assert run_job(forge, host, pipeline, "cost").status == "failed"
    job = run_job(forge, host, pipeline._replace(labels=("swarmlab-accept-metrics",)), "cost")
    assert (job.status, job.verdict) == ("passed", "better")


@pytest.mark.parametrize("host", ["github", "gitlab"])
@pytest.mark.parametrize("kind", [pytest.param("strategy", marks=pytest.mark.long), "score"])
def test_a_later_gain_of_main_is_no_loss_of_the_pull_request(forge, host, kind):
    files = skeleton("mine", kind, package=False)
    base = forge.commit("main", files | {"mine.py": files["mine.py"].replace(*EDITS[kind][0])})
    pipeline = forge.push(README)
    forge.commit("main", files)
    job = run_job(forge, host, pipeline, kind)
    assert (job.status, job.verdict) == ("passed", "same")
    tested = pipeline.merge if host == "github" else pipeline.head
    sentence = f"{tested[:12]}.* against its merge base {base[:12]}"
    assert re.search(sentence, job.log)
    if host == "github":
        assert re.search(sentence, read_comment(forge))
        assert read_comment(forge).startswith(job.summary)
        assert f"(the merge of {pipeline.head[:12]})" in job.summary


@pytest.mark.parametrize("host", ["github", pytest.param("gitlab", marks=pytest.mark.long)])
def test_a_regression_fails_after_main_has_moved_the_file(forge, host):
    forge.commit("main", SCORE)
    pipeline = forge.push(BAD)
    forge.commit("main", {"mine.py": None, "plugins/mine.py": SCORE["mine.py"]})
    job = run_job(forge, host, pipeline)
    assert (job.status, job.verdict) == ("failed", "worse")
    [failure] = ElementTree.parse(job.artifacts / "report.xml").iter("failure")
    assert failure.text.startswith("worse: ")


@pytest.mark.long
def test_a_merged_regression_is_not_compared_with_itself(forge):
    forge.commit("main", SCORE)
    pipeline = forge.push(BAD)
    git(forge.origin, "merge", "-q", "topic")
    assert run_job(forge, "github", pipeline).verdict == "worse"


@pytest.mark.long
def test_a_merged_results_pipeline_gets_no_credit_for_a_gain_of_main(forge):
    forge.commit("main", SCORE | BAD)
    forge.commit("topic", README)
    forge.commit("main", GOOD)
    assert forge.run_on_gitlab(read_template("gitlab"), forge.push({}), is_merged=True).verdict == "same"


@pytest.mark.parametrize(
    ("line", "event", "verdict"),
    [
        pytest.param("baseline-ref: origin/main", "push", "same", marks=pytest.mark.long),
        pytest.param(
            "arguments: --baseline-ref=refs/remotes/origin/main", "pull_request", "same", marks=pytest.mark.long
        ),
        ("baseline-ref: origin/stable", "pull_request", "worse"),
    ],
)
def test_only_the_target_branch_stands_for_the_merge_base(forge, line, event, verdict):
    forge.commit("main", SCORE | BAD)
    pipeline = forge.push(README)
    later = forge.commit("main", GOOD)
    git(forge.origin, "branch", "stable")
    template = re.sub("baseline-ref: .*", line, read_template("github")).replace("merge_group:", "push:")
    job = forge.run_on_github(template, pipeline, event)
    assert (job.verdict, f"against {later[:12]}." in job.summary) == (verdict, verdict == "worse")


def test_a_checkout_without_history_is_refused(forge):
    forge.commit("main", SCORE)
    job = forge.run_on_github(read_template("github").replace("fetch-depth: 0", "fetch-depth: 1"), forge.push(BAD))
    assert job.status == "failed"
    assert "wanted: actions/checkout with fetch-depth: 0" in read_comment(forge)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["strategy", "score"])
def test_a_merge_queue_judges_its_own_commit(forge, kind):
    files = skeleton("mine", kind, package=False)
    forge.commit("main", files)
    template = read_template("github", kind)
    assert forge.run_on_github(template, forge.push(README), "merge_group").status == "passed"
    pipeline = forge.push({"mine.py": files["mine.py"].replace(*EDITS[kind][0])})
    job = forge.run_on_github(template, pipeline, "merge_group")
    assert (job.status, job.verdict, len(forge.github.comments)) == ("failed", "worse", 1)
    assert f"Tested {pipeline.merge[:12]} against {pipeline.base[:12]}." in job.summary


@pytest.mark.long
def test_a_new_objective_needs_its_label_only_before_the_merge_queue(forge):
    forge.commit("main", SCORE)
    pipeline = forge.push({"mine.py": BAD["mine.py"].replace("memory:lower", "memory:higher")})
    labeled = pipeline._replace(labels=("bug", "swarmlab-accept-metrics"))
    assert run_job(forge, "github", pipeline).status == "failed"
    assert [run_job(forge, host, labeled).status for host in ("github", "gitlab")] == ["passed", "passed"]
    assert forge.run_on_github(read_template("github"), pipeline, "merge_group").status == "passed"


@pytest.mark.parametrize(
    ("change", "inputs", "words"),
    [
        ({"mine.py": "def ("}, "", "There is no report"),
        ({}, "requirements: lost.txt", "has stopped early"),
        ({}, "inconclusive: never", "wanted: fail or warn"),
    ],
    ids=["syntax", "installation", "input"],
)
def test_a_job_without_a_report_replaces_the_verdict(forge, change, inputs, words):
    forge.commit("main", SCORE)
    forge.github.comments.append({"id": 2, "user": BOT, "body": "<!-- swarmlab-ab -->\n### better"})
    job = forge.run_on_github(read_template("github", inputs=inputs), forge.push(change))
    assert (job.status, job.verdict) == ("failed", "")
    assert "No verdict" in read_comment(forge)
    assert words in read_comment(forge)
    assert "(https://example.org/a/b/actions/runs/1)" in read_comment(forge)


@pytest.mark.parametrize("comments", [[], [{"id": 2, "user": BOT, "body": "<!-- swarmlab-ab -->"}]])
def test_the_first_step_writes_only_a_comment_that_exists_and_is_wanted(forge, comments):
    forge.commit("main", SCORE)
    forge.github.comments = [dict(each) for each in comments]
    inputs = f"requirements: lost.txt\ncomment: {'false' if comments else 'true'}"
    assert (
        "'lost.txt', wanted: a file" in forge.run_on_github(read_template("github", inputs=inputs), forge.push({})).log
    )
    assert forge.github.comments == comments


def test_an_older_run_never_writes_last(forge):
    forge.commit("main", SCORE)
    older, newer = forge.push(README), forge.push(BAD)
    run_job(forge, "github", newer)
    comment = read_comment(forge)
    job = run_job(forge, "github", older)
    assert (job.status, job.verdict, read_comment(forge)) == ("passed", "same", comment)
    assert ": worse" in comment


@pytest.mark.parametrize("host", ["github", "gitlab"])
def test_the_pull_request_that_adds_the_plugin_passes(forge, host):
    forge.commit("main", README)
    job = run_job(forge, host, forge.push(SCORE | BAD))
    assert (job.status, job.verdict) == ("passed", "worse")


def write_wheel(folder, name, *needs):
    """Write a package with one empty module. Return its hash."""
    path, info = folder / f"{name}-1.0-py3-none-any.whl", f"{name}-1.0.dist-info"
    lines = ["Metadata-Version: 2.1", f"Name: {name}", "Version: 1.0", *(f"Requires-Dist: {each}" for each in needs)]
    with zipfile.ZipFile(path, "w") as wheel:
        wheel.writestr(f"{name}.py", "")
        wheel.writestr(f"{info}/METADATA", "\n".join(lines))
        wheel.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr(f"{info}/RECORD", "")
    return hashlib.sha256(path.read_bytes()).hexdigest()


UV_EXPORT = """# This file was autogenerated by uv via the following command:
-e .
swarmlab @ git+https://example.invalid/a/swarmlab@0123abc
    # via tariffs
swarmlab-tools==1.0 ; sys_platform == 'never' \\
    --hash=sha256:{tariffs}
tariffs==1.0 \\
    --hash=sha256:{tariffs}
zones==1.0 \\
    --hash=sha256:{zones}
    # via tariffs
"""
PROJECT = '[project]\nname = "own"\nversion = "1"\ndependencies = ["swarmlab"]\n[tool.setuptools]\npy-modules = ["own"]'


@pytest.mark.long
@pytest.mark.parametrize(
    ("text", "encoding", "installed"),
    [
        (UV_EXPORT, "utf-8", "own tariffs zones"),
        (UV_EXPORT.replace("{zones}", "0" * 64), "utf-8", ""),
        ("SwarmLab==0.1.0\r\nzones==1.0\r\n", "utf-16", "zones"),
        ("-e git+ssh://git@example.invalid/a/fork.git@0123abc#egg=swarmlab\nzones==1.0", "utf-8-sig", "zones"),
        ("# Editable install (swarmlab==0.1.0)\n-e /lost/swarmlab\n-r base.txt", "utf-8", "tariffs zones"),
        ("--find-links more\nswarmlab_tools==1.0 --hash=sha256:{tools}", "utf-8", "swarmlab_tools"),
        ("git+file:///lost/swarmlab.git@v0.12.0\ngit+file:///lost/fork#egg=swarmlab\nzones", "utf-8", "zones"),
    ],
    ids=["uv", "wrong-hash", "powershell", "editable-git", "nested", "option", "git"],
)
def test_the_usual_requirements_files_are_installed(forge, text, encoding, installed):
    wheels, project = forge.use_real_pip(), forge.origin
    (project / "ci/more").mkdir(parents=True)
    hashes = {
        "tariffs": write_wheel(wheels, "tariffs", "zones", "swarmlab"),
        "zones": write_wheel(wheels, "zones"),
        "tools": write_wheel(project / "ci/more", "swarmlab_tools"),
    }
    (project / "ci/requirements.txt").write_bytes(text.format(**hashes).encode(encoding))
    (project / "ci/base.txt").write_text("tariffs")
    (project / "pyproject.toml").write_text(PROJECT)
    (project / "own.py").touch()
    words = [forge.tools / "python", "-P", install_requirements.__file__, "ci/requirements.txt"]
    assert bool(subprocess.run(words, cwd=project, env=forge.variables).returncode) == (not installed)
    found = sorted(path.name.partition("-")[0] for path in forge.tools.parent.glob("lib/*/site-packages/*.dist-info"))
    assert found == installed.split()


@pytest.mark.long
@pytest.mark.parametrize("host", ["github", "gitlab"])
def test_a_job_installs_swarmlab_and_a_lock_file(forge, host):
    forge.copy_product()
    digest = write_wheel(forge.use_real_pip(), "zones")
    lock = f"-e ./own\nswarmlab==0.1.0\nzones==1.0 \\\n    --hash=sha256:{digest}"
    forge.commit("main", {"own/pyproject.toml": PROJECT, "own/own.py": ""})
    forge.commit("main", SCORE | {"mine.py": f"{SCORE['mine.py']}import own, zones\n", "requirements.txt": lock})
    template = re.sub("# (requirements: |- python)", r"\1", read_template(host))
    forge.variables["PYTHONPATH"] = site.getsitepackages()[0]  # The libraries, for the environment of the action.
    job = (forge.run_on_github if host == "github" else forge.run_on_gitlab)(template, forge.push(README))
    assert (job.status, job.verdict) == ("passed", "same")
    installed = sorted(path.name.partition("-")[0] for path in forge.tools.parent.glob("lib/*/*/*.dist-info"))
    assert installed == ([] if host == "github" else ["own", "swarmlab", "zones"])
