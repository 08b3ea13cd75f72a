"""Rotation of the cluster's root certificate.

1. The new root is created, or taken from the settings, and the old one cross-signs it. From then on the new root signs
   certificates, and they include the cross certificate. So nodes that trust only the old root accept them.
2. Nodes are requested to renew their certificates, one batch after the other. A node has finished when it reports the
   new root as the issuer of its certificate.
3. Once all nodes have finished, the new root replaces the old one, with new join tokens. Nodes receive it in their
   sessions. A node that is down delays this step until it returns or is removed.

Source: SwarmKit `ca/reconciler.go`, `manager/controlapi/ca_rotation.go`.
"""

import random
from collections.abc import Iterable
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.x509_checks import Subject, same_certificates, subject_of
from swarmlab.control_plane.ca.certificate_records import OPEN
from swarmlab.control_plane.ca.messages import MakeRoot, RootMade
from swarmlab.framework.component import CancelTimer, Effect, ProposalItem, ProposalQueue, Proposed, Record, SetTimer
from swarmlab.framework.store import Snapshot

#: Nodes that are requested to renew in one round, and the time between two rounds.
BATCH = 30
ROUND = api.Duration(3 * api.SECOND)

TIMER = "rotation"


class RequestedRoot(NamedTuple):
    """A root that the cluster's settings request and whose rotation has not begun."""

    #: None: a new one is created.
    given: api.SigningRoot | None
    force_rotate: int


