"""Random operations on managers: every node heals, or says what to type."""

import pytest

from swarmlab.control_plane.node import MemberLifecycle
from swarmlab.control_plane.node.address_book import AddressBook
from swarmlab.control_plane.node.raft_cluster import MembershipChangeQueue, RaftCluster
from swarmlab.control_plane.raft import Raft
from swarmlab.sim import run_operations
from swarmlab.sim.soak.state_directory import SimStateDirectory

pytestmark = pytest.mark.timeout(600)


def check(seed: int) -> None:
    result = run_operations(seed)
    assert not result.failures, "\n".join((result.recipe, *result.failures))


@pytest.mark.long
def test_nodes_heal_in_the_first_scenarios() -> None:
    for seed in range(300):
        check(seed)


@pytest.mark.search(2)
def test_nodes_heal_after_random_operations(seed: int) -> None:
    check(seed)


@pytest.mark.parametrize("seed", [92, 328], ids=["only-voter", "needed-for-quorum"])
def test_a_manager_of_a_second_cluster_can_leave(seed: int) -> None:
    check(seed)


def test_a_seed_has_the_same_events_in_each_run() -> None:
    first, second = list[str](), list[str]()
    assert run_operations(5, trace=first.append) == run_operations(5, trace=second.append)
    assert first == second
    assert len(first) > 20


def _nothing(*_: object) -> None:
    return None


def _keep_raft_id(queue, known, addr, *rest):
    queue.join(known.node_id, addr, known.raft_id, *rest)


@pytest.mark.parametrize(
    ("owner", "name", "fault", "finding"),
    [
        (AddressBook, "confirm", _nothing, "no write commits"),
        (RaftCluster, "check_not_removed", _nothing, "another history"),
        (Raft, "has_lost_log", False, "lacks the state of the leader"),
        (MembershipChangeQueue, "_replace", _keep_raft_id, "has lost its log"),
        (MemberLifecycle, "on_manager_stopped", _nothing, "no member of the Raft group"),
        (MemberLifecycle, "_delete_manager", _nothing, "is a worker, and has a manager"),
        (SimStateDirectory, "stage_key", _nothing, "does not run"),
    ],
)
def test_the_search_finds_a_fault(
    monkeypatch: pytest.MonkeyPatch, owner: type, name: str, fault: object, finding: str
) -> None:
    monkeypatch.setattr(owner, name, fault)
    first = {"has_lost_log": 230, "on_manager_stopped": 56, "stage_key": 253}.get(name, 0)  # These faults are rare.
    assert any(finding in failure for seed in range(first, 1000) for failure in run_operations(seed).failures)
