"""What a leader stores about its plugins, and what it does without a plugin that other managers have."""

import pytest
from control_plane.node.test_policy_keeper import a_cluster, a_manager
from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.diagnosis.doctor_checks import ClusterFacts, run_checks
from swarmlab.control_plane.manager.disabled_plugins import list_policy_plugins, mark_disabled
from swarmlab.control_plane.manager.policy import SchedulingPolicy, StoredPolicy
from swarmlab.control_plane.node.own_policy import OwnPolicy
from swarmlab.control_plane.node.policy_keeper import PolicyKeeper, TransferLead
from swarmlab.framework.component import Record, SetTimer, TimerFired
from swarmlab.framework.store import BecameLeader, Committed, ImmediateProposer, Store
from swarmlab.plugin import Host
from swarmlab.scheduling.scheduler.plugin_state import PLUGIN_STATE, PluginState, load_plugin_state, save_plugin_state
from swarmlab.testing import START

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


@pytest.mark.parametrize(
    ("text", "disabled"),
    [(b'{"disabled":{"night":"ann"},"hard_terms":{"pin":{"db":["web"]}}}', {"night": "ann"}), (b"?", {})],
)
def test_the_hard_terms_of_an_earlier_release_are_dropped_without_a_write(text, disabled):
    store = a_store(disabled=["other"])
    resource = store.view.get(api.Resource, PLUGIN_STATE)
    store.commit(api.Changes.atomic(api.Update(replace(resource, payload=replace(resource.payload, value=text)))))
    state = load_plugin_state(store.view)
    assert state == PluginState(disabled=disabled)
    assert not save_plugin_state(store.view, state)