class RootRotator:
    """Rotates the cluster to the root that its settings request. `entropy` is the source of the join tokens."""

    def __init__(self, entropy: random.Random) -> None:
        self._entropy = entropy
        self.proposals: ProposalQueue[None] = ProposalQueue("rotation/")
        #: Number of roots that were requested.
        self._roots = 0
        #: Tag and request of the root that is being created.
        self._making: tuple[str, RequestedRoot] | None = None
        #: Request that failed. It is not repeated until the settings change.
        self._failed_request: RequestedRoot | None = None
        #: The new root, with the subject and key that nodes have to report as their issuer; None: no rotation.
        self._target: tuple[bytes, Subject] | None = None
        #: Nodes with another issuer.
        self._behind: set[api.NodeId] = set()
        self._timer = False

    def start_term(self, view: Snapshot, now: api.Instant) -> list[Effect]:
        self.proposals.reset()
        self._making, self._failed_request, self._target, self._timer = None, None, None, False
        return self.reconcile(view, now)

    def reconcile(
        self, view: Snapshot, now: api.Instant, changed: Iterable[api.Node] = (), *, removed: Iterable[api.NodeId] = ()
    ) -> list[Effect]:
        """Return the next effects of a rotation.

        `changed` and `removed` are the nodes that the last commits changed.
        """
        cluster = view.cluster()
        if cluster is None or not cluster.root_ca.ca_key:
            return []
        effects = self._apply_settings(cluster, now)
        rotation = cluster.root_ca.root_rotation
        if rotation is None:
            self._target = None
            self._behind.clear()
            return [*effects, *self._cancel_timer()]
        if self._target is None or self._target[0] != rotation.ca_cert:
            self._target = rotation.ca_cert, subject_of(rotation.ca_cert)
            self._behind = {node.id for node in view.nodes() if not self._has_finished(node)}
            return effects if self.proposals.is_busy else effects + self._round(view, cluster, now)
        self._behind.difference_update(removed)
        for node in changed:
            if self._has_finished(node):
                self._behind.discard(node.id)
            else:
                self._behind.add(node.id)
        return effects + self._finish(cluster)

    def on_timer(self, view: Snapshot, now: api.Instant) -> list[Effect]:
        """Begin the next round."""
        self._timer = False
        cluster = view.cluster()
        return [] if cluster is None or self._target is None else self._round(view, cluster, now)

    def root_made(self, view: Snapshot, event: RootMade, now: api.Instant) -> list[Effect]:
        """Begin the rotation to the created root, if the settings still request it."""
        if self._making is None or self._making[0] != event.tag:
            return []
        _, made_for = self._making
        self._making = None
        cluster = view.cluster()
        if cluster is None or requested_root(cluster) != made_for:
            return self.reconcile(view, now)
        if event.error:
            self._failed_request = made_for
            return [Record("root-rotation-failed", {"cluster": cluster.id, "error": event.error})]
        rotation = api.RootRotation(event.root.ca_cert, event.root.ca_key, event.cross_signed_ca_cert)
        changed = replace(
            cluster.root_ca, root_rotation=rotation, last_forced_rotation=cluster.spec.ca_config.force_rotate
        )
        record = Record("root-rotation-begun", {"cluster": cluster.id, "root": api.fingerprint(rotation.ca_cert)})
        return [record, *self._propose(cluster, changed)]

    def on_proposal_result(self, view: Snapshot, event: Proposed, now: api.Instant) -> list[Effect]:
        """Process the end of a proposal. The view shows whether it succeeded."""
        return [*self.proposals.on_proposal_result(event, now).effects, *self.resume(view, now)]

    def resume(self, view: Snapshot, now: api.Instant) -> list[Effect]:
        """Continue after a proposal, or after the back-off that follows a failed one."""
        effects = self.reconcile(view, now)
        cluster = view.cluster()
        if self._target is None or cluster is None or self._timer or self.proposals.is_busy:
            return effects
        return effects + self._round(view, cluster, now)

    def _apply_settings(self, cluster: api.Cluster, now: api.Instant) -> list[Effect]:
        """Begin or cancel a rotation, as the settings request."""
        if self.proposals.is_busy or self._making is not None:
            return []
        root, config = cluster.root_ca, cluster.spec.ca_config
        request = requested_root(cluster)
        if request is not None:
            if request == self._failed_request:
                return []
            self._roots += 1
            tag = f"root/{self._roots}"
            self._making = tag, request
            by = api.SigningRoot(root.ca_cert, root.ca_key)
            return [MakeRoot(tag=tag, by=by, given=request.given, now=now)]
        cancelled = (
            config.signing_ca_cert != b""
            and root.root_rotation is not None
            and same_certificates(config.signing_ca_cert, root.ca_cert)
        )
        if not cancelled and root.last_forced_rotation == config.force_rotate:
            return []
        kept = None if cancelled else root.root_rotation
        return self._propose(cluster, replace(root, root_rotation=kept, last_forced_rotation=config.force_rotate))

    def _round(self, view: Snapshot, cluster: api.Cluster, now: api.Instant) -> list[Effect]:
        """Request a renewal from the next batch of nodes, except from those that are renewing already."""
        effects = self._finish(cluster)
        if self.proposals.is_busy:
            return [*effects, *self._next_round(now)]
        updates: list[ProposalItem[None]] = []
        for node_id in sorted(self._behind):
            node = view.node(node_id)
            if node is None or node.certificate.status.state in OPEN | {api.IssuanceState.ROTATE}:
                continue
            rotate = replace(node.certificate, status=api.IssuanceStatus(api.IssuanceState.ROTATE))
            updates.append(ProposalItem(None, (api.Update(replace(node, certificate=rotate)),)))
            if len(updates) == BATCH:
                break
        if updates:
            effects += self.proposals.propose(updates)
        return [*effects, *self._next_round(now)]

    def _finish(self, cluster: api.Cluster) -> list[Effect]:
        """Replace the old root with the new one, if every node has finished."""
        rotation = cluster.root_ca.root_rotation
        if self._behind or self.proposals.is_busy or rotation is None or self._making is not None:
            return []
        root = api.RootCA(
            ca_key=rotation.ca_key,
            ca_cert=rotation.ca_cert,
            ca_cert_hash=api.fingerprint(rotation.ca_cert),
            join_tokens=api.new_tokens(rotation.ca_cert, self._entropy, fips=cluster.fips),
            last_forced_rotation=cluster.root_ca.last_forced_rotation,
        )
        record = Record("root-rotation-ended", {"cluster": cluster.id, "root": root.ca_cert_hash})
        return [record, *self._propose(cluster, root)]

    def _propose(self, cluster: api.Cluster, root: api.RootCA) -> list[Effect]:
        return self.proposals.propose([ProposalItem(None, (api.Update(replace(cluster, root_ca=root)),))])

    def _next_round(self, now: api.Instant) -> list[Effect]:
        self._timer = True
        return [SetTimer(TIMER, api.after(now, ROUND))]

    def _cancel_timer(self) -> list[Effect]:
        if not self._timer:
            return []
        self._timer = False
        return [CancelTimer(TIMER)]

    def _has_finished(self, node: api.Node) -> bool:
        assert self._target is not None
        info = node.description.tls_info if node.description is not None else None
        return info is not None and (info.cert_issuer_subject, info.cert_issuer_public_key) == self._target[1]


def requested_root(cluster: api.Cluster) -> RequestedRoot | None:
    """Return the root that has to be created or cross-signed for the cluster's settings; None if there is none."""
    config, root = cluster.spec.ca_config, cluster.root_ca
    if not config.signing_ca_cert:
        return RequestedRoot(None, config.force_rotate) if config.force_rotate != root.last_forced_rotation else None
    present = [root.ca_cert, *([root.root_rotation.ca_cert] if root.root_rotation is not None else [])]
    if any(same_certificates(config.signing_ca_cert, certificate) for certificate in present):
        return None
    return RequestedRoot(api.SigningRoot(config.signing_ca_cert, config.signing_ca_key), config.force_rotate)
