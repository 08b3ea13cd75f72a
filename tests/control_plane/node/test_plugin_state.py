"""What a leader stores about its plugins, and what it does without a plugin that other managers have."""

import pytest
from control_plane.node.test_policy_keeper import a_cluster, a_manager
from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.diagnosis.doctor_checks import ClusterFacts, run_checks
from swarmlab.control_plane.manager.disabled_plugins import list_policy_plugins, mark_disabled
from swarmlab.control_plane.manager.policy import SchedulingPolicy, StoredPolicy
from swarmlab.control_plane.node.hard_terms_keeper import HardTermsKeeper
from swarmlab.control_plane.node.own_policy import OwnPolicy
from swarmlab.control_plane.node.policy_keeper import PolicyKeeper, TransferLead
from swarmlab.control_plane.virtual.virtual_cluster import VirtualManager
from swarmlab.framework.component import Record, SetTimer, TimerFired
from swarmlab.framework.store import BecameLeader, Committed, ImmediateProposer, Store
from swarmlab.plugin import Group, Term
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.plugin_state import PLUGIN_STATE, PluginState, load_plugin_state, save_plugin_state
from swarmlab.testing import START, ManualProposer, a_service

NIGHT = SchedulingPolicy(plugins=("night",), files={"night": "1"}, rules=("night",))
OTHER_NIGHT = replace(NIGHT, files={"night": "2"})
PACKAGED = SchedulingPolicy(plugins=("night",), packages=("night",), rules=("night",))


def a_store(*objects, disabled=()):
    store = Store(ImmediateProposer(), lambda: START)
    store.commit(api.Changes.atomic(*map(api.Create, objects)))
    if disabled:
        store.commit(save_plugin_state(store.view, PluginState(disabled=dict.fromkeys(disabled, "ann@m1"))))
    return store


def lead(store, host=None):
    """Return the keeper and the host of m1, and the managers to which it transfers the lead at once."""
    host = host or Host.load("spread")
    keeper = PolicyKeeper(OwnPolicy(host, names_strategy=False), "m1")
    timers = [each for each in keeper.step(BecameLeader(store.view), START) if isinstance(each, SetTimer)]
    effects = [effect for timer in timers for effect in keeper.step(TimerFired(timer.name), START)]
    return keeper, host, [each.managers for each in effects if isinstance(each, TransferLead)]


@pytest.mark.parametrize(
    ("policy", "others", "successors"),
    [
        (NIGHT, [NIGHT, NIGHT], ("m2", "m3")),
        (NIGHT, [NIGHT, OTHER_NIGHT], ("m2", "m3")),
        (NIGHT, [NIGHT, None, NIGHT, NIGHT], ("m2", "m4", "m5")),
        (NIGHT, [NIGHT, None], ()),
        (NIGHT, [NIGHT, NIGHT, SchedulingPolicy(strategy="random")], ()),
        (replace(NIGHT, rules=()), [replace(NIGHT, rules=())] * 2, ()),
        (PACKAGED, [PACKAGED, PACKAGED], ("m2", "m3")),
    ],
)
def test_a_leader_without_a_rule_places_nothing_only_if_most_managers_have_it(policy, others, successors):
    managers = [a_manager(f"m{at}", each, packages=policy.packages) for at, each in enumerate(others, 2)]
    # The stored report of m1 is that of its last process, which had the plugin.
    store = a_store(a_cluster(StoredPolicy(policy, ("m2",))), a_manager("m1", policy), *managers)
    _, host, transfers = lead(store)
    assert (host.absent_rules, transfers) == ((("night",), [successors]) if successors else ((), []))


def test_an_installed_plugin_that_needs_flags_counts_only_for_the_managers_with_them():
    """Otherwise the two others would pass the lead to each other."""
    managers = a_manager("m1"), a_manager("m2", NIGHT, packages=("night",)), a_manager("m3", packages=("night",))
    _, host, transfers = lead(a_store(a_cluster(StoredPolicy(NIGHT, ("m2",))), *managers))
    assert (host.absent_rules, transfers) == ((), [])


def test_a_leader_with_another_version_of_the_file_keeps_the_lead(tmp_path):
    (tmp_path / "night.py").write_text("from swarmlab.plugin import *\n@hookimpl\ndef swarmlab_gang(): return ''")
    managers = a_manager("m1"), a_manager("m2", NIGHT), a_manager("m3", NIGHT), a_manager("m4", version="")
    store = a_store(a_cluster(StoredPolicy(NIGHT, ("m2", "m3"))), *managers, a_manager("m5", NIGHT))
    _, host, transfers = lead(store, Host.load("spread", [f"{tmp_path}/night.py"]))
    assert (host.lacking_rules, host.absent_rules, transfers) == (("night",), (), [])


