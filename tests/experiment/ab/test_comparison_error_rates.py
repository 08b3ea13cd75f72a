"""Error rate and detection rate of complete comparisons, including interim analyses."""

from experiment.synthetic_runs import METRICS, SyntheticBackend, a_plan

from swarmlab.experiment.ab.trial import Trial


def test_at_most_five_per_cent_of_equal_arms_get_a_false_alarm() -> None:
    """100 A/A comparisons. A false alarm is the verdict "worse", which fails a pipeline."""
    verdicts = [Trial(a_plan(first_seed=1000 * number)).run(SyntheticBackend()).verdict for number in range(100)]
    assert verdicts.count("worse") <= 5, verdicts.count("worse")
    assert verdicts.count("worse") + verdicts.count("better") <= 10


def test_regression_of_five_per_cent_is_found() -> None:
    """At least 95 of 100 comparisons find it, with changes in different metrics."""
    found, seeds = 0, 0
    for number in range(100):
        worsened = METRICS[number % len(METRICS)]
        factor = 0.95 if worsened.startswith("allocation") else 1.05
        backend = SyntheticBackend(
            lambda _seed, metrics, worsened=worsened, factor=factor: {**metrics, worsened: factor * metrics[worsened]}
        )
        report = Trial(a_plan(first_seed=1000 * number)).run(backend)
        [comparison] = report.comparisons
        found += comparison.verdict == "worse" and worsened in comparison.reason
        seeds += report.seeds
    assert found >= 95, found
