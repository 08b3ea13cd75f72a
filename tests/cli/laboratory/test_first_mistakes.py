"""Messages for the usual mistakes of a first experiment."""

import pytest
from support.command_line import run_command

from swarmlab.api import InvalidSpec
from swarmlab.cli.laboratory.ab.tables import wrap_with_units
from swarmlab.laboratory.python_run import run_workload


@pytest.mark.parametrize("name", ["horizon", "warmup", "checkpoint", "move_time", "preemption_cost"])
def test_a_duration_needs_a_unit(name):
    with pytest.raises(InvalidSpec, match=f"{name} is 600, wanted: a string with a unit"):
        run_workload("poisson", "1x1cpu/1GiB", **{name: 600})


@pytest.mark.parametrize("names", ["spread,binpack", "spred, binpack", "./a.py,./b.py"])
def test_a_list_of_candidates_leads_to_the_repeated_flag(names):
    error = run_command(["ab", "--candidate", names]).err
    assert "repeat the flag" in error
    assert "Searched" not in error


def test_metrics_leads_to_their_list():
    assert "'swarmlab help metrics'" in run_command(["metrics"]).err


def test_a_number_keeps_its_unit_at_any_width():
    text = "CPU imbalance is 39.8 % instead of 41 %, and the wait is 12 min"
    for width in range(10, 70):
        lines = wrap_with_units(text, width)
        assert " ".join(lines) == text
        assert not any(line[-1].isdigit() for line in lines)


def test_a_name_with_a_space_is_no_list():
    assert "did you mean spread" in run_command(["ab", "--candidate", "spread "]).err
