"""Clients judge the managers: reads of an old leader, and refused writes."""

import random
from collections.abc import Callable

import pytest
from isolation import heal, isolate
from test_sim_cluster import make

from swarmlab.api import NameConflict, after, seconds
from swarmlab.control_plane.node import Replica
from swarmlab.control_plane.node.leader_term import Answer
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.sim.managers.replicated_managers import ReplicatedManagers
from swarmlab.sim.scenarios import client_workload
from swarmlab.sim.scenarios.client_workload import ClientWorkload


def read_during_partition(seed: int, freeze: float = 0) -> list[str]:
    """Cut the slow leader off while five clients read and write. Return the violations in their history.

    With `freeze`, its process is stopped for so many seconds instead, and continues as if it still led.
    """
    cluster = make(managers=3, seed=seed)
    managers = cluster.managers
    assert isinstance(managers, ReplicatedManagers)
    old = managers.wait_for_leader()
    managers.slowdowns[old.name] = 3
    pace = RandomDuration(median=seconds(0.05), sigma=0.5)
    until = after(cluster.events.now, seconds(15))
    workload = ClientWorkload(cluster, 5, pace, until, random.Random(seed))
    cluster.run_for(seconds(2))
    if freeze:
        managers.freeze(old, seconds(freeze))
    else:
        isolate(managers, old)
    cluster.run_for(seconds(8))
    assert managers.wait_for_leader() is not old
    heal(managers)
    cluster.run_for(seconds(30))
    return list(workload.failures())


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_reads_of_a_replaced_leader_are_never_stale(seed: int) -> None:
    assert read_during_partition(seed) == []


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_a_leader_that_was_frozen_shows_no_stale_reads(seed: int) -> None:
    """When it continues, the others have another leader, which it does not know yet."""
    assert read_during_partition(seed, freeze=7) == []


def test_an_old_leader_refuses_writes_for_as_long_as_it_shows_old_data() -> None:
    """Nobody confirms a refusal. This one says that a name is in use, which the next leader has removed."""
    cluster = make(managers=3)
    managers = cluster.managers
    assert isinstance(managers, ReplicatedManagers)
    old = managers.wait_for_leader()
    managers.slowdowns[old.name] = 3
    register = client_workload.Register("r", False)
    cluster.request(register.create("1"))
    isolate(managers, old)
    while managers.leader in (old, None):
        assert cluster.events.step()
    seen = register.read(cluster.view)
    assert seen is not None
    cluster.request(register.remove(seen))
    gateway = client_workload.ClientGateway(cluster.events, random.Random(1), managers)
    errors: list[Exception | None] = []
    gateway.write(old, register.create("2"), lambda _, error: errors.append(error))
    cluster.run_for(seconds(1))
    assert [type(error) for error in errors] == [NameConflict]
    cluster.run_for(seconds(10))
    gateway.write(old, register.create("3"), lambda _, error: errors.append(error))
    cluster.run_for(seconds(6))
    assert not isinstance(errors[1], NameConflict | None), errors


def test_a_write_that_is_refused_without_a_reason_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise NameConflict("the name is in use")

    monkeypatch.setattr(client_workload, "create_config", refuse)
    found = read_during_partition(1)
    assert any("creates" in text and "refused" in text for text in found), found


def test_a_leader_that_answers_without_confirmation_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    """The check would see stale reads if there were any."""
    confirmed: Callable[[Replica, Answer], None] = Replica.read

    def read(replica: Replica, done: Answer) -> None:
        if replica.is_leader:
            done(replica._pipeline.store.view, None)
        else:
            confirmed(replica, done)

    monkeypatch.setattr(Replica, "read", read)
    found = [text for seed in (1, 2, 3) for text in read_during_partition(seed)]
    assert any("is not linearizable" in text for text in found), found
