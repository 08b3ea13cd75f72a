"""Benchmark of decisions while a solver runs in the background."""

from pathlib import Path

import pytest

from swarmlab.studies.bench.solver_load import solving_bench


def test_both_arms_are_measured_while_the_search_runs() -> None:
    found = solving_bench(nodes=12, decisions=3, rounds=1)
    assert {name.partition("_")[0] for name in found if "latency" in name} == {"idle", "solving"}
    assert found["idle_latency_p50_ms"] > 0
    assert found["solving_latency_max_ms"] >= found["solving_latency_p50_ms"] > 0


def test_early_end_of_the_search_raises_an_error(tmp_path: Path) -> None:
    """This strategy has no search at all."""
    file = tmp_path / "quick.py"
    file.write_text(
        "from swarmlab.plugin import Strategy\n"
        "class Quick(Strategy):\n"
        "    'Plans at once.'\n"
        "    name = 'quick'\n"
        "    def __init__(self, objective: str = '', effort: float = 0, cells: int = 0, wait: float = 0) -> None:\n"
        "        pass\n"
    )
    with pytest.raises(RuntimeError, match=r"\d+ tasks are pending at the end, wanted 72: the batch of the solver"):
        solving_bench(nodes=4, decisions=1, rounds=1, strategy=f"{file}:Quick")
