"""The manual is true: its commands work, its links lead somewhere, and its generated pages are those of the code."""

import re
import shlex
import stat
import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path

import pytest
from compat.releases import RELEASES
from docs.manual import KUBERNETES, PAGES, ROOT, DocCommand, Reader, read_page
from docs.release_notes import ARCHIVED, CHANGELOG, UNRELEASED, read_release_notes
from support.kubernetes.builders import node
from support.suite.parts import SOLVER_WORDS

from swarmlab.cli.main import build_call

RUN = [page for page in PAGES if any(isinstance(step, DocCommand) and not step.reason for step in read_page(page))]
#: Pages with many simulations, which are left to `make long`.
LONG = {
    *("cost-functions", "custom-rebalancers", "monitoring", "raw-results", "simulate-your-cluster", "utilization"),
    *("workloads", "benchmarks", "built-in-strategies", "call-model", "statistics"),
    *("autoscaling", "batch-jobs", "job-queues", "paper-experiment", "slurm", "start-delays", "tuning"),
}


def to_case(page: Path) -> object:
    """Return a case that may run beside the other pages. So no two pages may publish the same port."""
    marks = [pytest.mark.xdist_group(page.name)]
    if page.stem in LONG:
        marks.append(pytest.mark.long)
    steps = [step for step in read_page(page) if not getattr(step, "reason", "")]
    if any(SOLVER_WORDS.search(step.text) or "cost" in step.text for step in steps):
        marks.append(pytest.mark.solver)  # It may use OR-Tools.
    return pytest.param(page, id=page.stem, marks=marks)


