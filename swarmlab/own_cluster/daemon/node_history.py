"""The ids under which this machine has been a node. With them, it gets its replicas back when it rejoins."""

import logging
from pathlib import Path

import msgspec

from swarmlab import api
from swarmlab.edges.disk import replace_file
from swarmlab.own_cluster.executors.node_facts import NodeFacts

_log = logging.getLogger(__name__)
#: Most memberships that are stored.
MAX_MEMBERSHIPS = 32
#: File in a node's state directory, with the latest membership first.
HISTORY = "memberships.json"


class _Membership(api.Value, frozen=True):
    cluster: str
    #: What held the volumes: the executor, with the id of its Engine.
    storage: str
    node: api.NodeId


def read_last_storage(state_dir: Path) -> str:
    """Return the storage of the node's last run as a member; empty if none is recorded."""
    memberships = _read_memberships(state_dir / HISTORY)
    return memberships[0].storage if memberships else ""


def _read_memberships(path: Path) -> list[_Membership]:
    try:
        return msgspec.json.decode(path.read_bytes(), type=list[_Membership])
    except FileNotFoundError:
        pass  # The machine joins for the first time.
    except (OSError, ValueError) as error:
        _log.warning("node_history_unreadable path=%s error=%s", path, error)
    return []


class NodeHistory:
    """A file that `swarm leave` does not delete. `executor` is the name of the present one."""

    def __init__(self, path: Path, facts: NodeFacts, executor: str) -> None:
        self._path, self._facts, self._executor = path, facts, executor
        self._memberships = _read_memberships(path)
        self._saved = self._memberships

    def add(self, engine: api.EngineDescription) -> tuple[api.NodeId, ...]:
        """Add the present membership. Return the earlier ids in the same cluster, with the same storage."""
        drivers = (plugin.name for plugin in engine.plugins if plugin.name.startswith(api.LOCAL_DRIVER))
        own = _Membership(self._facts.cluster, next(drivers, self._executor), self._facts.node_id)
        others = [each for each in self._memberships if each.node != own.node]
        self._memberships = [own, *others][:MAX_MEMBERSHIPS]
        return tuple(each.node for each in others if (each.cluster, each.storage) == (own.cluster, own.storage))

    def save(self) -> None:
        """Write the file if it has changed. Raises `StateError`."""
        if self._memberships != self._saved:
            replace_file(self._path, msgspec.json.encode(self._memberships))
            self._saved = self._memberships
