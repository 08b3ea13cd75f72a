"""The choice of a policy against the rules of the manual, and the leader that stores and follows it."""

from itertools import combinations, product

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.diagnosis.doctor_checks import ClusterFacts, run_checks
from swarmlab.control_plane.manager.policy import (
    POLICY_LABEL,
    PolicyReport,
    SchedulingPolicy,
    StoredPolicy,
    choose_policy,
    find_differences,
    read_policy,
    to_label,
)
from swarmlab.control_plane.node.own_policy import OwnPolicy
from swarmlab.control_plane.node.policy_keeper import FilesReloaded, PolicyKeeper
from swarmlab.control_plane.virtual.virtual_cluster import VirtualManager
from swarmlab.framework.store import BecameLeader, Store
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.reload import reload_plugins
from swarmlab.testing import START, ManualProposer, a_node

A, B, C = (SchedulingPolicy(strategy=name) for name in ("binpack", "random", "least-allocated"))


def choose_slowly(authors, flags):
    """Return the policy that follows A, which these managers have set."""
    given = [each for each in flags.values() if each]
    of_authors = [flags[name] for name in authors if name in flags]
    if of_authors == [None] and len(flags) == 1:
        return None
    for policy in (B, C):
        has_majority, all_agree = given.count(policy) > len(flags) / 2, given.count(policy) == len(given)
        if policy in of_authors and (has_majority or all_agree):
            return policy
        if has_majority and not any(of_authors):
            return policy
    return A


@pytest.mark.parametrize("count", [1, 2, 3, 4])
def test_the_next_policy_for_all_flags_and_authors(count):
    names = [f"m{at}" for at in range(count)]
    for authors in [("gone",), *combinations(names, 1), *combinations(names, 2)]:
        for policies in product((None, A, B, C), repeat=count):
            flags = dict(zip(names, policies, strict=True))
            chosen = choose_policy(StoredPolicy(A, authors), flags)
            assert (chosen and chosen.policy) == choose_slowly(authors, flags), (authors, flags)
            if chosen and any(policies):
                silent = [name for name in names if name in authors and not flags[name] and chosen.policy == A]
                agreeing = [name for name in names if flags[name] == chosen.policy]
                assert chosen.authors == (tuple(sorted(silent + agreeing)) or authors), (authors, flags)


def test_the_first_policy_is_the_commonest_whatever_the_order_of_the_managers():
    assert choose_policy(None, {"m1": None}) is None
    assert choose_policy(None, {"m1": A, "m2": B, "m3": B, "m4": None}) == StoredPolicy(B, ("m2", "m3"))
    assert choose_policy(None, {"m2": B, "m1": A}) == choose_policy(None, {"m1": A, "m2": B})


def a_manager(name, policy=None, *, version="0.6.0", role=api.NodeRole.MANAGER, packages=()):
    """Return a node with its report; without a version, one that reports nothing."""
    report = {POLICY_LABEL: to_label(PolicyReport(version=version, policy=policy, packages=packages))}
    node = a_node(name, engine=report if version else {})
    return replace(node, spec=replace(node.spec, desired_role=role))


def a_cluster(stored=None):
    labels = {"team": "red"} | ({POLICY_LABEL: to_label(stored)} if stored else {})
    return api.Cluster(id="cluster", spec=api.ClusterSpec(annotations=api.Annotations("default", labels)))


QUEUED = SchedulingPolicy(queue="easy", preemption_budget=3, plugins=("zone",), packages=("zone",))


@pytest.mark.parametrize(
    ("stored", "managers", "words"),
    [
        (StoredPolicy(A), [a_manager("m1", A), a_manager("m2"), a_manager("w", B, role=api.NodeRole.WORKER)], {}),
        (StoredPolicy(A), [a_manager("m1", B)], {"m1": "has the strategy random, and the cluster binpack"}),
        (None, [a_manager("m1", B)], {"m1": "has the strategy random, and the cluster spread"}),
        (
            None,
            [a_manager("m1", SchedulingPolicy(rebalance="optimal-moves"))],
            {"m1": "has the rebalance optimal-moves, and the cluster none"},
        ),
        (
            StoredPolicy(QUEUED),
            [a_manager("m1", replace(QUEUED, preemption_budget=4), packages=("zone",)), a_manager("m2")],
            {"m1": "has the preemption budget 4, and the cluster 3", "m2": "has not installed zone"},
        ),
        (
            StoredPolicy(replace(A, parameters={"a": "1"})),
            [a_manager("m1", replace(A, parameters={"b": "1"}))],
            {"m1": "has another --set for a, b"},
        ),
        (None, [a_manager("m1"), a_manager("m2", version="0.7.0"), a_manager("m3", version="")], {}),
    ],
)
def test_the_managers_that_differ(stored, managers, words):
    assert {node.id: how for node, how in find_differences(a_cluster(stored), managers)} == words


