"""A manager: decides where tasks run, and serves the nodes."""

import random
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from swarmlab import api
from swarmlab.control_plane.ca import CARequest, CertificateAuthority, MakeRoot, Sign
from swarmlab.control_plane.manager.bootstrap import control_plane_components
from swarmlab.control_plane.manager.controlapi import attach_network, detach_network
from swarmlab.control_plane.manager.dispatcher import Dispatcher
from swarmlab.control_plane.manager.keymanager import KeyManager
from swarmlab.control_plane.manager.logbroker import LogBroker
from swarmlab.control_plane.manager.meter.usage_collector import UsageCollector
from swarmlab.control_plane.manager.rolemanager import LeaveRaft, RaftLeft, RoleManager
from swarmlab.control_plane.manager.route_distributor import RouteDistributor
from swarmlab.control_plane.node.decision_core import DecisionCore, ManagerConfig
from swarmlab.control_plane.node.own_policy import OwnPolicy
from swarmlab.control_plane.node.policy_keeper import TransferLead
from swarmlab.control_plane.node.ports import NO_PEERS, AuthorityPorts, ClusterPeers, Ports
from swarmlab.control_plane.raft import RaftId
from swarmlab.framework.component import Component, Disconnected, Effect, EffectHandler, Received, Send, effect_handler
from swarmlab.framework.store import EMPTY, Proposer, Snapshot
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.usage_history import UsageHistory

if TYPE_CHECKING:
    from swarmlab.control_plane.node.replica import Replica


class Manager(DecisionCore):
    """Components and store of one manager, driven by messages, timers and requests.

    With `authority`, the manager issues certificates and uses its entropy for secrets. `replica` is its member of the
    Raft group; without it no node can be promoted or demoted. `neighbours` are the other managers and the addresses of
    nodes.
    """

    def __init__(
        self,
        config: ManagerConfig,
        host: Host,
        ports: Ports,
        proposer: Proposer,
        snapshot: Snapshot = EMPTY,
        *,
        authority: AuthorityPorts | None = None,
        replica: Replica | None = None,
        neighbours: ClusterPeers = NO_PEERS,
        policy: OwnPolicy | None = None,
    ) -> None:
        self.usage_history = UsageHistory()
        self._usage_collector = UsageCollector(self.usage_history)
        if config.real_time:  # Simulated workers measure nothing.
            host.usage_history = self.usage_history
        self._authority = authority
        self._replica = replica
        self._neighbours = neighbours
        self._send = ports.send
        self._entropy = ports.entropy
        ids = authority.entropy if authority is not None else None
        super().__init__(config, host, ports, proposer, snapshot, ids=ids, policy=policy)

    def _create_components(self, rng: Callable[[str], random.Random]) -> Sequence[Component]:
        routes = RouteDistributor()
        dispatcher = Dispatcher(
            rng("dispatcher"),
            managers=self._neighbours.managers,
            manager_id=self._config.manager_id,
            address_of=self._neighbours.address_of,
            withdrawing=routes.withdrawing,
            connected_grace=self._config.connected_grace,
        )
        components: list[Component] = [
            *control_plane_components(rng, self._scheduler, self._rebalancer, self._host),
            KeyManager(self._entropy),
            # Before the dispatcher, which asks it whether a task may be stopped.
            routes,
            dispatcher,
            LogBroker(rng("logbroker")),
        ]
        if self._authority is not None:
            components.append(CertificateAuthority(self._authority.entropy))
        if self._replica is not None:
            components.append(RoleManager(self._replica.managers))
        return components

    def _effect_handlers(self) -> Sequence[tuple[type[Effect], EffectHandler]]:
        return [
            *([] if self._authority is None else self._authority_handlers(self._authority)),
            *([] if self._replica is None else self._replica_handlers(self._replica)),
            effect_handler(Send, self._answer),
        ]

    def receive(self, sender: str, message: Any, call: int) -> None:
        """Process a message of a node or of a client.

        The call ends with an error if no component takes the message, or if this manager does not lead.
        """
        if not self.is_leader:
            self._send(sender, api.NotLeader(), call)
        elif isinstance(message, api.AttachNetworkRequest | api.DetachNetworkRequest):
            self._change_attachment(api.NodeId(sender), message, call)
        elif type(message) not in self._takers:
            content = message.message if isinstance(message, CARequest) else message
            self._send(sender, api.Unsupported(f"{type(content).__name__} is not a call that this manager takes"), call)
        else:
            if type(message) is api.HeartbeatRequest:
                self._meter.record_heartbeat(sender, self._clock(), message.sent_at)
                if samples := self._usage_collector.on_heartbeat(sender, message.usage, self.view, self._clock()):
                    self.recorder.on_usage(samples)
            self.runner.post(self._takers[type(message)], Received(sender, message, call))

    def _change_attachment(
        self, node_id: api.NodeId, message: api.AttachNetworkRequest | api.DetachNetworkRequest, call: int
    ) -> None:
        """Attach a plain container of the calling node to a network, or detach it. Answer after the commit."""

        def request(view: Snapshot, ids: random.Random, now: api.Instant) -> tuple[api.Changes, Any]:
            if isinstance(message, api.AttachNetworkRequest):
                return attach_network(view, node_id, message, ids, now)
            return detach_network(view, node_id, message)

        try:
            self.mutate(request, lambda answer, error: self._send(node_id, error or answer, call))
        except api.SwarmlabError as error:
            self._send(node_id, error, call)

    def disconnected(self, peer: str) -> None:
        """Send `Disconnected` to every component that takes messages."""
        self._meter.disconnected(peer)
        if self.is_leader:
            for component in sorted(set(self._takers.values())):
                self.runner.post(component, Disconnected(peer))

    def _authority_handlers(self, authority: AuthorityPorts) -> list[tuple[type[Effect], EffectHandler]]:
        answer = partial(self._post, CertificateAuthority.name)
        return [
            effect_handler(Sign, lambda _, effect: authority.sign(effect, answer)),
            effect_handler(MakeRoot, lambda _, effect: authority.make_root(effect, answer)),
        ]

    def _replica_handlers(self, replica: Replica) -> list[tuple[type[Effect], EffectHandler]]:
        def leave(source: str, effect: LeaveRaft) -> None:
            replica.leave(RaftId(effect.raft_id), lambda error: self._post(source, RaftLeft(effect.node_id, error)))

        return [
            effect_handler(LeaveRaft, leave),
            effect_handler(TransferLead, lambda _, effect: replica.transfer(effect.managers)),
        ]

    def _answer(self, _: str, effect: Send) -> None:
        if type(effect.message) is api.HeartbeatResponse:
            self._meter.expect_heartbeat(effect.to, api.after(self._clock(), effect.message.period))
        self._send(effect.to, effect.message, effect.call)
