"""What a search never sees: seeds that depend on a secret key, and the later half of a trace."""

import pytest

from swarmlab import api
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.studies.strategy_search.held_out import part_of_workload, secret_seeds


def test_secret_seeds(tmp_path, monkeypatch):
    """They stay the same for one key, which only its owner can read."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    seeds = secret_seeds(3)
    assert secret_seeds(4)[:3] == seeds
    key = tmp_path / "swarmlab/referee/held-out.key"
    assert (key.stat().st_mode & 0o777, key.parent.stat().st_mode & 0o777) == (0o600, 0o700)
    key.unlink()
    assert not set(secret_seeds(3)) & set(seeds)
    key.write_bytes(b"short")
    with pytest.raises(api.StateError, match="has 5 bytes, wanted: 32"):
        secret_seeds(1)


def test_halves_of_a_trace(tmp_path):
    """The halves share no arrival. A task that still runs belongs to the later half, too."""
    file = tmp_path / "tasks.csv"
    file.write_text("arrival,lifetime,cpus,memory\n0,,1,1GiB\n10m,1m,2,1GiB\n50m,1m,3,1GiB\n1h,1m,4,1GiB\n")
    text, trace = str(file), open_trace(str(file))
    early, late = (open_trace(part_of_workload(text, trace, held_out=held_out)) for held_out in (False, True))
    cpus = [[part.kinds[kind].resources.nano_cpus // 10**9 for kind in part.kind] for part in (early, late)]
    assert cpus == [[1, 2], [1, 3, 4]]


def test_generators_stay_whole():
    text = "poisson:tasks=5"
    assert part_of_workload(text, open_trace(text), held_out=True) == text


def test_tasks_that_arrive_together_cannot_be_cut(tmp_path):
    file = tmp_path / "tasks.csv"
    file.write_text("arrival,cpus,memory\n0,1,1GiB\n0,2,1GiB\n")
    trace = open_trace(str(file))
    assert part_of_workload(str(file), trace, held_out=False) == str(file)
    with pytest.raises(api.InvalidSpec, match="all tasks arrive together"):
        part_of_workload(str(file), trace, held_out=True)
