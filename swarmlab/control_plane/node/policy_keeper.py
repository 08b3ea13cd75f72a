"""Component that stores the policy of the cluster, and lets its leader follow it."""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.policy import (
    POLICY_LABEL,
    SchedulingPolicy,
    StoredPolicy,
    choose_policy,
    find_differences,
    find_failed_reloads,
    find_mixed_versions,
    list_holders,
    list_managers,
    read_policy,
    read_report,
    to_label,
)
from swarmlab.control_plane.node.own_policy import OwnPolicy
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
from swarmlab.framework.metrics.registry import MetricsSnapshot
from swarmlab.framework.store import EMPTY, BecameLeader, Committed
from swarmlab.scheduling.scheduler.plugin_state import PLUGIN_STATE, load_plugin_state

_TRANSFER_TIMER, _IMPORT_TIMER = "transfer", "import"
#: Time between two attempts to import code that a failed reload has left unloaded. The manager waits for each.
_IMPORT_PAUSE = api.seconds(30)
#: Time between two attempts to transfer the lead. Nothing can be stored during one, for up to an election timeout.
_TRANSFER_PAUSE = api.seconds(15)


class TransferLead(Effect, frozen=True):
    """Let one of these managers lead."""

    managers: tuple[api.NodeId, ...]


class CodeRestored(Effect, frozen=True):
    """Code that was gone after a failed reload works again, so pending tasks may find a node."""


class FilesReloaded(Event, frozen=True):
    """The manager has reloaded its files, or has tried to."""


class PolicyKeeper:
    """Gets each event before the scheduler, so that a new leader decides nothing by its own flags.

    A leader may lack a plugin with rules that most managers have. It then places nothing, and transfers the lead to one
    of them. So placement goes on while a plugin is added or removed one manager at a time.
    """

    name = "policy"

    def __init__(self, own: OwnPolicy, manager: str) -> None:
        self._own, self._manager, self._view = own, manager, EMPTY
        self._proposals: ProposalQueue[None] = ProposalQueue()
        #: The managers that have all of the host's `absent_rules`; none if no rule is absent.
        self._successors: tuple[api.NodeId, ...] = ()

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        effects: list[Effect] = []
        match event:
            case BecameLeader(view):
                self._view, self._successors = view, ()
                self._proposals.reset()
                effects += self._restore_code(now, after_timeouts=True)
            case Committed(view, changes):
                self._view = view
                if not any(map(_may_change_policy, changes)):
                    return ()
            case TimerFired(name) if name == RETRY_TIMER:
                self._proposals.resume()
            case TimerFired(name) if name == _TRANSFER_TIMER and self._successors:
                return TransferLead(self._successors), SetTimer(_TRANSFER_TIMER, api.after(now, _TRANSFER_PAUSE))
            case Proposed():
                effects += self._proposals.on_proposal_result(event, now).effects
            case TimerFired(name) if name == _IMPORT_TIMER:
                effects += self._restore_code(now, after_timeouts=False)
            case FilesReloaded():
                effects += self._schedule_import(now)
            case _:
                return ()
        return [*effects, *self._update(now)]

    def _restore_code(self, now: api.Instant, *, after_timeouts: bool) -> Iterator[Effect]:
        for name in self._own.restore(after_timeouts=after_timeouts):
            yield Record("plugin-restored", {"plugin": name})
            yield CodeRestored()
        yield from self._schedule_import(now)

    def _schedule_import(self, now: api.Instant) -> Iterator[Effect]:
        if self._own.host.unloaded_code:
            yield SetTimer(_IMPORT_TIMER, api.after(now, _IMPORT_PAUSE))

    def _choose(self, stored: StoredPolicy | None) -> StoredPolicy | None:
        reports = {str(node.id): read_report(node) for node in list_managers(self._view.nodes())}
        if self._own.is_binding:
            return StoredPolicy(self._own.policy) if any(reports.values()) else None
        if self._manager in reports:  # Its stored report may be that of its last process.
            reports[self._manager] = self._own.report
        return choose_policy(
            stored, {manager: report.policy if report else None for manager, report in reports.items()}
        )

    def _update(self, now: api.Instant) -> Iterator[Effect]:
        cluster, own = self._view.cluster(), self._own
        chosen = self._choose(stored := read_policy(cluster))
        policy = own.policy if chosen is None else chosen.policy
        try:
            if own.follow(policy):
                yield Record("policy-followed", _to_fields(policy))
        except api.PluginError as error:
            yield Record("plugin-failed", {"plugin": error.plugin, "hook": "import", "error": f"policy: {error}"})
        yield from self._find_absent_rules(policy, now)
        if cluster is not None and chosen != stored and not self._proposals.is_busy:
            labels = {key: text for key, text in cluster.spec.annotations.labels.items() if key != POLICY_LABEL}
            annotations = replace(
                cluster.spec.annotations, labels=labels | ({POLICY_LABEL: to_label(chosen)} if chosen else {})
            )
            update = api.Update(replace(cluster, spec=replace(cluster.spec, annotations=annotations)))
            records = () if stored and stored.policy == policy else (Record("policy-changed", _to_fields(policy)),)
            yield from self._proposals.propose([ProposalItem(None, (update,), records)])

    def _find_absent_rules(self, policy: SchedulingPolicy, now: api.Instant) -> Iterator[Effect]:
        """Set the host's `absent_rules`, and begin a transfer of the lead if there are any."""
        host, disabled = self._own.host, load_plugin_state(self._view).disabled
        managers = list_managers(self._view.nodes())
        others = [node for node in managers if node.id != self._manager]
        absent, successors = [], {node.id for node in others}
        for name in policy.rules:
            holders = list_holders(name, policy, others)
            if name not in host.hooks.plugins and name not in disabled and 2 * len(holders) > len(managers):
                absent.append(name)
                successors.intersection_update(holders)
        before, self._successors = self._successors, tuple(sorted(successors)) if absent else ()
        host.absent_rules = tuple(absent)
        if self._successors and not before:
            yield Record("leader-lacks-plugin", {"plugins": absent})
            yield SetTimer(_TRANSFER_TIMER, now)

    def metrics_snapshot(self) -> MetricsSnapshot:
        """Return the gauge of the managers that differ."""
        cluster, nodes = self._view.cluster(), self._view.nodes()
        different = [node for node, _ in find_differences(cluster, nodes)]
        disabled = load_plugin_state(self._view).disabled
        different += [node for node, name, _ in find_failed_reloads(nodes) if name not in disabled]
        for managers in find_mixed_versions(cluster, nodes).values():
            different += managers
        return {"swarmlab_manager_policy_differs": {(api.node_name(node),): 1.0 for node in different}}


def _may_change_policy(change: api.Change) -> bool:
    if type(change.object) is api.Node:
        return bool(list_managers(each for each in (change.object, change.old) if isinstance(each, api.Node)))
    return type(change.object) is api.Cluster or change.object.id == PLUGIN_STATE


def _to_fields(policy: SchedulingPolicy) -> dict[str, object]:
    return {
        "strategy": policy.strategy,
        "rebalance": policy.rebalance,
        "queue": policy.queue,
        "plugins": [*policy.plugins],
    }
