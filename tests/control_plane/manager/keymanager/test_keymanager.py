"""Tests of the key manager: number, rotation and redaction of the keys."""

import random
from dataclasses import dataclass, field

from msgspec.structs import replace

from swarmlab.api import (
    Annotations,
    Changes,
    Cluster,
    ClusterId,
    ClusterSpec,
    Create,
    EncryptionKey,
    Instant,
    NetworkId,
    ProposalDropped,
    Update,
)
from swarmlab.api.objects import Network
from swarmlab.control_plane.manager.keymanager import ROTATION, SUBSYSTEMS, KeyManager
from swarmlab.framework.component import Effect, Event, Propose, Proposed, Record, SetTimer, TimerFired
from swarmlab.framework.store import EMPTY, BecameLeader, Committed, Snapshot, apply


@dataclass
class KeyManagerHarness:
    """A key manager with a store. `commit_proposals` commits its proposals."""

    manager: KeyManager = field(default_factory=lambda: KeyManager(random.Random(11)))
    view: Snapshot = EMPTY
    now: int = 1
    timers: dict[str, int] = field(default_factory=dict)
    proposed: list[Propose] = field(default_factory=list)
    records: list[Record] = field(default_factory=list)

    def step(self, event: Event) -> None:
        for effect in self.manager.step(event, Instant(self.now)):
            self.apply_effect(effect)

    def apply_effect(self, effect: Effect) -> None:
        match effect:
            case SetTimer(name, at):
                self.timers[name] = at
            case Propose():
                self.proposed.append(effect)
            case Record():
                self.records.append(effect)

    def commit(self, changes: Changes) -> tuple:
        applied = apply(self.view, changes.groups, Instant(self.now), self.view.version + 1)
        self.view = applied.snapshot
        if applied.changes:
            self.step(Committed(self.view, applied.changes))
        return applied.refused

    def commit_proposals(self) -> None:
        while self.proposed:
            proposal = self.proposed.pop(0)
            refused = self.commit(proposal.changes)
            self.step(Proposed(proposal.tag, version=self.view.version, refused=refused))

    def create_cluster(self, **more: object) -> None:
        spec = ClusterSpec(annotations=Annotations("default"))
        self.commit(Changes.atomic(Create(Cluster(id=ClusterId("c"), spec=spec, **more))))

    @property
    def keys(self) -> tuple[EncryptionKey, ...]:
        return self.view.cluster().network_bootstrap_keys

    def times(self, subsystem: str) -> list[int]:
        return [key.lamport_time for key in self.keys if key.subsystem == subsystem]


def leading_harness(**more: object) -> KeyManagerHarness:
    harness = KeyManagerHarness()
    harness.create_cluster(**more)
    harness.step(BecameLeader(harness.view))
    harness.commit_proposals()
    return harness


def test_a_cluster_gets_three_keys_of_each_kind_with_its_first_leader() -> None:
    harness = KeyManagerHarness()
    harness.step(BecameLeader(harness.view))
    assert harness.proposed == []
    harness.create_cluster()
    harness.commit_proposals()
    first = harness.times(SUBSYSTEMS[0])[0]
    assert 1 <= first <= 1 << 16
    assert [harness.times(subsystem) for subsystem in SUBSYSTEMS] == [
        [first, first + 1, first + 2],
        [first + 3, first + 4, first + 5],
    ]
    assert harness.view.cluster().encryption_key_lamport_clock == first + 5
    assert [len(key.key) for key in harness.keys] == [16] * 6
    assert len({key.key for key in harness.keys}) == 6
    assert harness.records == [Record("network-keys-made", {"lamport_time": first + 5})]


def test_a_rotation_drops_the_oldest_and_adds_a_newest_of_each_kind() -> None:
    harness = leading_harness(encryption_key_lamport_clock=100)
    before = {key.lamport_time: key for key in harness.keys}
    harness.now = harness.timers["rotate"]
    assert harness.now == 1 + ROTATION
    harness.step(TimerFired("rotate"))
    harness.commit_proposals()
    assert [harness.times(subsystem) for subsystem in SUBSYSTEMS] == [[102, 103, 107], [105, 106, 108]]
    assert all(before[key.lamport_time] == key for key in harness.keys if key.lamport_time < 107)
    assert harness.view.cluster().encryption_key_lamport_clock == 108
    assert harness.timers["rotate"] == harness.now + ROTATION


def test_a_new_leader_keeps_the_keys_and_restarts_the_period() -> None:
    harness = leading_harness()
    keys, harness.now = harness.keys, 77
    harness.manager = KeyManager(random.Random(12))
    harness.step(BecameLeader(harness.view))
    assert harness.proposed == []
    assert harness.keys == keys
    assert harness.timers["rotate"] == 77 + ROTATION


def test_keys_that_nodes_would_not_take_are_replaced() -> None:
    """For example, a cluster of another program may have only two keys of a kind."""
    harness = leading_harness()
    harness.commit(Changes.atomic(Update(replace(harness.view.cluster(), network_bootstrap_keys=harness.keys[1:]))))
    harness.commit_proposals()
    assert [len(harness.times(subsystem)) for subsystem in SUBSYSTEMS] == [3, 3]
    times = [key.lamport_time for key in harness.keys]
    assert times == sorted(set(times))


def test_a_lost_proposal_is_made_again() -> None:
    harness = KeyManagerHarness()
    harness.step(BecameLeader(harness.view))
    harness.create_cluster()
    (lost,) = harness.proposed
    harness.proposed.clear()
    harness.step(Proposed(lost.tag, error=ProposalDropped("no quorum")))
    assert harness.timers["retry"] == 1 + 1_000_000_000
    harness.step(TimerFired("retry"))
    harness.commit_proposals()
    assert len(harness.keys) == 6


def test_a_rotation_survives_that_the_cluster_changed_meanwhile() -> None:
    harness = leading_harness()
    times = harness.times(SUBSYSTEMS[0])
    harness.step(TimerFired("rotate"))
    harness.commit(Changes.atomic(Update(replace(harness.view.cluster(), fips=True))))
    harness.commit_proposals()
    assert harness.view.cluster().fips
    assert harness.times(SUBSYSTEMS[0])[:2] == times[1:]
    assert len(harness.keys) == 6
    harness.commit(Changes.atomic(Create(Network(id=NetworkId("n")))))
    assert harness.proposed == []


def test_no_key_is_shown() -> None:
    harness = leading_harness()
    shown = repr(harness.keys) + repr(harness.view.cluster()) + repr(harness.records)
    assert not any(repr(key.key) in shown or key.key.hex() in shown for key in harness.keys)
    assert repr(harness.keys[0]).startswith("EncryptionKey(subsystem='networking:gossip', lamport_time=")
