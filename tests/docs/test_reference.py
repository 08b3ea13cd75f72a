"""The reference is complete: it has each key of scenarios, each export for authors, and each package."""

import inspect
import re

import pytest
from docs.manual import ROOT
from support.command_line import run_command

from swarmlab import laboratory, plugin, testing
from swarmlab.sim.scenarios.scenario import ScenarioObject

REFERENCE = ROOT / "docs/reference"
#: Exports of `swarmlab.plugin` that authors do not need: the last group of its `__all__`.
FOR_HOSTS = set(re.findall(r'"(\w+)"', inspect.getsource(plugin).partition("# For programs that host")[2]))


@pytest.mark.parametrize("entry", ScenarioObject.__subclasses__(), ids=lambda entry: entry.__name__)
def test_each_object_of_scenarios_has_a_table_with_all_its_keys(entry) -> None:
    sections = (REFERENCE / "scenario-files.md").read_text().split("\n## ")
    tables = [tuple(re.findall(r"(?m)^\| \[?`([\w-]+)", section)) for section in sections]
    assert entry.__struct_encode_fields__ in tables


@pytest.mark.parametrize("module", [laboratory, plugin, testing], ids=lambda module: module.__name__)
def test_each_export_for_authors_is_in_the_reference(module) -> None:
    text = (REFERENCE / "python.md").read_text()
    documented = set(re.findall(r"(?:`|```text\n)(\w+)[`(]", text))
    assert not set(module.__all__) - FOR_HOSTS - documented


def test_the_architecture_names_each_package_and_only_paths_that_exist() -> None:
    text = (ROOT / "docs/internals/architecture.md").read_text()
    packages = [path.parent.name for path in ROOT.glob("swarmlab/*/__init__.py")]
    assert not [name for name in packages if f"`{name}`" not in text]
    text += (ROOT / "docs/internals/contributing.md").read_text()
    paths = re.findall(r"`((?:swarmlab|strategies|tests)/[\w/.]+)`", text)
    assert paths
    assert not [path for path in paths if not (ROOT / path).exists()]


@pytest.mark.parametrize(
    ("row", "words", "text"),
    [
        ("`ab --seeds`, `--windows`", "ab --candidate binpack --seeds NUMBER", ""),
        ("managers of a scenario", "sim run --scenario input", "{until: 1m, managers: NUMBER}"),
        ("`count` of one row", "trace info csv:input", "arrival,lifetime,cpus,count\n0,5,1,NUMBER\n"),
    ],
)
def test_a_limit_without_a_constant_is_that_of_the_error(row, words, text, tmp_path, monkeypatch) -> None:
    """docs/tables/limits.py repeats these numbers."""
    [shown] = re.findall(rf"(?m)^\| {row} \| ([\d,]+) ", (REFERENCE / "limits.md").read_text())
    limit = int(shown.replace(",", ""))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "input").write_text(text.replace("NUMBER", str(limit + 1)))
    result = run_command(words.replace("NUMBER", str(limit + 1)).split())
    assert re.search(rf"\b1 to {limit}\b", result.err), result.err
