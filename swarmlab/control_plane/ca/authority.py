"""Certificate authority: the component of a manager that issues certificates."""

import random
from collections.abc import Sequence
from typing import NamedTuple

from swarmlab import api
from swarmlab.api.x509_checks import check_request
from swarmlab.control_plane.ca.certificate_records import (
    FINAL,
    OPEN,
    awaits_certificate,
    check_member,
    check_role,
    new_node,
    role_for_token,
    sign_effect,
    with_certificate,
    with_renewal_request,
)
from swarmlab.control_plane.ca.messages import CARequest, ConnectionPeer, RootMade, Signed
from swarmlab.control_plane.ca.rotation import TIMER as ROTATION_TIMER
from swarmlab.control_plane.ca.rotation import RootRotator
from swarmlab.framework.component import (
    RETRY_TIMER,
    CancelTimer,
    Disconnected,
    Effect,
    Event,
    ProposalItem,
    ProposalQueue,
    Propose,
    Proposed,
    Received,
    Record,
    Send,
    SetTimer,
    TimerFired,
)
from swarmlab.framework.store import BecameLeader, Committed, Snapshot

#: Longest wait of a status request for the certificate. Nodes time out after 5 s and repeat the request.
STATUS_TIMEOUT = api.Duration(10 * api.SECOND)
#: Delay until a certificate is signed again if signing or storing it failed. SwarmKit `ca/server.go`.
RETRY = api.Duration(10 * api.SECOND)
#: Attempts to store a request if its node changes, or its id is taken, at the same time.
MAX_ATTEMPTS = 3

MANAGERS = frozenset({api.NodeRole.MANAGER})

_SIGN, _WAIT = "sign", "wait"


class _Issue(NamedTuple):
    """A certificate request that is being stored."""

    sender: str
    call: int
    request: CARequest
    node_id: api.NodeId
    attempts: int


