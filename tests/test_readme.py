"""The README's samples do what the README says."""

import re
from pathlib import Path

import pytest
from command_line import run_command

from swarmlab.experiment.runs import Run
from swarmlab.experiment.simulate import simulate
from swarmlab.plugin import Host
from swarmlab.sim import run_scenario

ROOT = Path(__file__).resolve().parent.parent
README = (ROOT / "README.md").read_text()


def _python_block(marker: str) -> str:
    blocks = re.findall(r"```python[^\n]*\n(.*?)```", README, re.DOTALL)
    [block] = [block for block in blocks if marker in block]
    return block


def test_simulated_cluster_in_five_lines(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    """It runs from the project's folder and prints where the tasks are, and the two moves."""
    monkeypatch.chdir(ROOT)
    sample = _python_block("run_scenario")
    assert len([line for line in sample.splitlines() if line.strip()]) <= 5
    exec(compile(sample, "README.md", "exec"), {})
    assert capsys.readouterr().out == "{'w1': 1, 'w2': 1, 'w3': 1, 'w4': 1} 2\n"


def test_strategy_in_fifteen_lines(tmp_path: Path) -> None:
    """It is at most fifteen lines, loads from a file as it stands, and places a scenario's tasks."""
    sample = _python_block("class Roomiest")
    assert len([line for line in sample.splitlines() if line.strip()]) <= 15
    file = tmp_path / "roomiest.py"
    file.write_text(sample)
    result = run_scenario(ROOT / "examples/scenarios/rejoin.yml", f"{file}:Roomiest", seed=1)
    assert sum(result.tasks["api"].values()) == 6


def test_the_strategy_gives_each_task_of_its_example_an_empty_node(tmp_path: Path) -> None:
    (file := tmp_path / "roomiest.py").write_text(_python_block("class Roomiest"))
    [megabytes] = re.findall(r"--name api --replicas 3 --reserve-memory (\d+)M", (ROOT / "README.md").read_text())
    workload = f"poisson:tasks=3,batch=3,lifetime=endless,cpu=0,memory={megabytes}MiB"
    result = simulate(Run(workload=workload, cluster="4x4cpu/64GiB", strategy=f"{file}:Roomiest", metrics=("tasks",)))
    assert sorted(tasks[-1] for tasks in result.heat) == [0, 1, 1, 1]


def test_tables_name_what_is_shipped() -> None:
    """The table of strategies is that of the host, and the table of hooks that of the hook specifications."""
    strategies = re.findall(
        r"^\| `([a-z-]+)` \|", (ROOT / "docs/laboratory/shipped-strategies.md").read_text(), re.MULTILINE
    )
    assert sorted(strategies) == sorted(info.name for info in Host.load("spread").strategies())
    hooks = dict(
        re.findall(
            r"^\| `(swarmlab_\w+)\(([^)]*)\)` \|", (ROOT / "docs/reference/plugin-api.md").read_text(), re.MULTILINE
        )
    )
    from swarmlab.plugin import hookspecs

    wanted = {
        name: ", ".join(function.__code__.co_varnames[: function.__code__.co_argcount])
        for name, function in vars(hookspecs).items()
        if name.startswith("swarmlab_")
    }
    assert hooks == wanted


@pytest.mark.parametrize("text", [README, (ROOT / "docs/README.md").read_text(), None], ids=["readme", "docs", "help"])
def test_each_front_page_has_the_same_sentence_and_headings(text: str | None) -> None:
    text = text or run_command(["--help"]).out
    lines = [line.lstrip("# ") for line in text.splitlines() if line]
    assert (
        lines[1].strip("*")
        == "swarmlab is a laboratory for cluster scheduling whose strategies also run real clusters."
    )
    headings = ["The laboratory", "The cluster that you have", "A cluster of its own"]
    assert [line for line in lines if line in headings] == headings


def test_the_index_of_the_manual_lists_every_page() -> None:
    docs = ROOT / "docs"
    linked = set(re.findall(r"\]\(([\w/-]+\.md)\)", (docs / "README.md").read_text()))
    assert linked == {page.relative_to(docs).as_posix() for page in docs.glob("*/*.md")}
