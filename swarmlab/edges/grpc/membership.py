"""The RaftMembership service: managers join and leave the Raft group. Server and client.

Swarmlab managers have a Raft protocol of their own. A stock engine with the manager token sends the same join request,
so swarmlab managers add their protocol to the metadata. Requests without it are rejected.
"""

from typing import TYPE_CHECKING, Any

import grpc

from swarmlab import api
from swarmlab.api.proto import membership_pb2
from swarmlab.control_plane.node import JoinResult, MemberList, RaftMember
from swarmlab.control_plane.raft import NO_MEMBER, RaftId
from swarmlab.edges.grpc import health
from swarmlab.edges.grpc.authorisation import RAFT, RAFT_ID, SPEAKS
from swarmlab.edges.grpc.handlers import Methods
from swarmlab.edges.grpc.interceptor import current_caller, current_node_id
from swarmlab.edges.grpc.rpc_client import call_server
from swarmlab.edges.network_address import join_address, split_address

if TYPE_CHECKING:
    from swarmlab.edges.grpc.control_plane import ReplicatedControlPlane

SERVICE = membership_pb2.DESCRIPTOR.services_by_name["RaftMembership"]
RESOLVER = membership_pb2.DESCRIPTOR.services_by_name["Raft"]
#: Metadata of a swarmlab manager.
_OWN_PROTOCOL = ((SPEAKS, RAFT),)
#: Unspecified addresses. The address of the connection replaces them.
_UNSPECIFIED = ("", "0.0.0.0", "::")  # noqa: S104  # only compared, never bound


def methods(group: ReplicatedControlPlane) -> Methods:
    """Return the methods of the membership."""

    async def join(request: Any) -> Any:
        caller = current_caller()
        node_id = current_node_id()
        if caller.client_kind != RAFT:
            raise api.Precondition(
                "this manager speaks its own Raft and accepts only swarmlab managers: join with the worker "
                "token, or run `swarmlab swarm join` on that machine"
            )
        if caller.raft_id and not (caller.raft_id.isdecimal() and len(caller.raft_id) <= 20):
            raise api.InvalidSpec(f"{RAFT_ID}: {caller.raft_id!r}, wanted: a raft id")
        raft_id = RaftId(int(caller.raft_id)) if caller.raft_id else NO_MEMBER
        joined = await group.join(node_id, _resolve_unspecified(request.addr, caller.origin.address), raft_id)
        members = (
            membership_pb2.RaftMember(raft_id=member.raft_id, node_id=member.node_id, addr=member.addr)
            for member in joined.roster.members
        )
        return membership_pb2.JoinResponse(
            raft_id=joined.member.raft_id, members=members, removed_members=joined.roster.removed
        )

    async def leave(request: Any) -> Any:
        await group.leave(request.node.raft_id)
        return membership_pb2.LeaveResponse()

    return {"Join": join, "Leave": leave}


def resolver_methods(group: ReplicatedControlPlane) -> Methods:
    """Return the methods of the address lookup."""

    async def resolve(request: Any) -> Any:
        return membership_pb2.ResolveAddressResponse(addr=group.address_of(request.raft_id))

    return {"ResolveAddress": resolve}


async def join_group(channel: grpc.aio.Channel, addr: str, seconds: float, raft_id: RaftId = NO_MEMBER) -> JoinResult:
    """Ask the manager at the other end to add this one, which listens at `addr`. `raft_id` is the one in its log.

    Raises:
        Precondition: It is a stock manager. It might add this one, and then wait forever for its vote.
        The error of the manager; `StateError` if none responded.
    """
    try:
        await health.serves(channel, RAFT, seconds)
    except api.NotFound as error:
        raise api.Precondition(
            "the managers of this swarm are stock ones, whose Raft this node does not speak, so it can only be a "
            "worker; stock managers do not take back a promotion that was not followed: leave the swarm, and join it "
            "with the worker token"
        ) from error
    request = membership_pb2.JoinRequest(addr=addr)
    answer = await call_server(channel, SERVICE, "Join", request, seconds, (*_OWN_PROTOCOL, (RAFT_ID, str(raft_id))))
    members = tuple(
        RaftMember(RaftId(member.raft_id), api.NodeId(member.node_id), member.addr) for member in answer.members
    )
    own = next(member for member in members if member.raft_id == answer.raft_id)
    return JoinResult(own, MemberList(members, tuple(map(RaftId, answer.removed_members))))


async def leave_group(channel: grpc.aio.Channel, raft_id: int, seconds: float) -> None:
    """Request the removal of a member. Raises as `join_group`."""
    request = membership_pb2.LeaveRequest(node=membership_pb2.RaftMember(raft_id=raft_id))
    await call_server(channel, SERVICE, "Leave", request, seconds, _OWN_PROTOCOL)


def _resolve_unspecified(addr: str, seen: str) -> str:
    """Return the address. An unspecified host is replaced by that of the connection."""
    host, port = split_address(addr)
    if host not in _UNSPECIFIED or not seen:
        return addr
    return join_address(seen, port)