@pytest.mark.parametrize(
    ("stored", "versions", "wanted"),
    [
        (None, ["0.10.0", "0.9.0", "0.10.0"], "0.9.0 on host-m1; 0.10.0 on host-m0, host-m2"),
        (None, ["0.6.0", ""], "0.5.0 or earlier on host-m1; 0.6.0 on host-m0"),
        (StoredPolicy(A, ("m0",)), ["0.6.0", ""], "0.5.0 or earlier on host-m1; 0.6.0 on host-m0"),
        (StoredPolicy(A), ["0.6.0", ""], None),  # The own nodes of a local cluster report nothing.
        (None, ["0.6.0", "0.6.0"], None),
        (None, ["", ""], None),
    ],
)
def test_a_rolling_upgrade_is_one_finding_whose_remedy_is_to_finish_it(stored, versions, wanted):
    nodes = [a_manager(f"m{at}", version=version) for at, version in enumerate(versions)]
    nodes.append(replace(a_manager("joining", version=""), description=None))
    nodes.append(a_manager("worker", version="0.8.0", role=api.NodeRole.WORKER))
    facts = ClusterFacts(now=START, nodes=tuple(nodes), clusters=(a_cluster(stored),))
    findings = [each for each in run_checks(facts) if each.check == "plugins" and each.remedy]
    found = [(each.text.partition("swarmlab: ")[2], each.remedy.partition(":")[0]) for each in findings]
    assert found == ([(wanted, "finish the upgrade")] if wanted else [])


class KeeperHarness(VirtualManager):
    """The manager m1, which becomes the leader of a cluster with these objects."""

    def __init__(self, host, *objects, is_binding=False):
        self.own, self.log = OwnPolicy(host, names_strategy=False, is_binding=is_binding), []
        self.keeper, self.proposer, self._leads = PolicyKeeper(self.own, "m1"), ManualProposer(), False
        super().__init__(
            [self.keeper],
            lambda _, __, event, fields: self.log.append((event, fields.get("strategy"))),
            START,
            lambda clock, on_commit: Store(self.proposer, clock, on_commit=on_commit),
        )
        self.commit(*map(api.Create, objects))
        self._leads = True
        self.runner.broadcast(BecameLeader(self.store.view))

    def _on_commit(self, event):
        if self._leads:
            super()._on_commit(event)

    def commit(self, *actions):
        self.store.propose(api.Changes.atomic(*actions), lambda _: None)

    def update(self, new):
        self.commit(api.Update(replace(new, meta=self.view.get(type(new), new.id).meta)))

    @property
    def stored(self):
        return read_policy(self.view.cluster())


def test_the_leader_stores_its_present_flags_in_place_of_its_last_report():
    harness = KeeperHarness(Host.load("binpack"), a_cluster(), a_manager("m1", B))
    assert (harness.stored, harness.log) == (StoredPolicy(A, ("m1",)), [("policy-changed", "binpack")])
    assert harness.view.cluster().spec.annotations.labels["team"] == "red"


def test_the_only_manager_without_flags_removes_the_policy():
    harness = KeeperHarness(Host.load("spread"), a_cluster(StoredPolicy(A, ("m1",))), a_manager("m1", A))
    assert harness.view.cluster().spec.annotations.labels == {"team": "red"}


def test_the_gauge_has_all_managers_while_their_versions_differ():
    harness = KeeperHarness(Host.load("spread"), a_cluster(), a_manager("m1"), a_manager("m2", version="0.7.0"))
    assert harness.keeper.metrics_snapshot() == {"swarmlab_manager_policy_differs": {("host-m1",): 1, ("host-m2",): 1}}


def test_the_leader_follows_the_stored_policy_until_most_managers_have_its_flags():
    managers = a_manager("m1", B), a_manager("m2", A), a_manager("m3", A), a_manager("w", B, role=api.NodeRole.WORKER)
    harness = KeeperHarness(Host.load("random"), a_cluster(StoredPolicy(A, ("m2", "m3"))), *managers)
    assert (harness.own.host.strategy.name, harness.log) == ("binpack", [("policy-followed", "binpack")])
    assert harness.keeper.metrics_snapshot() == {"swarmlab_manager_policy_differs": {("host-m1",): 1}}
    harness.update(a_manager("m2", B))
    assert (harness.own.host.strategy.name, harness.stored) == ("random", StoredPolicy(B, ("m1", "m2")))
    harness.update(a_manager("m3", B))
    assert harness.stored.authors == ("m1", "m2", "m3")
    assert harness.log[1:] == [("policy-followed", "random"), ("policy-changed", "random")]


