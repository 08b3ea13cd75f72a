"""The policy of a cluster: its strategies, queue and plugins, whichever manager leads.

Each node reports the policy of its own flags in a label of its engine. The leader stores the cluster's policy in a
label of the cluster object, and follows that. Only names, parameters and digests are stored, never code.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping

import msgspec
from msgspec import field
from msgspec.structs import replace

from swarmlab import api

#: Label of the cluster object, with a `StoredPolicy`; and of a node's engine, with a `PolicyReport`.
POLICY_LABEL = "swarmlab.policy"


class SchedulingPolicy(api.Value, frozen=True, kw_only=True):
    """The flags that decide about tasks, with names in place of files."""

    strategy: str = "spread"
    rebalance: str = ""
    queue: str = ""
    #: None without a queue.
    preemption_budget: int | None = None
    plugins: tuple[str, ...] = ()
    parameters: Mapping[str, str] = field(default_factory=dict)
    #: {name: digest} of those that a manager has only by its own flags: files, and sources of usage. Their options
    #: may have passwords, so they are not in `parameters`. Those of a file are part of its digest.
    files: Mapping[str, str] = field(default_factory=dict)
    #: Names of those from installed packages.
    packages: tuple[str, ...] = ()
    #: Names of the plugins that can keep a task from a node.
    rules: tuple[str, ...] = ()


class PolicyReport(api.Value, frozen=True, kw_only=True):
    """What a node would bring along as a manager."""

    version: str
    #: None: it has no such flags.
    policy: SchedulingPolicy | None = None
    #: Names of the strategies and plugins of its installed packages.
    packages: tuple[str, ...] = ()
    #: {strategy or plugin whose code is gone after a failed reload: the error of its import}
    unloaded: Mapping[str, str] = field(default_factory=dict)


class StoredPolicy(api.Value, frozen=True):
    """The policy of a cluster."""

    policy: SchedulingPolicy = SchedulingPolicy()
    #: The managers whose flags have had it. Empty for a local cluster, whose own nodes report nothing.
    authors: tuple[str, ...] = ()


def to_label(value: PolicyReport | StoredPolicy) -> str:
    """Return the value of `POLICY_LABEL`."""
    return msgspec.json.encode(value, order="sorted").decode()


def _read[T](labels: Mapping[str, str], cls: type[T]) -> T | None:
    try:
        return msgspec.json.decode(labels[POLICY_LABEL], type=cls) if POLICY_LABEL in labels else None
    except msgspec.DecodeError:
        return None  # A client has overwritten it. The leader stores it again.


def read_policy(cluster: api.Cluster | None) -> StoredPolicy | None:
    """Return the stored policy; None if no manager has had flags."""
    return _read(cluster.spec.annotations.labels, StoredPolicy) if cluster is not None else None


def read_report(node: api.Node) -> PolicyReport | None:
    """Return the report of a node; None for swarmlab up to 0.5.0, a node of a local cluster, or a stock Engine."""
    engine = node.description.engine if node.description is not None else None
    return _read(engine.labels, PolicyReport) if engine is not None else None


def list_managers(nodes: Iterable[api.Node]) -> list[api.Node]:
    """Return the nodes that may lead, now or after their promotion."""
    return [node for node in nodes if node.spec.desired_role is api.NodeRole.MANAGER]


def choose_policy(stored: StoredPolicy | None, flags: Mapping[str, SchedulingPolicy | None]) -> StoredPolicy | None:
    """Return the policy to store. `flags`: {id of each manager: the policy of its flags}.

    Who leads does not matter. The policy changes to one that most managers have, or that all managers with flags have.
    One of them must be an author of the present policy, so managers that join do not change it; unless none is left.
    """
    offers = [each for _, each in sorted(flags.items()) if each is not None]
    authors = set(stored.authors if stored else ()) & flags.keys()
    if not offers:
        return None if authors and len(flags) == 1 else stored  # The only manager has restarted without flags.
    most = max(offers, key=offers.count)
    has_author, has_majority = any(flags[each] == most for each in authors), 2 * offers.count(most) > len(flags)
    is_agreed = (
        (has_majority or offers.count(most) == len(offers))
        if has_author
        else has_majority and not any(map(flags.get, authors))
    )
    if stored is None or (most != stored.policy and is_agreed):
        stored, authors = StoredPolicy(most), set()
    # A manager that was outvoted is no longer one, so that its flags do not win later by themselves.
    authors = {one for one, each in flags.items() if each == stored.policy or (each is None and one in authors)}
    return replace(stored, authors=tuple(sorted(authors))) if authors else stored


def list_holders(plugin: str, policy: SchedulingPolicy, managers: Iterable[api.Node]) -> list[api.NodeId]:
    """Return the managers that report that they have this plugin of the policy, in any version."""
    holders = []
    for node in managers:
        report = read_report(node)
        if report is None:
            continue
        files = report.policy.files if report.policy is not None else {}
        if plugin in (files if plugin in policy.files else report.packages):
            holders.append(node.id)
    return holders


def find_failed_reloads(nodes: Iterable[api.Node]) -> Iterator[tuple[api.Node, str, str]]:
    """Yield (manager, strategy or plugin that a failed reload has left without code there, error), by manager name."""
    for node in sorted(list_managers(nodes), key=api.node_name):
        if report := read_report(node):
            yield from ((node, name, error) for name, error in report.unloaded.items())


def find_differences(cluster: api.Cluster | None, nodes: Iterable[api.Node]) -> Iterator[tuple[api.Node, str]]:
    """Yield each manager that would not decide as the cluster's policy says, or whose flags say otherwise, and how."""
    wanted = (read_policy(cluster) or StoredPolicy()).policy
    for node in list_managers(nodes):
        if (report := read_report(node)) and (found := "; ".join(_compare(wanted, report))):
            yield node, found


def find_mixed_versions(cluster: api.Cluster | None, nodes: Iterable[api.Node]) -> dict[str, list[api.Node]]:
    """Return {version of swarmlab: its managers}; nothing if all have the same."""
    stored = read_policy(cluster)
    is_local = stored is not None and not stored.authors
    versions = defaultdict(list)
    for node in list_managers(nodes):
        if report := read_report(node):
            versions[report.version].append(node)
        elif node.description and not is_local:
            versions["0.5.0 or earlier"].append(node)
    return dict(versions) if len(versions) > 1 else {}


def _compare(wanted: SchedulingPolicy, report: PolicyReport) -> Iterator[str]:
    own = report.policy or replace(wanted, files={})
    for name in ("strategy", "rebalance", "queue", "preemption_budget"):
        if (has := getattr(own, name)) != (other := getattr(wanted, name)):
            yield f"has the {name.replace('_', ' ')} {has or 'none'}, and the cluster {other or 'none'}"
    for name, digest in wanted.files.items():
        if name not in own.files:
            yield f"was not started with {name}"
        elif own.files[name] != digest:
            yield f"has other code or options for {name}"
    yield from (f"has not installed {name}" for name in wanted.packages if name not in report.packages)
    if list(own.plugins) != [name for name in wanted.plugins if name in own.plugins or name not in wanted.files]:
        has, other = (", ".join(each.plugins) or "none" for each in (own, wanted))
        yield f"has the plugins {has}, and the cluster {other}"
    if keys := sorted({key for key, _ in own.parameters.items() ^ wanted.parameters.items()}):
        yield f"has another --set for {', '.join(keys)}"
