"""The README's samples do what the README says."""

import re
from pathlib import Path

import pytest
from command_line import run_command
from docs.manual import Reader

from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.plugin import Host

ROOT = Path(__file__).resolve().parent.parent
README = (ROOT / "README.md").read_text()


@pytest.fixture
def _files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name, text in re.findall(r"```(?:python|yaml) (\S+)\n(.*?)```", README, re.DOTALL):
        assert text.startswith(f"# {name}")
        Path(name).write_text(text)


@pytest.mark.usefixtures("_files")
@pytest.mark.parametrize("plugins", [(), ("./refill.py",)])
def test_only_the_plugin_refills_the_returned_node(plugins: tuple[str, ...]) -> None:
    result = simulate(Run(workload="shop.yml", strategy="spread", plugins=plugins, metrics=("moves",)))
    assert (result.metrics["moves"], min(tasks[-1] for tasks in result.heat)) == ((1, 1) if plugins else (0, 0))


@pytest.mark.usefixtures("_files")
def test_the_plugin_keeps_packed_services_apart() -> None:
    result = simulate(Run(workload="shop.yml", strategy="binpack", plugins=("./apart.py",), metrics=("tasks",)))
    assert sorted(tasks[-1] for tasks in result.heat) == [0, 0, 2, 4]


def test_the_figures_of_the_returning_node_are_those_of_their_command(tmp_path: Path, monkeypatch) -> None:
    [(moves, gain, command)] = re.findall(r"A node returns.* (\d+) moves.* ([\d.]+) % less.*`swarmlab (.+)`", README)
    with Reader(tmp_path, monkeypatch):
        report = run_command(command.split()).out
    assert f"at the cost of {moves} moves" in report
    assert re.findall(r"(?m)^CPU imbalance .* -([\d.]+)%", report) == [gain]


def test_tables_name_what_is_shipped() -> None:
    """The table of strategies is that of the host, and the table of hooks that of the hook specifications."""
    strategies = re.findall(
        r"^\| `([a-z-]+)` \|", (ROOT / "docs/reference/built-in-strategies.md").read_text(), re.MULTILINE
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


def test_the_index_of_the_manual_lists_every_page() -> None:
    docs = ROOT / "docs"
    linked = set(re.findall(r"\]\(([\w/-]+\.md)\)", (docs / "README.md").read_text()))
    assert linked == {page.relative_to(docs).as_posix() for page in docs.glob("*/*.md")}