class CertificateAuthority:
    """Issues certificates to nodes that join or renew, and rotates the root on request.

    Takes the calls of the services CA and NodeCA as `CARequest`. The caller of `step` has checked the permissions,
    except for the role of a certificate. That is decided here: by the join token for a new node, by the node's object
    if the caller has a certificate.

    A request is stored first, signed after its commit and stored again with the certificate. If the leader fails in
    between, the next one continues from the stored state.

    Args:
        entropy: Source of node ids and join tokens; in a live cluster, the operating system.
    """

    name = "ca"
    #: Types of message that it takes.
    takes = (CARequest,)

    def __init__(self, entropy: random.Random) -> None:
        self._entropy = entropy
        self._rotation = RootRotator(entropy)
        self._view: Snapshot | None = None
        self._requests = 0
        #: {tag of the proposal: the request that it stores}
        self._issuing: dict[str, _Issue] = {}
        #: Nodes that need a signature.
        self._open: set[api.NodeId] = set()
        #: {node whose certificate is being signed: its request}
        self._signing: dict[api.NodeId, bytes] = {}
        #: {node: signed certificate or error}, not stored yet.
        self._signed: dict[api.NodeId, Signed] = {}
        #: Stores certificates.
        self._proposals: ProposalQueue[api.NodeId] = ProposalQueue("signed/")
        #: {node: {(sender, call): deadline}}
        self._waiting: dict[api.NodeId, dict[tuple[str, int], api.Instant]] = {}
        self._timers: set[str] = set()

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        match event:
            case BecameLeader(snapshot):
                return self._become_leader(snapshot, now)
            case Received(sender, CARequest() as request, call):
                return self._call(sender, request, call, now)
        view = self._view
        if view is None:
            return []
        match event:
            case Committed(snapshot, changes):
                return self._committed(snapshot, changes, now)
            case Signed():
                return self._take_signed(view, event)
            case RootMade():
                return self._rotation.root_made(view, event, now)
            case Proposed():
                return self._proposed(view, event, now)
            case Disconnected(peer):
                return self._disconnected(peer)
            case TimerFired(timer):
                return self._fired(view, timer, now)
        return []

    # Leadership

    def _become_leader(self, view: Snapshot, now: api.Instant) -> list[Effect]:
        effects = self._become_follower(api.NotLeader())
        self._view = view
        self._open = {node.id for node in view.nodes() if node.certificate.status.state in OPEN}
        return effects + self._sign(view, now) + self._rotation.start_term(view, now)

    def _become_follower(self, error: api.NotLeader) -> list[Effect]:
        """End the term: every pending call ends with `error`."""
        effects: list[Effect] = [CancelTimer(timer) for timer in sorted(self._timers)]
        effects += [Send(issue.sender, error, issue.call) for issue in self._issuing.values()]
        effects += [Send(sender, error, call) for _, calls in sorted(self._waiting.items()) for sender, call in calls]
        self._view = None
        self._issuing, self._signing, self._signed, self._waiting = {}, {}, {}, {}
        self._open, self._timers = set(), set()
        self._proposals.reset()
        return effects

    # Calls

    def _call(self, sender: str, request: CARequest, call: int, now: api.Instant) -> list[Effect]:
        try:
            if self._view is None:
                raise api.NotLeader
            return self._answer(self._view, sender, request, call, now)
        except api.SwarmlabError as error:
            return [Send(sender, error, call)]

    def _answer(self, view: Snapshot, sender: str, request: CARequest, call: int, now: api.Instant) -> list[Effect]:
        cluster = view.cluster()
        if cluster is None or not cluster.root_ca.ca_cert:
            raise api.Precondition("this cluster has no certificate authority")
        match request.message:
            case api.GetRootCACertificateRequest():
                return [Send(sender, api.GetRootCACertificateResponse(cluster.root_ca.ca_cert), call)]
            case api.GetUnlockKeyRequest():
                return [Send(sender, _unlock_key(cluster, request.peer, now), call)]
            case api.IssueNodeCertificateRequest():
                return self._issue(view, cluster, _Issue(sender, call, request, api.NodeId(""), 1), now)
            case api.NodeCertificateStatusRequest(node_id):
                return self._status(view, node_id, sender, call, now)
        raise api.Unsupported(f"{type(request.message).__name__} is not a call that this manager takes")

    def _issue(self, view: Snapshot, cluster: api.Cluster, issue: _Issue, now: api.Instant) -> list[Effect]:
        """Store the request, for the caller's own node or for a new one.

        A valid certificate takes precedence over a token. With an invalid one, the token decides, so that a node can
        join that was removed or comes from another cluster.
        """
        request: api.IssueNodeCertificateRequest = issue.request.message
        identity = issue.request.peer.identity
        if identity is not None:
            try:
                check_member(cluster, identity, now)
            except api.SwarmlabError:
                if not request.token:
                    raise
            else:
                return self._renew(view, identity.node_id, request, issue)
        role = role_for_token(cluster, request.token)
        check_request(request.csr)
        node = new_node(cluster, api.NodeId(api.new_id(self._entropy)), role, request)
        return self._store_request(api.Changes.atomic(api.Create(node)), issue._replace(node_id=node.id))

    def _renew(
        self, view: Snapshot, node_id: api.NodeId, request: api.IssueNodeCertificateRequest, issue: _Issue
    ) -> list[Effect]:
        node = view.node(node_id)
        if node is None:
            raise api.NotFound(f"node {node_id} is not a member of this cluster")
        check_request(request.csr)
        if node.certificate.csr == request.csr and node.certificate.status.state in OPEN:
            return [Send(issue.sender, api.IssueNodeCertificateResponse(node_id, node.spec.membership), issue.call)]
        return self._store_request(
            api.Changes.atomic(api.Update(with_renewal_request(node, request.csr))), issue._replace(node_id=node_id)
        )

    def _store_request(self, changes: api.Changes, issue: _Issue) -> list[Effect]:
        self._requests += 1
        tag = f"issue/{self._requests}"
        self._issuing[tag] = issue
        return [Propose(changes, tag)]

    def _status(self, view: Snapshot, node_id: api.NodeId, sender: str, call: int, now: api.Instant) -> list[Effect]:
        if not node_id:
            raise api.InvalidSpec("node id: none, wanted: the one from the response to the certificate request")
        node = view.node(node_id)
        if node is None:
            raise api.NotFound(f"node {node_id} not found")
        if node.certificate.status.state in FINAL:
            return [_status_response(node, sender, call)]
        self._waiting.setdefault(node_id, {})[sender, call] = api.after(now, STATUS_TIMEOUT)
        return self._ensure_timer(_WAIT, api.after(now, STATUS_TIMEOUT))

    def _disconnected(self, peer: str) -> list[Effect]:
        self._waiting = {
            node_id: remaining
            for node_id, calls in self._waiting.items()
            if (remaining := {key: deadline for key, deadline in calls.items() if key[0] != peer})
        }
        return []

    # Commits

    def _committed(self, view: Snapshot, changes: Sequence[api.Change], now: api.Instant) -> list[Effect]:
        self._view = view
        effects: list[Effect] = []
        changed: list[api.Node] = []
        removed: list[api.NodeId] = []
        touched = False
        for change in changes:
            node = change.object
            if isinstance(node, api.Cluster):
                touched = True
            elif not isinstance(node, api.Node):
                continue
            elif change.kind is api.ChangeKind.REMOVED:
                removed.append(node.id)
                self._open.discard(node.id)
                gone = api.NotFound(f"node {node.id} was removed")
                effects += [Send(sender, gone, call) for sender, call in self._waiting.pop(node.id, {})]
            else:
                changed.append(node)
                effects += self._node_changed(node)
        if changed or removed:
            effects += self._sign(view, now)
        if changed or removed or touched:
            effects += self._rotation.reconcile(view, now, changed, removed=removed)
        return effects

    def _node_changed(self, node: api.Node) -> list[Effect]:
        if node.certificate.status.state in OPEN:
            self._open.add(node.id)
        else:
            self._open.discard(node.id)
        if node.certificate.status.state not in FINAL:
            return []
        return [_status_response(node, sender, call) for sender, call in self._waiting.pop(node.id, {})]

    # Signing

    def _sign(self, view: Snapshot, now: api.Instant) -> list[Effect]:
        """Emit a signature request for each node that needs one, and set the timer to retry."""
        cluster = view.cluster()
        if not self._open or cluster is None or not cluster.root_ca.ca_key:
            return []
        effects: list[Effect] = []
        for node_id in sorted(self._open):
            node = view.node(node_id)
            if node is None or self._is_being_signed(node):
                continue
            self._signing[node_id] = node.certificate.csr
            effects.append(sign_effect(cluster, node, now))
        return effects + self._ensure_timer(_SIGN, api.after(now, RETRY))

    def _is_being_signed(self, node: api.Node) -> bool:
        signed = self._signed.get(node.id)
        return node.certificate.csr in (self._signing.get(node.id), signed.csr if signed is not None else None)

    def _take_signed(self, view: Snapshot, event: Signed) -> list[Effect]:
        if self._signing.get(event.node_id) == event.csr:
            del self._signing[event.node_id]
        self._signed[event.node_id] = event
        return self._write(view)

    def _write(self, view: Snapshot) -> list[Effect]:
        """Store the signed certificates that have collected since the last proposal."""
        if self._proposals.is_busy:
            return []
        items: list[ProposalItem[api.NodeId]] = []
        for node_id, signed in sorted(self._signed.items()):
            node = view.node(node_id)
            if node is not None and awaits_certificate(node, signed.csr):
                changed = with_certificate(node, signed)
                items.append(ProposalItem(node_id, (api.Update(changed),), (_certificate_record(changed),)))
            else:
                del self._signed[node_id]
        return self._proposals.propose(items) if items else []

    # Results of proposals

    def _proposed(self, view: Snapshot, event: Proposed, now: api.Instant) -> list[Effect]:
        if isinstance(event.error, api.NotLeader):
            return self._become_follower(api.NotLeader(event.error.hint))
        if self._rotation.proposals.awaits(event):
            return self._rotation.on_proposal_result(view, event, now)
        if event.tag in self._issuing:
            return self._on_request_stored(view, self._issuing.pop(event.tag), event, now)
        return [*self._proposals.on_proposal_result(event, now).effects, *self._write(view)]

    def _on_request_stored(self, view: Snapshot, issue: _Issue, event: Proposed, now: api.Instant) -> list[Effect]:
        error = event.error or next((refused.error for refused in event.refused), None)
        if error is None:
            answer = api.IssueNodeCertificateResponse(issue.node_id, api.Membership.ACCEPTED)
            return [Send(issue.sender, answer, issue.call)]
        cluster = view.cluster()
        definite = event.error is None and isinstance(error, api.SwarmlabError)
        if not definite or issue.attempts >= MAX_ATTEMPTS or cluster is None:
            return [Send(issue.sender, error, issue.call)]
        try:
            return self._issue(view, cluster, issue._replace(attempts=issue.attempts + 1), now)
        except api.SwarmlabError as rejection:
            return [Send(issue.sender, rejection, issue.call)]

    # Timers

    def _ensure_timer(self, name: str, at: api.Instant) -> list[Effect]:
        """Set the timer, unless it is set already: later deadlines are checked when it fires."""
        if name in self._timers:
            return []
        self._timers.add(name)
        return [SetTimer(name, at)]

    def _fired(self, view: Snapshot, timer: str, now: api.Instant) -> list[Effect]:
        self._timers.discard(timer)
        if timer == RETRY_TIMER:
            self._proposals.resume()
            self._rotation.proposals.resume()
            return [*self._write(view), *self._rotation.resume(view, now)]
        if timer == ROTATION_TIMER:
            return self._rotation.on_timer(view, now)
        if timer == _SIGN:
            self._signing = {}
            return self._sign(view, now)
        return self._expire_status_calls(view, now) if timer == _WAIT else []

    def _expire_status_calls(self, view: Snapshot, now: api.Instant) -> list[Effect]:
        """Answer the calls whose deadline has passed with the current status. The nodes will repeat them."""
        effects: list[Effect] = []
        for node_id, calls in sorted(self._waiting.items()):
            node = view.node(node_id)
            for (sender, call), deadline in sorted(calls.items()):
                if deadline <= now and node is not None:
                    del calls[sender, call]
                    effects.append(_status_response(node, sender, call))
        self._waiting = {node_id: calls for node_id, calls in self._waiting.items() if calls}
        deadlines = [deadline for calls in self._waiting.values() for deadline in calls.values()]
        return effects + (self._ensure_timer(_WAIT, min(deadlines)) if deadlines else [])


def _unlock_key(cluster: api.Cluster, peer: ConnectionPeer, now: api.Instant) -> api.GetUnlockKeyResponse:
    if not peer.local:
        check_role(cluster, peer.identity, MANAGERS, now)
    key = next((key.key for key in cluster.unlock_keys if key.subsystem == api.UNLOCK_SUBSYSTEM), b"")
    return api.GetUnlockKeyResponse(key, cluster.meta.version)


def _status_response(node: api.Node, sender: str, call: int) -> Send:
    return Send(sender, api.NodeCertificateStatusResponse(node.certificate.status, node.certificate), call)


def _certificate_record(node: api.Node) -> Record:
    certificate = node.certificate
    role = certificate.role.name.lower()
    if certificate.status.state is api.IssuanceState.FAILED:
        return Record("certificate-failed", {"node": node.id, "role": role, "error": certificate.status.err})
    return Record("certificate-issued", {"node": node.id, "role": role})
