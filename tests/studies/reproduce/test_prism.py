"""Benchmark "prism": its instances, the proven optimum, and programs that break its rules."""

import itertools
import json
from fractions import Fraction
from pathlib import Path

import pytest

from swarmlab.api import InvalidSpec, PluginError
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import main
from swarmlab.laboratory.experiment.runs import CandidateLimits
from swarmlab.studies.reproduce.prism import (
    PlacedModel,
    PrismInstance,
    make_instances,
    place_greedily,
    pressure,
    score,
    solve_instance,
)
from swarmlab.studies.reproduce.prism_program import run_program


def test_seed_program_has_its_published_score() -> None:
    instances = make_instances()
    assert len(instances) == 50
    assert score([pressure(instance, place_greedily(instance)) for instance in instances]) == pytest.approx(
        21.892, abs=5e-4
    )


def test_optimum_is_the_best_of_all_placements() -> None:
    """Three GPUs, and five models of each drawn instance."""
    for instance in make_instances(3, seed=1):
        small = PrismInstance(3, instance.models[:5])
        found = solve_instance(small)
        pressures = []
        for choice in itertools.product(range(3), repeat=5):
            try:
                pressures.append(pressure(small, choice))
            except InvalidSpec:
                continue
        assert pressure(small, found.choice) == found.bound == min(pressures)


def test_pressure_by_hand() -> None:
    """2520 is the common multiple of all targets: 8 requests per 5 on 80 - 30 GB, and 1 per 7 on 80 - 10 GB."""
    instance = PrismInstance(2, (PlacedModel(30, 8, 5), PlacedModel(10, 1, 7)))
    assert pressure(instance, (0, 1)) == Fraction(2520 * 8, 5 * 50)
    assert pressure(instance, (0, 0)) == Fraction(2520 * (8 * 7 + 5), 35 * 40)


def program(folder: Path, body: str) -> Path:
    path = folder / "program.py"
    path.write_text(f"import os, subprocess\ndef compute_model_placement(gpu_num, models):\n    {body}\n")
    return path


def test_program_of_the_benchmark_gets_its_score(tmp_path: Path) -> None:
    """Two models on each GPU, in the order of the list. What the program prints has no effect."""
    body = "print(7); return {gpu: models[2 * gpu : 2 * gpu + 2] for gpu in range(gpu_num)}"
    instances = make_instances(5)
    expected = [pressure(one, tuple(at // 2 for at in range(len(one.models)))) for one in instances]
    assert list(run_program(program(tmp_path, body), instances, CandidateLimits())) == expected


@pytest.mark.parametrize(
    ("body", "why"),
    [
        ("return {0: models[1:]}", "instance 0: model_0 is placed 0 times, wanted: once"),
        ("return {0: models}", "instance 0: GPU 0 holds 293 GB, wanted: 80"),
        ("return dict(enumerate([model] for model in models))", "instance 0: a model is on GPU 8, wanted: from 0 to 7"),
        ("return 1 / 0", "instance 0: ZeroDivisionError: division by zero"),
        ("os._exit(0)", "instance 0: ended its process with exit code 0"),
        ("subprocess.run(['true'])", "instance 0: PermissionError"),
    ],
)
def test_program_that_breaks_a_rule_gets_no_score(tmp_path: Path, body: str, why: str) -> None:
    with pytest.raises(PluginError) as caught:
        list(run_program(program(tmp_path, body), make_instances(1), CandidateLimits()))
    assert why in str(caught.value)


@pytest.mark.long
def test_command_shows_which_published_scores_are_above_the_bound(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["reproduce", "adrs-prism", "--quiet", "--jobs", "1", "-o", "json"]) == Exit.OK
    rows = {row["program"]: row for row in json.loads(capsys.readouterr().out)}
    assert (rows["seed program"]["score"], rows["optimum"]["score"]) == (21.892, 26.256)
    assert rows["optimum"]["optimal"] == rows["optimum"]["instances"] == 50
    assert [name for name, row in rows.items() if row["above_bound"]] == ["AdaEvolve", "EvoX"]
