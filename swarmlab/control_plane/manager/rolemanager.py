"""Role manager: promotes and demotes nodes, according to the role in their spec.

Duty: promotes a node at once; removes a manager from the Raft group before it is demoted, or after its node was
deleted.
Takes: the store's view and changes, the members of the Raft group, the result of each removal.
Gives: roles in the store, from which certificates follow; `LeaveRaft` effects.
Never: checks the quorum, or demotes a node that is still a member.

Source: SwarmKit `manager/role_manager.go`.
"""

from collections.abc import Callable, Mapping, Sequence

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

#: Time until a failed removal from the Raft group is tried again. Source: SwarmKit `roleReconcileInterval`.
RETRY_INTERVAL = api.Duration(5 * api.SECOND)
_LEAVE_TIMER = "again"


class LeaveRaft(Effect, frozen=True):
    """Remove this member from the Raft group. The result is a `RaftLeft` event."""

    node_id: api.NodeId
    raft_id: int


class RaftLeft(Event, frozen=True):
    """The result of `LeaveRaft`: the node is no longer a member, or an error if it is or may be one."""

    node_id: api.NodeId
    error: Exception | None = None


class RoleManager:
    """Promotes and demotes nodes. Lives for one leader term.

    A node to be promoted gets the role at once, since it needs the new certificate to join the Raft group. A manager to
    be demoted leaves the group first, because it could not do so with a worker's certificate. Members without a node
    are removed too; a change of leader during a removal can leave them behind. The last member stays a manager.

    Args:
        managers: Returns the current members of the Raft group, by node.
    """

    name = "roles"

    def __init__(self, managers: Callable[[], Mapping[api.NodeId, api.ManagerStatus]]) -> None:
        self._managers = managers
        self._view = EMPTY
        self._proposals: ProposalQueue[api.NodeId] = ProposalQueue()
        #: Nodes to check.
        self._nodes: set[api.NodeId] = set()
        #: Nodes that are leaving the group; and those whose removal failed and will be tried again.
        self._leaving: set[api.NodeId] = set()
        self._later: set[api.NodeId] = set()

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        effects: list[Effect] = []
        match event:
            case BecameLeader(view=view):
                self._view = view
                self._proposals.reset()
                self._leaving, self._later = set(), set()
                self._nodes = {node.id for node in view.nodes()} | set(self._managers())
            case Committed(view=view, changes=changes):
                self._view = view
                self._nodes.update(change.object.id for change in changes if type(change.object) is api.Node)
            case RaftLeft(node_id=node_id, error=error) if node_id in self._leaving:
                effects += self._on_raft_left(node_id, error, now)
            case Proposed():
                settled = self._proposals.on_proposal_result(event, now)
                effects += settled.effects
                self._nodes.update(settled.again)
            case TimerFired(name=name) if name == RETRY_TIMER:
                self._proposals.resume()
            case TimerFired(name=name) if name == _LEAVE_TIMER:
                self._nodes |= self._later
                self._later = set()
            case _:
                return ()
        return [*effects, *self._reconcile()]

    def _reconcile(self) -> list[Effect]:
        """Start all role changes that are possible now."""
        if not self._nodes or self._view.cluster() is None:
            return []
        effects: list[Effect] = []
        items: list[ProposalItem[api.NodeId]] = []
        busy: set[api.NodeId] = set()
        managers = self._managers()
        for node_id in sorted(self._nodes):
            node, member = self._view.node(node_id), managers.get(node_id)
            desired = api.NodeRole.WORKER if node is None else node.spec.desired_role
            if node is not None and desired == api.NodeRole.WORKER and member is not None and len(managers) == 1:
                # Demotions that were requested at the same time, or a recovery, have left no other manager.
                desired = api.NodeRole.MANAGER
            if desired == api.NodeRole.WORKER and member is not None:
                if node_id not in self._leaving:
                    self._leaving.add(node_id)
                    effects.append(LeaveRaft(node_id, member.raft_id))
            elif node is not None and not node.role == node.spec.desired_role == desired:
                if self._proposals.is_busy:
                    busy.add(node_id)
                else:
                    items.append(_role_change(node, desired))
        self._nodes = busy
        return [*effects, *(self._proposals.propose(items) if items else ())]

    def _on_raft_left(self, node_id: api.NodeId, error: Exception | None, now: api.Instant) -> list[Effect]:
        self._leaving.discard(node_id)
        if error is None or isinstance(error, api.NotFound):
            self._nodes.add(node_id)
            return [Record("raft-left", {"node": node_id})]
        self._later.add(node_id)
        return [
            Record("raft-not-left", {"node": node_id, "error": str(error)}),
            SetTimer(_LEAVE_TIMER, api.after(now, RETRY_INTERVAL)),
        ]


def _role_change(node: api.Node, role: api.NodeRole) -> ProposalItem[api.NodeId]:
    record = Record("role-changed", {"node": node.id, "role": role.name.lower()})
    return ProposalItem(
        node.id, (api.Update(replace(node, role=role, spec=replace(node.spec, desired_role=role))),), (record,)
    )
