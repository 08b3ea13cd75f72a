"""A persistent map behaves as a dictionary, whatever its size, and no version changes after its creation."""

import pickle
import random

import pytest

from swarmlab.framework.store.persistent_map import PersistentMap


@pytest.mark.parametrize(("size", "commit"), [(3, 1), (150, 5), (3000, 1), (3000, 40), (3000, 2000)])
def test_each_version_equals_a_dictionary(size: int, commit: int) -> None:
    rng = random.Random(size + commit)
    model = dict.fromkeys(range(size), 0)
    version = PersistentMap(dict(model))
    versions = []
    for value in range(1, 120 if commit < 100 else 5):
        removed = rng.sample(sorted(model), min(commit // 2, len(model) - 1))
        written = {rng.randrange(2 * size): value for _ in range(commit)}
        version = version.with_changes(written, removed)
        model = {key: old for key, old in model.items() if key not in set(removed)} | written
        versions.append((version, model))
    for found, wanted in versions:
        assert found == wanted
        assert len(found) == len(wanted)
    keys = rng.sample(sorted(model), min(50, len(model)))
    assert version.select(keys) == tuple(model[key] for key in keys)
    assert [version.get(key) for key in range(2 * size)] == [model.get(key) for key in range(2 * size)]
    assert pickle.loads(pickle.dumps(version)) == model


@pytest.mark.parametrize("size", [3, 3000])
def test_a_missing_key_is_an_error(size: int) -> None:
    version = PersistentMap(dict.fromkeys(range(size), "old")).with_changes({}, [1])
    assert 1 not in version
    assert version.get(1, "none") == "none"
    for read in (lambda: version[1], lambda: version.select([0, 1]), lambda: version.with_changes({}, [1])):
        with pytest.raises(KeyError, match="1"):
            read()
    assert version.with_changes({1: "new"}, [0]).select([1, 2]) == ("new", "old")


def test_a_change_of_a_large_map_copies_a_small_part() -> None:
    """Measured in entries, not in time: 1,000 changes of 100,000 entries copy less than ten times these."""
    copied, before = 0, PersistentMap(dict.fromkeys(range(100_000), 0))
    for key in range(1000):
        after = before.with_changes({key: 1})
        copied += len(after._changes) if after._shared is before._shared else len(after)
        before = after
    assert copied < 1_000_000
