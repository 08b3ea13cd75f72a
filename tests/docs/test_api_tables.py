"""The API tables are generated from docstrings, and cover every public attribute and parameter."""

import ast
import importlib
import re

import pytest
from docs.manual import ROOT
from docs.test_reference import FOR_HOSTS

from swarmlab import plugin

SOURCE = """
class Sample:
    #: Cores. Since plugin API 1.2.
    cpus: float
    memory: int

    def count(self, service: str = "web") -> int: ...
"""


@pytest.fixture
def docstrings(monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "docs")
    return importlib.import_module("tables.docstrings")


def test_a_missing_docstring_fails_the_generation(docstrings, tmp_path, monkeypatch) -> None:
    (tmp_path / "half_documented.py").write_text(SOURCE)
    monkeypatch.syspath_prepend(tmp_path)
    cpus, memory, count = docstrings.find_definition("half_documented", "Sample").list_members()
    assert (cpus.paragraphs, cpus.since, count.signature) == (["Cores."], "API 1.2", 'count(service="web")')
    for member in (memory, count):
        with pytest.raises(ValueError, match=rf"{member.name} \(half_documented, line \d\) is undocumented"):
            _ = member.paragraphs


def test_each_public_attribute_of_the_plugin_api_is_documented(docstrings) -> None:
    exports = [docstrings.find_definition("swarmlab.plugin", name) for name in plugin.__all__ if name not in FOR_HOSTS]
    classes = [each for each in exports if isinstance(each.node, ast.ClassDef) and ".plugin." in each.module]
    assert classes
    assert not [(each.name, member.name) for each in classes for member in each.list_members() if not member.docstring]


def test_each_strategy_with_parameters_has_a_table() -> None:
    page = (ROOT / "docs/reference/built-in-strategies.md").read_text()
    listed = " ".join(re.findall(r"generated: built_ins\.parameters (.+) -->", page)).split()
    assert sorted(listed) == sorted(info.name for info in plugin.Host.load("spread").strategies() if info.parameters)
