"""Texts of users that nest: each reader refuses what is too deep or repeats too much, at once and with the place."""

import time
from collections.abc import Callable
from pathlib import Path

import pytest

from swarmlab.api import SwarmlabError
from swarmlab.api.go_template import GoTemplate
from swarmlab.cli.rebalance.commands import _read_plan
from swarmlab.formats.compose.stack_file import read_stack
from swarmlab.formats.notation.errors import CommandError
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.sim.scenarios.scenario_loader import load_scenario

DEEP = 30_000
#: Only the size of the C stack limits the decoder of JSON.
JSON_DEEP = 1_000_000


def multiplied(entry: str, alias: str) -> str:
    """Return YAML with ten anchors. Each repeats the one before it ten times: the last has ten billion values."""
    texts = (f"x{place}: &x{place} {entry % ', '.join([alias % (place - 1)] * 10)}\n" for place in range(1, 11))
    return f"x0: &x0 {{a: b}}\n{''.join(texts)}"


LISTS, MERGES = multiplied("[%s]", "*x%d"), multiplied("{<<: [%s]}", "*x%d")
KUBERNETES = "kind: Pod\nmetadata: {name: a}\nspec: {nodeSelector: *x10}\n"


def read_file(read: Callable[[Path], object], name: str) -> Callable[[str, Path], object]:
    """Return a function that saves a text as `name` and reads it."""

    def run(text: str, folder: Path) -> object:
        (folder / name).write_text(text)
        return read(folder / name)

    return run


stack = read_file(lambda path: read_stack(str(path), "s", {}), "stack.yml")
scenario = read_file(load_scenario, "run.yml")
inventory = read_file(lambda path: open_trace(f"kubernetes:{path}"), "pods.yaml")
trace = read_file(lambda path: open_trace(str(path)), "jobs.json")
plan = read_file(lambda path: _read_plan(str(path)), "plan.json")


def template(text: str, _: Path) -> object:
    return GoTemplate(text).expand({})


@pytest.mark.parametrize(
    ("read", "text", "message"),
    [
        (stack, f"a: 1\nservices: {'[' * DEEP}", "stack.yml:2: nested too deeply"),
        (stack, f"a: 1\nservices: {'{a: ' * DEEP}", "stack.yml:2: nested too deeply"),
        (stack, "\n".join(" " * place + "a:" for place in range(1500)), "nested too deeply"),
        (stack, f"x: {'[' * 200}{']' * 200}\n", "stack.yml:1: nested too deeply"),
        (stack, "a: 1\nx: &x [1, *x]\n", "stack.yml:2: nested too deeply"),
        (stack, "a: 1\nx: &x {<<: *x}\n", "stack.yml:2: nested too deeply"),
        (stack, f"{LISTS}services: {{a: *x10}}\n", "the aliases repeat too many values"),
        (stack, f"{MERGES}services: {{a: *x10}}\n", "the aliases repeat too many values"),
        (stack, f"services: {{a: {{image: '{'${A:-' * DEEP}{'}' * DEEP}'}}}}\n", "variables nested too deeply"),
        (scenario, f"a: {'[' * DEEP}", "nested too deeply"),
        (scenario, MERGES, "the aliases repeat too many values"),
        (inventory, f"kind: Pod\na: {'[' * DEEP}", "nesting depth"),
        (inventory, f"kind: Pod\na: {'[' * 200}{']' * 200}\n", "nested too deeply"),
        (inventory, LISTS + KUBERNETES, "the aliases repeat too many values"),
        (inventory, MERGES + KUBERNETES, "the aliases repeat too many values"),
        (inventory, f'{{"kind": "Pod", "a": {"[" * JSON_DEEP}', "pods.yaml: nested too deeply"),
        (trace, f'{{"format": "swarmlab-trace", "a": {"[" * JSON_DEEP}', "jobs.json: JSON that is nested too deeply"),
        (trace, f'[{{"arrival": {"[" * JSON_DEEP}', "jobs.json: JSON that is nested too deeply"),
        (plan, "[" * JSON_DEEP, "plan.json: Stack overflow"),
        (template, f"{{{{{'(' * DEEP}1{')' * DEEP}}}}}", "nested too deeply"),
        (template, f"{'{{if 1}}' * DEEP}{'{{end}}' * DEEP}", "nested too deeply"),
        (template, f"{{{{1{' | print' * 2000}}}}}", "nested too deeply"),
    ],
    ids=lambda value: value[:30] if isinstance(value, str) else None,
)
def test_endless_nesting_is_refused(
    read: Callable[[str, Path], object], text: str, message: str, tmp_path: Path
) -> None:
    """No reader ends with a traceback, or reads for minutes."""
    begin = time.process_time()
    with pytest.raises((SwarmlabError, CommandError, ValueError), match=message):
        read(text, tmp_path)
    assert time.process_time() - begin < 60


def test_ordinary_depth_and_aliases_are_read(tmp_path: Path) -> None:
    """Hundreds of services may share one long mapping, and defaults may have defaults."""
    shared = "x-env: &env {" + ", ".join(f"K{number}: v" for number in range(100)) + "}\n"
    services = "".join(
        f"  s{number}: {{image: '${{A:-${{B:-img}}}}', environment: {{<<: *env}}}}\n" for number in range(300)
    )
    found = stack(f"{shared}services:\n{services}", tmp_path)
    assert len(found.services) == 300
    assert len(found.services[-1].spec.task.container.env) == 100
