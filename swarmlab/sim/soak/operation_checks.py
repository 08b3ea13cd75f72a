"""Expectations of an operated swarm: when it has to take a write, when a node is healed, and when it may need help."""

from swarmlab import api
from swarmlab.control_plane.node import RecoveredState
from swarmlab.control_plane.node.node_lifecycle import DEMOTION_WAITS
from swarmlab.control_plane.raft import RaftId
from swarmlab.sim.soak.node_process import NO_SESSION
from swarmlab.sim.soak.operated_swarm import NodeMachine, OperatedSwarm, log_end, members_of, unlock_key_of


def intact_logs(swarm: OperatedSwarm) -> list[tuple[NodeMachine, RecoveredState]]:
    """Return the machines with a whole log of the history that counts, unless their member was removed."""
    logs = [
        (machine, content.log)
        for machine in swarm.machines.values()
        if (content := machine.content).log is not None
        and content.record is not None
        and content.history == swarm.history
        and not (content.lost_version or content.is_damaged)
    ]
    removed = {raft_id for _, log in logs for raft_id in members_of(log)[0].removed}
    return [(machine, log) for machine, log in logs if log.member.raft_id not in removed]


def has_quorum(swarm: OperatedSwarm) -> bool:
    """Return whether most voters run and reach each other.

    Two reach each other if the log of one has the present address of the other, or if both reach a third.
    """
    running = {
        log.member.raft_id: (machine, log)
        for machine, log in intact_logs(swarm)
        if machine.process is not None and machine.process.lifecycle.state is api.DaemonState.ACTIVE
    }
    if not running:
        return False
    best = max(running, key=lambda raft_id: log_end(running[raft_id][1]))
    members = {raft_id: members_of(log) for raft_id, (_, log) in running.items()}

    def has_address(one: RaftId, other: RaftId) -> bool:
        roster, votes = members[one]
        member = roster.get(other)
        return member is not None and member.addr == running[other][0].address and other in votes.voters

    voters = members[best][1].voters
    reached = {best}
    for _ in range(2):
        reached |= {
            other
            for other in voters
            if other in running and any(has_address(one, other) or has_address(other, one) for one in reached)
        }
    return best in voters and 2 * len(reached) > len(voters)


def unhealed_reason(swarm: OperatedSwarm, machine: NodeMachine) -> str:
    """Return how the node differs from what the cluster has for it; empty if it is healed, or in no swarm."""
    leader, content, process = swarm.leader, machine.content, machine.process
    if content.record is None:
        return ""
    if leader is None or process is None or process.member is None or content.key is None:
        return "does not run" if leader is not None else "has no leader"
    member, node = process.member, leader.store.view.node(content.record.node_id)
    if node is None or member.session is None or member.session[0] is not leader:
        return "has no session with the leader"
    role, own = node.spec.desired_role, leader.replica.roster.of_node(node.id)
    if node.role is not role or member.lifecycle.role is not role:
        return f"is no {role.name.lower()}"
    if role is api.NodeRole.WORKER:
        if own is not None or content.has_log_file or content.log_keys is not None or member.manager is not None:
            return "is a worker, and has a manager or its files"
        return "is a worker with a sealed key" if content.key.unlock_key is not None else ""
    manager = member.manager
    if manager is None or own is None or manager.replica.member.raft_id != own.raft_id:
        return "is a manager, and no member of the Raft group"
    if own.addr != machine.address or own.raft_id not in leader.replica.voters:
        return "is no voter at its address"
    if manager.replica.leader is None or not swarm.is_same(manager.store.view):
        return "lacks the state of the leader"
    seals = {content.key.unlock_key, content.log_keys.unlock_key if content.log_keys is not None else b""}
    return "has keys that the cluster's unlock key does not seal" if seals != {unlock_key_of(swarm.view)} else ""


def message_of(machine: NodeMachine) -> str:
    """Return what `swarm status` says at a running node, and what a command of a manager without a leader says."""
    process = machine.process
    assert process is not None, "it runs"
    member = process.member
    has_session = member is None or member.session is not None
    silence = api.between(member.answered_at, process.swarm.events.now) if member is not None else api.Duration(0)
    status = process.lifecycle.describe_problem("" if has_session else NO_SESSION, silence)
    replica = member.replica if member is not None else None
    return f"{status} {replica.explain_missing_leader() if replica is not None and replica.leader is None else ''}"


def needs_operator(swarm: OperatedSwarm, machine: NodeMachine) -> bool:
    """Return whether no node could heal in this one's place, in a cluster with a leader."""
    content, leader = machine.content, swarm.leader
    assert leader is not None and content.record is not None  # noqa: PT018 - the caller's duty
    if content.is_damaged or swarm.view.node(content.record.node_id) is None or is_of_other_history(swarm, machine):
        return True
    if lost_members(swarm) and DEMOTION_WAITS in message_of(machine):
        return True
    if machine.process is not None and machine.process.lifecycle.state is api.DaemonState.FAILED:
        # The managers of another history may have removed it.
        return swarm.histories > 1 and "removed" in machine.process.lifecycle.error
    members = members_of(content.log)[0].members if content.log is not None else ()
    peers = (*content.remotes, *(api.Peer(member.node_id, member.addr) for member in members))
    known = {peer.addr for peer in peers if peer.node_id != content.record.node_id}
    managers = {one.addr for one in leader.replica.members()} - {machine.address}
    own = leader.replica.roster.of_node(content.record.node_id)
    is_called = own is not None and own.addr == machine.address and content.log is not None
    return not is_called and known.isdisjoint(managers & swarm.listeners.keys())


def is_of_other_history(swarm: OperatedSwarm, machine: NodeMachine) -> bool:
    """Return whether the node has a log of a history that does not count."""
    return machine.content.log is not None and machine.content.history != swarm.history


def must_be_shut_out(swarm: OperatedSwarm, machine: NodeMachine) -> bool:
    """Return whether this manager of another history exchanges messages with the cluster that can recognize it."""
    log, leader = machine.content.log, swarm.leader
    if log is None or leader is None or not is_of_other_history(swarm, machine):
        return False
    own = leader.replica.roster.get(log.member.raft_id)
    if own is not None and own.addr == machine.address:
        return True
    addresses = machine.manager.replica.addresses.members() if machine.manager is not None else ()
    return any(
        (listener := swarm.listeners.get(member.addr)) is not None
        and listener.history == swarm.history
        and listener.replica.leader is not None
        and member.raft_id in swarm.former_ids
        and member.raft_id in members_of(log)[1].voters
        for member in addresses
    )


def lost_members(swarm: OperatedSwarm) -> list[api.NodeId]:
    """Return the members of the Raft group whose node is on no machine any more."""
    present = {machine.node_id for machine in swarm.machines.values()}
    members = swarm.leader.replica.members() if swarm.leader is not None else ()
    return [member.node_id for member in members if member.node_id not in present]
