"""The samples of the README and of the plugin guide do what those pages say."""

import re
from pathlib import Path

import pytest
from docs.manual import DocFile, Reader, read_page
from support.command_line import run_command

from swarmlab.cli.laboratory.ab import commands, tables
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.plugin_host.host import Host

ROOT = Path(__file__).resolve().parent.parent
README = (ROOT / "README.md").read_text()
REJOIN = ROOT / "examples/scenarios/rejoin.yml"


@pytest.fixture
def _files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for step in (*read_page(ROOT / "README.md"), *read_page(ROOT / "docs/guides/plugins.md")):
        if isinstance(step, DocFile):
            Path(step.name).parent.mkdir(exist_ok=True)
            Path(step.name).write_text(step.text)


@pytest.mark.usefixtures("_files")
@pytest.mark.parametrize("plugins", [(), ("./refill.py",)])
@pytest.mark.quick
def test_only_the_plugin_refills_the_returned_node(plugins: tuple[str, ...]) -> None:
    result = simulate(Run(workload="shop.yml", strategy="spread", plugins=plugins, metrics=("moves",)))
    assert (result.metrics["moves"], min(tasks[-1] for tasks in result.heat)) == ((1, 1) if plugins else (0, 0))


@pytest.mark.usefixtures("_files")
def test_the_plugin_keeps_packed_services_apart() -> None:
    result = simulate(Run(workload="shop.yml", strategy="binpack", plugins=("./apart.py",), metrics=("tasks",)))
    assert sorted(tasks[-1] for tasks in result.heat) == [0, 0, 2, 4]


@pytest.mark.usefixtures("_files")
@pytest.mark.quick
def test_rebalance_refills_the_returned_node() -> None:
    result = simulate(Run(workload="shop.yml", strategy="rebalance", metrics=("moves",)))
    assert (result.metrics["moves"], min(tasks[-1] for tasks in result.heat)) == (1, 1)


def test_the_figures_of_the_returning_node_are_those_of_their_command(tmp_path: Path, monkeypatch) -> None:
    [(moves, gain, command)] = re.findall(r"Rebalancing the .* (\d+) moves.* ([\d.]+) % less.*`swarmlab (.+)`", README)
    with Reader(tmp_path, monkeypatch):
        report = run_command(command.split()).out
    assert f"at the cost of {moves} moves" in report
    assert re.findall(r"(?m)^CPU imbalance .* -([\d.]+)%", report) == [gain]


@pytest.mark.usefixtures("_files")
@pytest.mark.quick
def test_the_plugin_passes_its_ab_test() -> None:
    result = run_command(["ab", "--jobs=1", "--seeds=4", "--candidate-plugin=./refill.py", f"--workload={REJOIN}"])
    assert (result.code, "spread + refill is better than spread" in result.out) == (0, True), result


@pytest.mark.usefixtures("needs_solver")
@pytest.mark.quick
def test_the_four_strategies_are_compared() -> None:
    [command] = re.findall(r"(?m)^swarmlab (ab --candidate binpack .*)", README)
    result = run_command(
        [*command.split(), "--jobs=1", "--seeds=2", "--workload=poisson:rate=1/s,tasks=6", "--cluster=3x8cpu/32GiB"]
    )
    assert re.search(r"(?m)^METRIC +spread +binpack +optimal +rebalance$", result.out), result
    [(spread, binpack)] = re.findall(r"(?m)^active node count +([\d.]+) +([\d.]+)", result.out)
    assert float(binpack) < float(spread)


def test_the_table_of_strategies_is_complete() -> None:
    page = (ROOT / "docs/reference/built-in-strategies.md").read_text()
    section = page.partition("## All strategies\n")[2].partition("\n## ")[0]
    listed = re.findall(r"(?m)^\| \[?`([a-z-]+)`", section)
    assert sorted(listed) == sorted(info.name for info in Host.load("spread").strategies())


def test_the_index_of_the_manual_lists_every_page() -> None:
    docs = ROOT / "docs"
    linked = set(re.findall(r"\]\(([\w/-]+\.md)\)", (docs / "README.md").read_text()))
    pages = [page for page in docs.glob("*/*.md") if page.parent.name != "changelogs"]
    assert linked == {page.relative_to(docs).as_posix() for page in pages}


@pytest.mark.long
def test_the_four_strategies_fit_a_terminal(monkeypatch, capsys) -> None:
    reports = []
    monkeypatch.setattr(commands, "print_report", lambda report, _: reports.append(report))
    [command] = re.findall(r"(?m)^swarmlab (ab --candidate binpack .*)", README)
    assert run_command(command.split()).code == 0
    [report] = reports
    assert [one.verdict for one in report.comparisons] == ["better"] * 3
    monkeypatch.setattr(tables, "on_terminal", lambda: True)
    for width in 80, 120:
        monkeypatch.setenv("COLUMNS", str(width))
        tables.print_report(report, "table")
        lines = capsys.readouterr().out.splitlines()
        assert (len(lines) < 24, max(map(len, lines)) <= width) == (True, True), lines