def test_the_transfer_is_repeated_until_the_plugin_is_disabled():
    managers = a_manager("m1"), a_manager("m2", NIGHT), a_manager("m3", NIGHT)
    store = a_store(a_cluster(StoredPolicy(NIGHT, ("m2", "m3"))), *managers)
    keeper, host, _ = lead(store)
    changed = Committed(store.view, (api.Change(api.ChangeKind.UPDATED, managers[1]),))
    assert keeper.step(changed, START) == [], "one transfer at a time"
    assert Record("leader-lacks-plugin", {"plugins": ["night"]}) in keeper.step(BecameLeader(store.view), START)
    transfer, timer = keeper.step(TimerFired("transfer"), START)
    assert (transfer, timer.at) == (TransferLead(("m2", "m3")), START + 15 * api.SECOND)

    store.commit(save_plugin_state(store.view, PluginState(disabled={"night": "ann@m1"})))
    created = api.Change(api.ChangeKind.CREATED, store.view.get(api.Resource, PLUGIN_STATE))
    keeper.step(Committed(store.view, (created,)), START)
    assert (host.absent_rules, keeper.step(TimerFired(timer.name), timer.at)) == ((), ())


def test_the_plugins_of_the_policy_and_of_each_manager_can_be_named():
    managers = a_manager("m1"), a_manager("m2", SchedulingPolicy(queue="easy")), a_manager("m3", version="")
    assert list_policy_plugins(a_cluster(StoredPolicy(NIGHT)), managers) == ["night", "easy"]


def test_doctor_shows_a_disabled_plugin():
    disabled = load_plugin_state(a_store(disabled=["night"]).view).disabled
    plugins = mark_disabled([api.PluginInfo(name="night", kind="strategy")], disabled)
    facts = ClusterFacts(now=START, nodes=(a_manager("m1"),), plugins=plugins)
    assert [(each.text, each.remedy) for each in run_checks(facts) if "night" in each.text] == [
        (
            "night was disabled by ann@m1, so tasks are placed without it",
            "once it works, run 'swarmlab plugin enable night'",
        ),
    ]


class TermsHarness(VirtualManager):
    """A leader with the services db and web."""

    def __init__(self):
        self.host, self.proposer = Host.load("spread", ["affinity"]), ManualProposer()
        super().__init__(
            [HardTermsKeeper(self.host)],
            lambda *_: None,
            START,
            lambda clock, on_commit: Store(self.proposer, clock, on_commit=on_commit),
        )
        self.commit(api.Changes.atomic(api.Create(a_service("db")), api.Create(a_service("web"))))
        self.runner.broadcast(BecameLeader(self.store.view))

    def commit(self, changes):
        self.store.propose(changes, lambda _: None)

    def give(self, plugin, service, other):
        """Let a plugin give a term, in a decision that is followed by a commit."""
        self.host.hard_terms.record(plugin, Group(id=service, service_name=service), [Term(service=other, avoid=True)])
        self.runner.broadcast(Committed(self.view, ()))

    @property
    def stored(self):
        return load_plugin_state(self.view).hard_terms


def test_only_new_terms_of_custom_plugins_are_stored():
    harness = TermsHarness()
    harness.give("affinity", "db", "web")
    assert harness.view.get(api.Resource, PLUGIN_STATE) is None
    harness.give("pairs", "db", "db")
    assert harness.stored == {}
    harness.give("pairs", "db", "web")
    version = harness.view.version
    harness.give("pairs", "db", "web")
    harness.give("pairs", "removed", "web")
    assert (harness.stored, harness.view.version) == ({"pairs": {"db": ("web",)}}, version)
    harness.commit(api.Changes.atomic(api.Delete(api.Service, "db")))
    harness.give("pairs", "web", "cache")
    assert harness.stored == {"pairs": {"web": ("cache",)}}


def test_a_commit_without_a_new_term_does_not_read_all_services(monkeypatch):
    harness, scans = TermsHarness(), []
    harness.give("pairs", "db", "web")
    monkeypatch.setattr(harness.host.hard_terms, "keep_services", scans.append)
    harness.commit(api.Changes.atomic(api.Create(a_service("cache"))))
    assert scans == []
    harness.give("pairs", "db", "cache")
    assert scans[0] == {"db", "web", "cache"}


def test_the_terms_are_stored_again_after_a_failed_proposal_and_after_a_client_has_overwritten_them():
    harness = TermsHarness()
    harness.commit(save_plugin_state(harness.view, PluginState(disabled={"night": "ann"}, hard_terms={"old": {}})))
    harness.proposer.at_once = False
    harness.give("pairs", "db", "web")
    harness.give("pairs", "db", "cache")
    harness.proposer.at_once = True
    harness.proposer.answer(api.ProposalDropped())
    assert harness.stored == {"old": {}}
    harness.events.run_until(START + api.MINUTE)
    terms = {"pairs": {"db": ("cache", "web")}}
    assert load_plugin_state(harness.view) == PluginState(disabled={"night": "ann"}, hard_terms={"old": {}, **terms})
    for payload in api.AnyValue("text", b"?"), None:
        resource = harness.view.get(api.Resource, PLUGIN_STATE)
        harness.commit(api.Changes.atomic(api.Update(replace(resource, payload=payload))))
        assert harness.stored == terms