@pytest.mark.timeout(900)  # A page may have several whole comparisons.
@pytest.mark.parametrize("page", [to_case(page) for page in RUN])
def test_commands_of_a_page_work_in_their_order(page: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Reader(tmp_path, monkeypatch) as reader:
        for step in read_page(page):
            if not isinstance(step, DocCommand) or not step.reason:
                reader.do(step)


@pytest.mark.parametrize(
    ("shown", "is_right"),
    [
        ("moves: 12\nweb: w1 w2\nbetter", True),
        ("...\nweb: w1\nw2\n...", True),
        ("moves: 12\n...\nbetter", True),
        ("moves: 13\n...", False),
        ("moves: 1\n...", False),
        ("...\nw1 w2\n...", False),
        ("moves: 12\nbetter", False),
        ("moves: 12", False),
        ("...\nbetter\n...\nmoves: 12\n...", False),
    ],
)
def test_shown_output_must_be_the_real_one(shown: str, is_right: bool, tmp_path: Path, monkeypatch) -> None:
    page = tmp_path / "page.md"
    page.write_text(f"```sh\ntrue\nprintf 'moves:  12\\nweb: w1 w2\\nbetter\\n'\n```\n\n```text output\n{shown}\n```\n")
    first, last = read_page(page)
    with Reader(tmp_path, monkeypatch) as reader:
        reader.do(first)
        with nullcontext() if is_right else pytest.raises(AssertionError, match="The page shows"):
            reader.do(last)


@pytest.mark.parametrize("before", ["It prints:", "```sh minutes\ntrue\n```", "```python\npass\n```"])
def test_output_that_nothing_would_compare_is_refused(before: str, tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    page.write_text(f"{before}\n```text output\nbetter\n```\n")
    with pytest.raises(AssertionError, match="must follow commands that are run"):
        list(read_page(page))


ON_KUBERNETES = [page for page in PAGES if any(getattr(step, "reason", "") == KUBERNETES for step in read_page(page))]


@pytest.mark.long
@pytest.mark.parametrize("page", ON_KUBERNETES, ids=lambda page: page.stem)
def test_commands_for_kubernetes_work_in_their_order(page, kubernetes, tmp_path, monkeypatch) -> None:
    """The cluster has the nodes of `.ci/kubernetes start`."""
    kubernetes.create(*(node(f"node-{number}") for number in range(1, 5)))
    monkeypatch.setenv("PATH", kubernetes.environment()["PATH"])
    with Reader(tmp_path, monkeypatch) as reader:
        for step in read_page(page):
            if not isinstance(step, DocCommand) or step.reason == KUBERNETES:
                reader.do(step)


def test_commands_that_cannot_run_here_are_parsed() -> None:
    parsed = 0
    for page in PAGES:
        for step in read_page(page):
            if isinstance(step, DocCommand) and step.reason and step.text.startswith("swarmlab"):
                build_call(shlex.split(step.text)[1:])
                parsed += 1
    assert parsed


def test_archives_of_a_state_directory_are_for_their_owner_alone(tmp_path: Path) -> None:
    """They contain the keys of the cluster."""
    state = tmp_path / "lib" / "swarmlab"
    state.mkdir(parents=True)
    (state / "keys.json").write_text("{}")
    steps = [step.text for page in PAGES for step in read_page(page) if isinstance(step, DocCommand)]
    for number, text in enumerate(step for step in steps if re.search(r"\btar .*-c", step)):
        folder = tmp_path / str(number)
        folder.mkdir()
        subprocess.run(text.replace("/var/lib", str(state.parent)), shell=True, check=True, cwd=folder, umask=0o022)
        assert [stat.S_IMODE(path.stat().st_mode) for path in folder.iterdir()] == [0o600], text
    assert (tmp_path / "0").exists()


def test_the_generated_pages_are_those_of_the_code() -> None:
    """`python docs/write_pages.py` writes them."""
    subprocess.run([sys.executable, ROOT / "docs/write_pages.py", "--check"], check=True)


def test_links_lead_to_a_page_and_its_heading() -> None:
    pages = [*PAGES, CHANGELOG, *ARCHIVED, *sorted(ROOT.glob("examples/**/README.md"))]
    headings = {page: {_anchor(line) for line in _headings(page)} for page in pages}
    wrong = []
    for page in pages:
        for target in re.findall(r"\]\(([^)\s]+)\)", page.read_text()):
            path, _, anchor = target.partition("#")
            if "://" in path:
                continue
            other = (page.parent / path).resolve() if path else page
            if not other.exists() or (anchor and anchor not in headings.get(other, ())):
                wrong.append(f"{page.relative_to(ROOT)}: {target}")
    assert not wrong, "\n".join(wrong)


def test_each_release_of_the_changelog_has_the_same_headings() -> None:
    for notes in read_release_notes():
        found = re.findall(r"^#+ (.+)$", notes.text, re.MULTILINE)
        assert found == [name for name in ("Upgrading", "Added", "Changed", "Fixed") if name in found], notes.version


def test_each_release_begins_with_a_short_paragraph_on_who_must_act() -> None:
    for notes in read_release_notes():
        introduction = notes.text.partition("\n#")[0].strip()
        assert re.fullmatch(r"[A-Z][^\n]+(\n[^\n]+){0,3}", introduction), notes.version


def test_the_changelog_has_two_releases_and_links_to_the_others() -> None:
    releases = read_release_notes()
    assert [notes.page for notes in releases[:2]] == [CHANGELOG, CHANGELOG]
    assert [notes.page.name for notes in releases[2:]] == [f"{notes.version}.md" for notes in releases[2:]]
    listed = CHANGELOG.read_text().partition("\n## Earlier releases\n\n")[2].splitlines()
    assert listed == [f"* [{one.version}](docs/changelogs/{one.version}.md) ({one.date})" for one in releases[2:]]


def test_each_release_has_the_date_of_its_last_commit() -> None:
    commits = {release.version: release.commit for release in RELEASES}
    newest, *earlier = read_release_notes()
    for notes in earlier if newest.date == UNRELEASED else [newest, *earlier]:
        command = ["git", "log", "-1", "--format=%cs", commits[notes.version], "--"]
        found = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
        if found.returncode:
            pytest.skip(f"the Git history lacks release {notes.version}")
        assert notes.date == found.stdout.strip(), notes.version


def _headings(page: Path) -> list[str]:
    return re.findall(
        r"^#+ (.+)$", re.sub(r"^```.*?^```", "", page.read_text(), flags=re.MULTILINE | re.DOTALL), re.MULTILINE
    )


def _anchor(heading: str) -> str:
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")