@pytest.mark.parametrize("mover", ["", "lasting-moves"])
def test_a_stored_policy_is_followed_without_a_retired_parameter(mover):
    parameters = {"fit": "0.3", "legacy": "True"}
    policy = SchedulingPolicy(strategy="binpack" if mover else "lasting", rebalance=mover, parameters=parameters)
    managers = a_manager("m1"), a_manager("m2")
    harness = KeeperHarness(Host.load("spread"), a_cluster(StoredPolicy(policy, ("m2",))), *managers)
    sources = harness.own.host.registry.sources
    assert harness.own.host.strategy.name == policy.strategy
    assert [*sources.parameters, *sources.rebalance_parameters] == ["fit"]


def test_a_demoted_manager_no_longer_counts():
    stored = StoredPolicy(A, ("m2",))
    harness = KeeperHarness(Host.load("random"), a_cluster(stored), a_manager("m1", B), a_manager("m2", A))
    assert harness.stored == stored
    harness.update(a_manager("m2", A, role=api.NodeRole.WORKER))
    assert harness.stored.policy == B


def test_an_overwritten_label_is_stored_again_even_after_a_failed_proposal():
    harness = KeeperHarness(Host.load("binpack"), a_cluster(), a_manager("m1", A))
    harness.proposer.at_once = False
    harness.update(
        replace(a_cluster(), spec=api.ClusterSpec(annotations=api.Annotations("default", {POLICY_LABEL: "?"})))
    )
    harness.proposer.answer()
    harness.proposer.at_once = True
    harness.proposer.answer(api.ProposalDropped())
    assert harness.stored is None
    harness.events.run_until(START + api.MINUTE)
    assert harness.stored == StoredPolicy(A, ("m1",))


def test_a_local_cluster_keeps_its_flags_and_stores_them_once_a_manager_joins():
    harness = KeeperHarness(Host.load("binpack"), a_cluster(), a_manager("m1", version=""), is_binding=True)
    assert harness.stored is None
    harness.commit(api.Create(a_manager("m2", B)), api.Create(a_manager("m3", B)))
    assert (harness.own.host.strategy.name, harness.stored) == ("binpack", StoredPolicy(A))


def test_a_policy_that_cannot_be_loaded_is_an_event_and_changes_nothing():
    unknown = SchedulingPolicy(strategy="unknown")
    objects = a_cluster(StoredPolicy(unknown, ("m2",))), a_manager("m1", A), a_manager("m2", unknown)
    harness = KeeperHarness(Host.load("binpack"), *objects)
    assert (harness.own.host.strategy.name, harness.log) == ("binpack", [("plugin-failed", None)])


def test_a_reloaded_neighbour_of_a_file_changes_the_policy(tmp_path):
    (tmp_path / "hours.py").write_text("IS_OPEN = True")
    (tmp_path / "night.py").write_text(
        "import hours\nfrom swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_filter(node): return hours.IS_OPEN"
    )
    harness = KeeperHarness(Host.load("spread", [f"{tmp_path}/night.py"]), a_cluster(), a_manager("m1"))
    before = harness.stored.policy
    (tmp_path / "hours.py").write_text("IS_OPEN = False")
    harness.own.reload(lambda: reload_plugins(harness.own.host).names)
    harness.runner.broadcast(FilesReloaded())
    assert (before.plugins, before.rules) == (("night",), ("night",))
    assert harness.stored.policy.files == harness.own.policy.files != before.files


@pytest.mark.parametrize("names_strategy", [False, True])
def test_the_default_strategy_is_a_choice_only_if_a_flag_names_it(names_strategy):
    report = OwnPolicy(Host.load("spread"), names_strategy=names_strategy).report
    assert report.policy == (SchedulingPolicy() if names_strategy else None)


def test_a_manager_without_a_package_leads_without_it_and_names_its_rule():
    own = OwnPolicy(Host.load("binpack"), names_strategy=True)
    names = "packed", "rule"
    parameters = {"depth": "2", "rule.limit": "1"}
    wanted = SchedulingPolicy(
        strategy="packed", plugins=("rule", "zone"), packages=names, rules=("rule", "zone"), parameters=parameters
    )
    assert (own.follow(wanted), own.follow(wanted)) == (True, False)
    assert (own.host.strategy.name, own.host.lacking_rules) == ("spread", ("rule",))
    assert "zone" in own.host.hooks.plugins
