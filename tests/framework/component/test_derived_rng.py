"""derived_rng: one independent, reproducible random generator per component."""

from swarmlab.framework.component import derived_rng


def test_numbers_are_equal_on_every_platform_and_python_version() -> None:
    """Runs with a seed must stay reproducible, so these numbers may never change."""
    rng = derived_rng(8123, "manager/scheduler")
    assert [rng.getrandbits(32) for _ in range(3)] == [2302877734, 2204366456, 3729586397]
    assert derived_rng(8123, "manager/scheduler").random() == 0.536180507490367


def test_each_seed_and_name_has_its_own_generator() -> None:
    drawn = {
        derived_rng(seed, name).getrandbits(64)
        for seed in (0, 1, 2, 12)
        for name in ("", "a", "b", "2/a", "agent/n1", "agent/n2")
    }
    assert len(drawn) == 24, "two pairs of seed and name have the same generator"


def test_generators_are_independent() -> None:
    first, second = derived_rng(1, "a"), derived_rng(1, "b")
    expected = derived_rng(1, "b").random()
    for _ in range(100):
        first.random()
    assert second.random() == expected
