"""The CI gate judges each kind of pull request to each hook."""

# Some cases use OR-Tools.

import json
from textwrap import dedent

import pytest
from laboratory.ab.gate_matrix import HEAD, ROWS, list_pull_requests
from laboratory.ab.test_regression_tests import pull_request  # noqa: F401 - a fixture
from support.command_line import run_command

from swarmlab.plugin_host.hooks.hook_implementations import HOOK_SPECS

#: The methods of a strategy that decide.
METHODS = {"score", "place", "rebalance", "score_removals"}
#: These hooks only offer the code of a package under its names.
REGISTERING_HOOKS = {"swarmlab_register_plugins", "swarmlab_register_strategies"}
PASSES, FAILS = {"better", "same"}, {"worse", "unjudged change"}
#: {kind of pull request: the results that are right}
RIGHT_RESULTS = {
    "comment": {"same"},
    "inverted": FAILS,  # The hook does the opposite.
    "relaxed": FAILS,  # A rule is lost.
    "hidden": FAILS,  # It is inverted, and so is the definition that would show that.
    "redefined": {"same"},  # Only a definition or a model changes.
    "corrected": {"same"},  # The same, with the label swarmlab-accept-metrics.
    "intended": PASSES,  # A rule changes, with that label.
    "emptied": FAILS,
    "deleted": FAILS,
}
#: The cells that each CI run has: one for each hook that defines a number.
SLOW_CELLS = {
    *("cost/inverted", "hard-terms/relaxed", "soft-terms/redefined", "usage/redefined"),
    *("speed/redefined", "speed/deleted", "start-delay/corrected", "metrics/redefined", "measure/deleted"),
}
#: Only these changes leave code that cannot run. For any other, an error would be the gate's own.
INVALID_CELLS = {
    "filter/emptied",
    "queue/deleted",
    "options/emptied",
    "options/deleted",
    "Strategy.score/deleted",
    "Strategy.place/deleted",
}


def list_cells():
    for name, row in ROWS.items():
        for kind, code in list_pull_requests(row):
            cell = f"{name}/{kind}"
            mark = pytest.mark.slow if cell in SLOW_CELLS else pytest.mark.long(anywhere=True)
            yield pytest.param(name, kind, code, id=cell, marks=mark)


@pytest.mark.quick
def test_each_hook_has_a_row():
    assert {row.hook for row in ROWS.values()} == (HOOK_SPECS.keys() - REGISTERING_HOOKS) | METHODS
    assert all(row.edits for row in ROWS.values())
    assert {cell.id for cell in list_cells()} >= SLOW_CELLS | INVALID_CELLS


def run_gate(flags):
    """Return the result of the templates' command. It runs more seeds only if the report asks for them."""
    for seeds in 2, 6, 30:
        words = "ab -q -ojson --jobs=1 --skip-estimates --baseline-ref=HEAD --allow-new"
        result = run_command([*words.split(), *flags, f"--seeds={seeds}"])
        if result.code == 7:
            return "error", result.err
        [comparison] = json.loads(result.out)["comparisons"]
        if comparison.get("basis") in ("unjudged change", "untested"):
            return comparison["basis"], comparison["summary"]
        if comparison["verdict"] != "inconclusive":
            break
    return comparison["verdict"], comparison["summary"]


@pytest.mark.parametrize(("name", "kind", "code"), list(list_cells()))
def test_the_gate_judges_the_pull_request(pull_request, name, kind, code):  # noqa: F811
    row = ROWS[name]
    workload = "mine.csv" if row.workload.startswith("job,") else "mine.yml"
    old = HEAD + dedent(row.code)
    pull_request({"mine.py": old, workload: row.workload}, old, HEAD + code)
    label = ["--accept-metrics"] if kind in ("corrected", "intended") else []
    result, text = run_gate([*row.flags.split(), f"--workload={workload}", *label])
    assert result in ({"error"} if f"{name}/{kind}" in INVALID_CELLS else RIGHT_RESULTS[kind]), text
