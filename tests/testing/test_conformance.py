"""The suite finds the fault of each faulty strategy, with a small case. The shipped strategies pass it."""

# Some cases use OR-Tools.

import random
from functools import cache
from pathlib import Path

import pytest
from hypothesis import given, settings

from swarmlab.plugin import PluginError, UnknownPlugin
from swarmlab.plugin_host.discovery.loading import load_installed
from swarmlab.plugin_host.host import Host
from swarmlab.testing import (
    CHECKS,
    CORNERS,
    Case,
    Machine,
    ServiceCase,
    assert_conforms,
    cases,
    conformance,
    random_case,
)
from swarmlab.testing.hash_seed import find_hash_differences
from swarmlab.testing.random_clusters import with_run_times
from swarmlab.testing.reference_checker import NodeAccounting

BROKEN = Path(__file__).parent / "broken_strategies.py"
#: Strict hosts, created once, because calls do not change them.
SPREAD = Host.load("spread", strict=True)


@cache
def broken(name: str, check: str) -> tuple[str, str]:
    """Return the failure of one check, and its case."""
    report = conformance(f"{BROKEN}:{name}", cases=14, checks=[check])
    assert not report.passed
    [result] = report.results
    return result.broken, result.case


#: Tested with these clusters and five more in tests/strategies/gpu/test_fgd.py.
ELSEWHERE = {"fgd", "best-fit", "gpu-packing", "gpu-clustering"}


@pytest.mark.parametrize("name", sorted(load_installed().strategies.keys() - ELSEWHERE))
def test_every_shipped_strategy_conforms(name: str) -> None:
    assert_conforms(name, cases=3, checks=sorted(CHECKS.keys() - {"hash-seed"}), strict=True)


@pytest.mark.long
def test_no_shipped_strategy_depends_on_the_hash_seed() -> None:
    """The check "hash-seed" for all strategies at once: it would start two processes for each of them."""
    rng = random.Random(0)
    clusters = [*CORNERS.values(), *(with_run_times(random_case(rng), rng) for _ in range(8))]
    assert find_hash_differences(sorted(load_installed().strategies), (), {}, clusters) == {}


@pytest.mark.parametrize(
    ("name", "check", "words"),
    [
        ("Greedy", "contract", "1 tasks of the group s0@1 on node n00, which can take 0"),
        ("Nan", "contract", "its score of node 0 of 1 is nan, wanted 0.0 to 1.0"),
        ("TooGood", "scores", "its score of node 0 of 1 is 1.5, wanted 0.0 to 1.0"),
        ("Short", "contract", "its scores has the shape (0,), wanted (1,): one entry per node"),
        ("Lazy", "all-placed", "though node n00 could take it"),
        ("Moody", "deterministic", "on a host that has run other clusters, differ: "),
        (
            "Hashed",
            "hash-seed",
            "decisions: does a set, hash(), a clock, or a random generator other than view.rng decide?",
        ),
        ("Restless", "calm", "the tasks are back where they were, and plan "),
        ("Pusher", "moves-fit", "does not fit on"),
    ],
)
def test_a_faulty_strategy_is_described_in_a_sentence(name: str, check: str, words: str) -> None:
    said, case = broken(name, check)
    assert words in said
    assert case


def test_clusters_have_run_times(tmp_path: Path) -> None:
    module = tmp_path / "timid.py"
    module.write_text(
        "from swarmlab.plugin import hookimpl\n\n\n@hookimpl\ndef swarmlab_filter(view):\n"
        "    assert not view.run_times.services\n"
    )
    [result] = conformance("spread", [str(module)], cases=5, checks=["contract"]).results
    assert "30 tasks ended after" in result.case


def test_the_smallest_case_is_small() -> None:
    """One task too many for one node is enough."""
    _, case = broken("Greedy", "contract")
    assert case == "1 node; n00: 4 CPUs, 4096 MiB, zone a, down; 1 service; s0: 1 to place"


def test_a_breach_that_is_meant_is_allowed() -> None:
    report = conformance(f"{BROKEN}:Lazy", cases=5, allow=["all-placed"], checks=["contract", "all-placed", "calm"])
    assert report.passed
    assert [result.check for result in report.results if result.broken] == ["all-placed"]
    assert "allowed  all-placed: every task that fits on a node is placed" in str(report)


def test_an_exception_is_shown_once(tmp_path: Path) -> None:
    module = tmp_path / "moody.py"
    module.write_text("from swarmlab.plugin import hookimpl\n\n\n@hookimpl\ndef swarmlab_filter(nodes):\n    1 / 0\n")
    report = conformance("spread", [str(module)], cases=1)
    text = str(report)
    assert text.count("ZeroDivisionError") == 1
    assert all(result.check in text for result in report.results)
    assert [result.check for result in report.results if result.broken] == ["contract"]


@pytest.mark.parametrize(("statement", "warns"), [("values = Scores", True), ("return Scores", False)])
def test_a_strategy_that_never_scores_gets_a_warning(statement: str, warns: bool, tmp_path: Path) -> None:
    """It passes: None is no opinion."""
    module = tmp_path / "silent.py"
    module.write_text(
        "from swarmlab.plugin import Scores, Strategy\n\n\nclass Silent(Strategy):\n    name = 'silent'\n\n"
        f"    def score(self, group, nodes, view):\n        {statement}(nodes.cpu_free * 0.0)\n"
    )
    report = conformance(str(module), cases=1, checks=["contract"])
    assert report.passed
    assert ("warning  score returned None for every task" in str(report)) == warns


def test_an_unknown_check_or_strategy_is_named() -> None:
    with pytest.raises(PluginError, match="there is no check 'all-place'; there are: contract, "):
        conformance("spread", allow=["all-place"])
    with pytest.raises(UnknownPlugin, match="did you mean spread"):
        conformance("spred")


def test_a_report_names_every_check() -> None:
    report = conformance("spread", cases=1)
    assert [result.check for result in report.results] == list(CHECKS)
    assert {result.cases for result in report.results if result.check != "moves-planned"} == {len(CORNERS) + 1}
    with pytest.raises(AssertionError, match="BROKEN   all-placed"):
        assert_conforms(f"{BROKEN}:Lazy", cases=1, checks=["all-placed"])


@settings(max_examples=4)
@given(cases())
def test_drawn_clusters_begin_with_room(case: Case) -> None:
    """Running tasks are added one by one, so no resource is exceeded at the start."""
    accounting = NodeAccounting(*case.to_objects())
    assert not [left for left in accounting._left.values() if any(amount < 0 for amount in left.values())]
    tasks = case.desk(SPREAD).view.tasks()
    assert len(list(tasks)) == sum(wanted.count + sum(wanted.running) for wanted in case.services)


def test_a_case_prints_as_text() -> None:
    case = Case(
        (Machine(), Machine(cpus=1, gpus=2, ready=False)),
        (ServiceCase(count=3, running=(1, 0), cpus=1, zone="a", spread=True, port=80, max_replicas=2),),
    )
    assert str(case) == (
        "2 nodes; n00: 4 CPUs, 4096 MiB, zone a; n01: 1 CPUs, 4096 MiB, zone a, 2 gpus, down; 1 service; "
        "s0: 3 to place, 1, 0 running on the nodes, 1 CPUs, 2 replicas per node at most, host port 80, "
        "only in zone a, spread over zones"
    )
