"""Key manager: creates and rotates the keys with which nodes encrypt their own traffic.

Duty: keeps three keys each for gossip and IPsec in the cluster object, and regularly replaces the oldest.
Takes: the store's view and changes, the time, entropy of the operating system.
Gives: changes to `Cluster.network_bootstrap_keys` and its clock. The dispatcher sends the keys to the nodes.
Never: writes a key to an event record, or keeps one outside of the store.
"""

import random
from collections.abc import Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import (
    RETRY_TIMER,
    Effect,
    Event,
    ProposalItem,
    ProposalQueue,
    Proposed,
    Record,
    SetTimer,
    TimerFired,
)
from swarmlab.framework.store import EMPTY, BecameLeader, Committed

#: Each of these has its own keys. Source: SwarmKit `manager/keymanager`.
SUBSYSTEMS = ("networking:gossip", "networking:ipsec")
#: Number of keys of each subsystem. Engines accept no other number.
KEYS = 3
#: Length of a key in bytes.
KEY_BYTES = 16
#: Time from the start of the term to the first rotation, and between rotations.
ROTATION = api.Duration(12 * api.HOUR)

_ROTATE = "rotate"


class KeyManager:
    """Keeps three keys for each subsystem, and rotates them while it leads.

    Nodes encrypt with the middle one by `lamport_time`. A rotation replaces the oldest key by a new one. So every node
    has the keys of all others, even if it gets the new ones up to a period later.

    `entropy` is the source of the keys. A live manager must use the operating system's generator, never a seeded one:
    seeds are short and are printed, and with a key one can read and forge the traffic between nodes.
    """

    name = "keymanager"

    def __init__(self, entropy: random.Random) -> None:
        self._entropy = entropy
        self._view = EMPTY
        #: Whether the keys must be rotated.
        self._due = False
        self._proposals: ProposalQueue[None] = ProposalQueue()

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        effects: list[Effect] = []
        match event:
            case BecameLeader(view):
                self._view, self._due = view, False
                self._proposals.reset()
                effects.append(SetTimer(_ROTATE, api.after(now, ROTATION)))
            case Committed(view, changes):
                self._view = view
                if not any(map(_changes_keys, changes)):
                    return []
            case TimerFired(name) if name == _ROTATE:
                self._due = True
                effects.append(SetTimer(_ROTATE, api.after(now, ROTATION)))
            case TimerFired(name) if name == RETRY_TIMER:
                self._proposals.resume()
            case Proposed():
                settled = self._proposals.on_proposal_result(event, now)
                self._due = self._due and not settled.committed
                effects += settled.effects
            case _:
                return []
        return [*effects, *self._update_keys()]

    def _update_keys(self) -> list[Effect]:
        cluster = self._view.cluster()
        if cluster is None or self._proposals.is_busy:
            return []
        if not has_all_keys(cluster.network_bootstrap_keys):
            updated, event = with_new_keys(cluster, self._entropy, KEYS), "network-keys-made"
        elif self._due:
            updated, event = with_new_keys(cluster, self._entropy, 1), "network-keys-rotated"
        else:
            return []
        record = Record(event, {"lamport_time": updated.encryption_key_lamport_clock})
        return self._proposals.propose([ProposalItem(None, (api.Update(updated),), (record,))])


def has_all_keys(keys: Sequence[api.EncryptionKey]) -> bool:
    """Return whether nodes accept the keys: three per subsystem, no others, and no two with the same time."""
    counts = [sum(key.subsystem == subsystem for key in keys) for subsystem in SUBSYSTEMS]
    return counts == [KEYS] * len(SUBSYSTEMS) and len({key.lamport_time for key in keys}) == len(keys) == sum(counts)


def with_new_keys(cluster: api.Cluster, entropy: random.Random, count: int) -> api.Cluster:
    """Return the cluster with `count` new keys for every subsystem, in place of its oldest ones.

    The clock continues. Without one, it starts at a random number, so that a new cluster does not reuse the times of an
    earlier one.
    """
    present = sorted(cluster.network_bootstrap_keys, key=lambda key: key.lamport_time)
    clock = max([cluster.encryption_key_lamport_clock, *(key.lamport_time for key in present)])
    clock = clock or entropy.getrandbits(16)
    keys: list[api.EncryptionKey] = []
    for subsystem in SUBSYSTEMS:
        own = [key for key in present if key.subsystem == subsystem]
        keys += own[len(own) + count - KEYS :]
        for _ in range(count):
            clock += 1
            key = entropy.getrandbits(8 * KEY_BYTES).to_bytes(KEY_BYTES, "big")
            keys.append(api.EncryptionKey(subsystem=subsystem, key=key, lamport_time=clock))
    return replace(cluster, network_bootstrap_keys=tuple(keys), encryption_key_lamport_clock=clock)


def _changes_keys(change: api.Change) -> bool:
    """Return whether the cluster was created, or its keys changed."""
    new, old = change.object, change.old
    if not isinstance(new, api.Cluster) or change.kind is api.ChangeKind.REMOVED:
        return False
    return not isinstance(old, api.Cluster) or old.network_bootstrap_keys != new.network_bootstrap_keys
