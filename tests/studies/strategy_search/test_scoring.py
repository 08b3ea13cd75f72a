"""The score of a candidate: equal is 0.5, it rises steadily, and no part can win alone."""

import pytest

from swarmlab.laboratory.experiment.meters.measures import measure_of
from swarmlab.studies.strategy_search.scoring import default_measures, score_candidate


def score(metric, baseline, candidate):
    return score_candidate([measure_of(metric)], [{metric: baseline}], [{metric: candidate}]).combined


@pytest.mark.parametrize(
    ("metric", "worst_to_best"),
    [
        ("waiting", [30, 10, 9.9, 2, 1.9, 0]),
        ("moves", [1000, 10, 9, 0]),
        ("allocation_gpu", [0.2, 0.8, 0.81, 0.99, 1.0]),
        ("inflation", [0.5, 1.0, 1.01, 3.0]),
    ],
)
@pytest.mark.parametrize("baseline", [0, 0.9])
def test_the_score_rises_with_each_improvement(metric, worst_to_best, baseline):
    scores = [score(metric, baseline, value) for value in worst_to_best]
    assert scores == sorted(set(scores))
    assert 0 < scores[0] < scores[-1] < 1
    assert score(metric, baseline, baseline) == 0.5


def test_tiny_differences_hardly_count():
    assert score("waiting", 0, 0.001) == pytest.approx(0.5, abs=0.01)
    assert score("disruption", 0, 0.001) == pytest.approx(0.5, abs=0.03)


def test_half_the_loss_is_two_thirds():
    assert score("waiting", 200, 100) == pytest.approx(2 / 3, abs=0.001)
    assert score("allocation_cpu", 0.0, 0.5) == pytest.approx(2 / 3, abs=0.01)


def test_parts_and_their_mean():
    baseline = [{"waiting": 4.0, "packing": 0.5}, {"waiting": 4.0, "packing": 0.5}]
    candidate = [{"waiting": 0.0, "packing": 0.5}, {"waiting": 4.0, "packing": 0.5}]
    found = score_candidate([measure_of("waiting"), measure_of("packing")], baseline, candidate)
    waiting, packing = found.parts
    assert (waiting.baseline, waiting.candidate, packing.score) == (4.0, 2.0, 0.5)
    assert waiting.score == pytest.approx(4.1 / (4.1 + 2.1))
    assert found.combined == pytest.approx((waiting.score + packing.score) / 2)
    assert found.interval[0] < 0.5 < found.combined < found.interval[1]


def test_the_scarcest_resource_counts():
    metrics = {
        "allocation_cpu": 0.4,
        "allocation_foo": 7.0,
        "allocation_gpu": 0.9,
        "allocation_memory": 0.5,
        "fragmentation_gpu": 0.1,
        "fragmentation_cpu": 0.1,
    }
    names = [measure.name for measure in default_measures([metrics], ["allocation_foo"])]
    assert "fragmentation_gpu" in names
    assert "fragmentation_cpu" not in names
