"""A hard rule that cannot be computed places nothing for its service, and stops no other one."""

import numpy as np
import pytest
from plugin_host.test_plugin_faults import CallRunner, Plain, call_for, plugin
from swarmlab_plugins import affinity

from swarmlab import api
from swarmlab.plugin import Limit, Placement, Plan, PluginError, Refusals, Strategy, Term, apart, hookimpl
from swarmlab.plugin_host.calls.caller import PluginCaller
from swarmlab.plugin_host.calls.circuit_breaker import DeadlineExceeded, FaultPolicy
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.task_states import UNCHECKED, is_excluded
from swarmlab.scheduling.scheduler.plugin_state import PluginState, save_plugin_state
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of

PAY, SHOP = a_service("pay", 2), a_service("shop", 2)
NODES = [a_node(name) for name in ("n0", "n1", "n2")]
RESULTS = {
    "swarmlab_filter": lambda nodes: Refusals(np.arange(nodes) == 0, "not trusted"),
    "swarmlab_limit": lambda nodes: Limit(np.arange(nodes), np.arange(nodes) * 9, "not trusted"),
    "swarmlab_affinity": lambda _: Term(node="node.id!=n0", avoid=False),
    "swarmlab_gang": lambda _: "",
}


class Rule:
    """One hook that keeps tasks from n0, and raises for the services in `broken`."""

    def __init__(self, hook, *broken):
        self.hook, self.broken = hook, set(broken)
        self.plugin = plugin(hook, lambda group: self.call(group))

    def call(self, group):
        if group.service_name in self.broken:
            raise KeyError("tier")
        return RESULTS[self.hook](len(NODES))


def start(plugins, *services, strategy="spread", nodes=NODES, **more):
    """Return the scheduler of a live cluster, whose circuit breakers follow its time."""
    runner = CallRunner()
    chosen = Host.load(strategy).strategy if isinstance(strategy, str) else strategy
    host = Host(chosen, plugins, fallback=Plain(), watch=runner)
    harness = SchedulerHarness(nodes, services, host=host, hurried=True, **more)
    runner.now = lambda: harness.now
    return harness


def soft_plugin(answer):
    found = plugin("swarmlab_affinity", answer)
    found.has_only_soft_terms = True
    return found


def count_events(harness, name):
    return sum(record.name == name for record in harness.records)


def store(harness, **state):
    [actions] = save_plugin_state(harness.view, PluginState(**state)).groups
    harness.propose(*actions)


@pytest.mark.parametrize("strategy", ["spread", "binpack", "optimal"])
@pytest.mark.parametrize("hook", RESULTS)
def test_only_its_service_waits_and_starts_soon_after_a_long_outage(hook, strategy):
    rule = Rule(hook, "pay")
    harness = start({"rule": rule.plugin}, SHOP, PAY, strategy=strategy)
    harness.host.real_time = strategy != "optimal"  # It would search in the background.
    harness.create(*tasks_of(SHOP, 2), *tasks_of(PAY, 2))
    assert (sum(harness.on("shop").values()), sum(harness.on("pay").values())) == (2, 0)
    [reason] = set(harness.pending().values())
    assert reason.startswith(f"no suitable node (plugin rule: {hook}: raised KeyError: 'tier'")
    hint = " (if all its terms are soft, declare has_only_soft_terms = True)" if hook == "swarmlab_affinity" else ""
    way_out = "fix that, or run 'swarmlab plugin disable rule' to place tasks without its rules)"
    assert reason.endswith(f"for pay{hint}; {way_out}")
    assert {record.fields["plugin"] for record in harness.records if record.name == "plugin-failed"} == {"rule"}
    if not harness.host.real_time:
        assert not harness.timers, "a forecast would never end"
        return
    harness.pass_time(30 * api.MINUTE)
    assert set(harness.pending().values()) == {reason}
    rule.broken.clear()
    harness.pass_time(12 * api.SECOND)
    assert (harness.pending(), count_events(harness, "placed-without-rule")) == ({}, 0)
    assert harness.on("pay")["n0"] == 0 or hook == "swarmlab_gang"
    assert not harness.timers


@pytest.mark.parametrize("hook", RESULTS)
def test_each_answer_of_the_view_has_the_failure(hook):
    harness = start({"rule": Rule(hook, "pay").plugin}, SHOP, PAY)
    view = harness.seen()
    group = view.group_of(PAY.id)
    assert not view.are_independent([group])
    assert not view.capacity(group).any()
    assert not view.node_capacity(group).any()
    assert [each.plugin for each in view.refusals(group) if each.kind == "failed"] == ["rule"]
    assert view.node_capacity(view.group_of(SHOP.id)).any()


def test_a_failure_in_an_explanation_does_not_delay_the_next_round():
    rule = Rule("swarmlab_filter", "pay")
    harness = start({"rule": rule.plugin}, PAY)
    view = harness.seen()
    assert not view.capacity(view.group_of(PAY.id)).any()
    rule.broken.clear()
    harness.create(*tasks_of(PAY, 2))
    assert (harness.pending(), count_events(harness, "plugin-failed")) == ({}, 1)


def test_a_rule_that_fails_within_a_plan_is_no_fault_of_the_strategy():
    class Batch(Strategy):
        name = "batch"

        def place(self, groups, view):
            fitting = [group for group in groups if view.capacity(group).any()]
            return Plan(tuple(Placement.of(group.id, np.array([0, group.count, 0])) for group in fitting[::-1]))

    def fails_beside_others(group, nodes):
        if group.service_name == "pay" and nodes.tasks.any():
            raise KeyError("tier")

    harness = start({"rule": plugin("swarmlab_limit", fails_beside_others)}, PAY, SHOP, strategy=Batch())
    harness.create(*tasks_of(PAY, 2), *tasks_of(SHOP, 2))
    assert [record.fields["strategy"] for record in harness.records if record.name == "placed"] == ["batch"]
    assert (harness.on("shop")["n1"], harness.on("pay")["n1"]) == (2, 0)
    assert {record.fields["plugin"] for record in harness.records if record.name == "plugin-failed"} == {"rule"}


def test_a_preference_that_fails_stops_no_service():
    def prefer(group):
        return apart(group.service_name, group.service_name, by=group.labels["by"], hard=False)

    zoned = a_service("shop", labels={"by": "zone"})
    harness = start({"rule": soft_plugin(prefer)}, zoned, PAY)
    harness.create(*tasks_of(zoned, 1), *tasks_of(PAY, 2))
    assert harness.pending() == {}
    assert not harness.host.has_hard_rules("rule")
    assert [harness.task(task.id).annotations.labels[UNCHECKED] for task in tasks_of(PAY, 2)] == ["rule", "rule"]


def test_a_hard_term_of_a_plugin_that_declares_soft_ones_holds_the_service_until_a_reload():
    terms = [apart("pay", "pay", hard=False), apart("pay", "shop")]
    harness = start({"taste": soft_plugin(lambda: terms)}, PAY)
    harness.create(*tasks_of(PAY, 2))
    [reason] = set(harness.pending().values())
    assert "gave a hard term, wanted hard=False, since the plugin declares has_only_soft_terms" in reason
    assert "for pay; fix" in reason
    assert harness.host.has_hard_rules("taste")
    harness.host.replace_plugins(start({"taste": soft_plugin(lambda: None)}).host, ["taste"])
    assert not harness.host.has_hard_rules("taste")


class Pairs:
    """`pay` avoids `shop`, and only its own call shows that. The call fails for the services in `broken`."""

    def __init__(self):
        self.broken = set()

    @hookimpl
    def swarmlab_affinity(self, group):
        if group.service_name in self.broken:
            raise KeyError("tier")
        return Term(service="shop", avoid=True) if group.service_name == "pay" else None


@pytest.mark.parametrize(
    ("term", "waiting"),
    [
        (Term(service="shop", avoid=True), {"shop"}),
        (Term(label=("tier", "front"), avoid=True), {"shop"}),
        (Term(service="shop", avoid=True, symmetric=False), set()),
        (Term(service="shop", avoid=True, hard=False), set()),
        (Term(service="self", avoid=True), set()),
    ],
)
def test_a_service_waits_for_the_unknown_terms_of_another_one_that_have_bound_it(term, waiting):
    broken = []

    def terms(group):
        if group.service_name != "pay":
            return None
        if broken:
            raise KeyError("tier")
        return [term, Term(node="node.id!=n0", avoid=False)]

    shop, other = a_service("shop", labels={"tier": "front"}), a_service("other")
    harness = start({"rule": plugin("swarmlab_affinity", terms)}, PAY, shop, other)
    harness.create(*tasks_of(PAY, 2))
    broken.append(True)
    harness.lead()
    harness.create(*tasks_of(shop, 1), *tasks_of(other, 1))
    assert {harness.task(name).service_id for name in harness.pending()} == waiting
    broken.clear()
    harness.pass_time(3 * api.SECOND)
    assert harness.pending() == {}
    assert not waiting or harness.on("shop")["n0"] == 1


@pytest.mark.parametrize(
    ("stored", "is_soft", "waiting"),
    [
        ({"rule": {"pay": ("shop",)}}, False, {"pay", "shop"}),
        ({"rule": {"pay": ("shop",)}}, True, set()),
        ({"rule": {"other": ("shop",)}, "gone": {"pay": ("shop",)}}, False, {"pay"}),
        ({"other": {}}, False, {"pay"}),
    ],
)
def test_a_new_leader_holds_only_the_failing_service_and_its_stored_partners(stored, is_soft, waiting):
    pairs, other = Pairs(), a_service("other")
    pairs.broken.add("pay")
    pairs.has_only_soft_terms = is_soft
    running = a_task("old", PAY, node="n0", state=api.TaskState.RUNNING)
    harness = start({"rule": pairs}, PAY, SHOP, other, running, lead=False)
    store(harness, hard_terms=stored)
    harness.create(a_task("new", PAY), *tasks_of(SHOP, 1), *tasks_of(other, 1))
    harness.lead()
    assert {harness.task(name).service_id for name in harness.pending()} == waiting
    assert all("for pay" in reason for reason in harness.pending().values())
    assert harness.host.clone().hard_terms.to_bound_services() == stored


def test_a_simulation_records_no_partners():
    host = Host(Plain(), {"rule": Pairs()}, strict=True)
    SchedulerHarness(NODES, PAY, SHOP, host=host).create(*tasks_of(PAY, 1))
    assert host.hard_terms.to_bound_services() == {}


@pytest.mark.parametrize(("gang", "missing", "starts"), [("team", 2, False), ("shop", 2, True), ("team", 0, True)])
def test_a_gang_waits_while_a_service_with_missing_tasks_may_belong_to_it(gang, missing, starts):
    broken = {"pay"}

    def find_gang(group):
        if group.service_name in broken:
            raise KeyError("tier")
        return gang if group.service_name == "shop" else ""

    harness = start({"rule": plugin("swarmlab_gang", find_gang)}, SHOP, a_service("pay", missing))
    harness.create(*tasks_of(SHOP, 2))
    assert (harness.pending() == {}) == starts
    assert all("gang team: its members are unknown: plugin rule" in each for each in harness.pending().values())
    broken.clear()
    harness.pass_time(3 * api.SECOND)
    assert harness.pending() == {}


def test_a_global_service_keeps_its_excluded_nodes_and_gets_no_further_ones():
    agent, rule = a_service("agent", mode="global"), Rule("swarmlab_filter")
    harness = start({"rule": rule.plugin}, agent)
    harness.create(*(a_task(f"on-{name}", agent, node=name, state=api.TaskState.PENDING) for name in ("n0", "n1")))
    rule.broken.add("agent")
    harness.create(a_task("on-n2", agent, node="n2", state=api.TaskState.PENDING))
    assert [is_excluded(harness.task(name)) for name in ("on-n0", "on-n2")] == [True, False]
    assert "swarmlab plugin disable rule" in harness.pending()["on-n2"]


@pytest.mark.parametrize("hook", RESULTS)
def test_a_disabled_plugin_lets_the_tasks_start_and_stops_moves_until_it_is_enabled(hook):
    rule = Rule(hook, "pay")
    harness = start({"rule": rule.plugin, "taste": plugin("swarmlab_score", lambda: None)}, SHOP, PAY)
    host = harness.host
    harness.create(*tasks_of(PAY, 2))
    harness.pass_time(api.MINUTE)
    store(harness, disabled={"rule": "ann@m1", "taste": "ann@m1"})
    assert harness.pending() == {}
    assert {task.annotations.labels[UNCHECKED] for task in harness.view.tasks()} == {"rule"}
    group = harness.seen().group_of(PAY.id)
    assert (host.explain_distrust(group), host.caller.has_faults) == ("the rule of rule is disabled", False)
    assert host.clone().hooks.by_hook[hook] == ()

    store(harness, disabled={"taste": "ann@m1"})
    harness.create(a_task("later", PAY))
    assert [*harness.pending()] == ["later"]
    switches = [(each.name, each.fields) for each in harness.records if each.name.endswith("abled")]
    assert switches == [
        ("plugin-disabled", {"plugin": "rule", "by": "ann@m1"}),
        ("plugin-disabled", {"plugin": "taste", "by": "ann@m1"}),
        ("plugin-enabled", {"plugin": "rule"}),
    ]


def test_a_rule_that_the_leader_and_most_managers_lack_is_skipped():
    harness = start({}, PAY)
    harness.host.lacking_rules = ("rare",)
    harness.create(*tasks_of(PAY, 2))
    assert {task.annotations.labels[UNCHECKED] for task in harness.view.tasks()} == {"rare"}
    assert harness.host.explain_distrust(harness.seen().group_of(PAY.id)) == "the rule of rare does not work"


def test_a_rule_that_the_leader_lacks_holds_all_tasks_until_it_is_disabled_also_in_a_replay():
    harness = start({}, PAY)
    harness.host.lacking_rules, harness.host.absent_rules = ("night", "rare"), ("night",)
    harness.create(*tasks_of(PAY, 2))
    assert "plugin night: most managers have it, but not the leader; fix" in min(harness.pending().values())
    replaying = Host.load("spread")
    replaying.block_hooks(harness.host.missing_hooks)
    assert (replaying.lacking_rules, replaying.absent_rules, replaying.caller.has_blocks) == (
        ("night", "rare"),
        ("night",),
        False,
    )
    store(harness, disabled={"night": "ann@m1"})
    assert harness.pending() == {}


def test_the_reason_names_the_flag_for_a_timeout_but_not_for_a_crash():
    runner = CallRunner()
    crashing = CallRunner()
    crashing.run = lambda work, due: (due(), crash())

    def crash():
        raise DeadlineExceeded("ended its process")

    for each, hook, has_flag in (runner, "filter", True), (crashing, "filter", False), (runner, "score", False):
        caller = PluginCaller(strict=False, deadlines=each, limits=FaultPolicy())
        call_for(caller, "pay", runner.hang, hook=f"swarmlab_{hook}")
        assert ["--hook-timeout" in breaker.error for breaker in caller.breakers] == [has_flag]


class HangingServices:
    """Calls a filter for some services every two seconds, as the scheduler does while their tasks are pending."""

    def __init__(self, names, hanging):
        self.runner = CallRunner()
        self.caller = PluginCaller(strict=False, deadlines=self.runner, limits=FaultPolicy())
        self.pending, self.hanging, self.calls = list(names), set(hanging), []

    def call(self, name):
        self.calls.append(name)
        return self.runner.hang() if name in self.hanging else "called"

    def run_for(self, seconds):
        end = self.runner.now() + seconds * api.SECOND
        while self.runner.now() < end:
            for name in [*self.pending]:
                if call_for(self.caller, name, lambda name=name: self.call(name)) == "called":
                    self.pending.remove(name)
            self.runner.clock.go_on(2 * api.SECOND)


class SlowlyFailingServices(HangingServices):
    def call(self, name):
        self.calls.append(name)
        if name in self.hanging:
            self.runner.clock.go_on(900 * api.MILLISECOND)
            raise TimeoutError("the inventory does not answer")
        return "called"


def test_the_manager_rests_as_long_as_a_slow_round_has_taken():
    def slow_or_broken(group, nodes):
        if group.service_name == "pay":
            raise KeyError("tier")
        runner.clock.go_on(4 * api.SECOND)
        return Refusals(np.ones(len(nodes), np.bool_), "closed")

    runner = CallRunner()
    limits = FaultPolicy(hook=api.seconds(5))
    host = Host(Plain(), {"rule": plugin("swarmlab_filter", slow_or_broken)}, watch=runner, limits=limits)
    harness = SchedulerHarness(NODES, PAY, SHOP, host=host, hurried=True)
    runner.clock.time = harness.now
    harness.create(a_task("a", PAY), a_task("b", SHOP))
    taken = runner.now() - harness.now
    assert taken >= 4 * api.SECOND
    assert harness.timers == {"queue": harness.now + 2 * taken}


def test_a_replay_lacks_the_rules_that_have_failed_in_the_recorded_round():
    plugins = {"rule": Rule("swarmlab_filter", "pay").plugin, "taste": plugin("swarmlab_score", lambda: 1 / 0)}
    harness = start(plugins, PAY, SHOP)
    view = harness.seen()
    view.capacity(view.group_of(PAY.id))
    view.scores(view.group_of(SHOP.id))
    assert harness.host.missing_hooks == (("rule", "swarmlab_filter for pay"),)


@pytest.mark.quick
@pytest.mark.parametrize(("kind", "most_calls"), [(HangingServices, 28), (SlowlyFailingServices, 64)])
def test_many_hanging_services_take_turns_and_all_start_soon_after_the_cause_has_gone(kind, most_calls):
    names = [f"cad{number}" for number in range(12)]
    services = kind(names, names)
    services.run_for(200)
    services.calls.clear()
    services.run_for(280)
    assert len(services.calls) <= most_calls, "the manager waits for a tenth of the time, or a fifth"
    assert {*services.calls} == {*names}
    services.hanging.clear()
    services.run_for(15)
    assert services.pending == []


@pytest.mark.quick
def test_one_result_lets_all_services_start_also_against_the_order_of_their_turns():
    names = [f"cad{number}" for number in range(30)]
    services = SlowlyFailingServices(names, names)
    services.run_for(200)
    services.pending.reverse()
    services.hanging.clear()
    services.run_for(15)
    assert services.pending == []


@pytest.mark.quick
def test_hanging_services_delay_neither_a_healthy_one_nor_one_that_has_hung_once():
    names = [f"cad{number}" for number in range(5)]
    services = HangingServices([*names, "shop"], names)
    services.run_for(20)
    assert "shop" not in services.pending
    services.run_for(100)
    services.pending.append("mail")
    services.hanging.add("mail")
    services.run_for(1)
    services.hanging.remove("mail")
    services.run_for(15)
    assert services.pending == names


@pytest.mark.quick
def test_no_hanging_service_is_called_twice_before_a_healthy_one_is_called():
    names = [f"cad{number}" for number in range(12)]
    services = HangingServices([*names, "shop"], names)
    services.run_for(30)
    assert services.calls[:13] == [*names, "shop"]


@pytest.mark.quick
def test_a_hanging_service_without_pending_tasks_loses_its_turn():
    services = HangingServices(["gone", "pay"], ["gone", "pay"])
    services.run_for(16)
    services.pending.remove("gone")
    services.hanging.clear()
    services.run_for(15)
    assert services.pending == []


@pytest.mark.parametrize(
    ("limits", "team", "placed", "error"),
    [
        ("research cpu=16, web tasks=1, * tasks=5,", "", 6, ""),
        ("research cpu=16, web tasks=1, * tasks=5,", "web", 1, ""),
        ("research cpu=16, web tasks=1, * tasks=5,", "search", 5, ""),
        ("research cpu=16, web tasks=1, * tasks=5,", "research", 0, "'cpu=16' for research"),
        ("web tasks=1, * task=5", "web", 1, ""),
        ("web tasks=1, * task=5", "other", 0, "'task=5' for *"),
        ("web tasks=1", "other", 6, ""),
        ("web tasks=1, web cpus=9", "web", 1, ""),
        ("web tasks=1, cpus=2, search tasks=2", "web", 0, "'cpus=2', wanted a value of the label"),
        ("web tasks=1, cpus=2, search tasks=2", "search", 2, ""),
        ("web tasks=1 research tasks=1", "research", 0, "'research' for web"),
        ("research:tasks=1", "research", 0, "'research:tasks=1', wanted a value of the label"),
    ],
)
def test_a_typo_in_a_quota_stops_only_its_team(limits, team, placed, error):
    service = a_service("pay", labels={"team": team})
    host = Host.load("spread", ["quota"], {"quota.limits": limits})
    harness = SchedulerHarness(NODES, service, host=host, hurried=True)
    harness.create(*tasks_of(service, 6))
    assert 6 - len(harness.pending()) == placed
    assert all(error in reason for reason in harness.pending().values())


@pytest.mark.parametrize("hook", ["swarmlab_filter", "swarmlab_limit"])
@pytest.mark.parametrize(("broken", "hangs"), [("pay", False), ("pay", True), ("shop", True)])
def test_a_rule_that_reads_the_capacity_of_another_service_fails_for_its_own(hook, broken, hangs):
    def rule(group, view):
        if group.service_name == "pay":
            view.capacity(view.group_of("shop"))
        if group.service_name == broken:
            return harness.host.caller.deadlines.hang() if hangs else group.labels["why"]
        return None

    harness = start({"rule": plugin(hook, rule)}, PAY, SHOP)
    harness.host.caller.deadlines.now = harness.host.caller.deadlines.clock
    harness.create(*tasks_of(PAY, 1), *tasks_of(SHOP, 1))
    assert [harness.task(name).service_id for name in harness.pending()] == [broken]


def test_a_disabled_preference_stops_no_move_under_a_leader_that_has_never_called_it():
    harness = start({"taste": soft_plugin(lambda: apart("pay", "pay", hard=False))}, PAY, lead=False)
    store(harness, disabled={"taste": "ann@m1"})
    assert harness.host.explain_distrust(harness.lead().seen().group_of(PAY.id)) == ""


def test_a_plugin_with_several_hooks_is_held_by_its_filter_only():
    class House:
        @hookimpl
        def swarmlab_filter(self, node):
            return node != "n0"

        @hookimpl
        def swarmlab_score(self, node):
            return node.labels["price"]

    harness = start({"house": House()}, PAY)
    harness.create(*tasks_of(PAY, 2))
    assert harness.on() == {"n0": 0, "n1": 1, "n2": 1}


def test_the_fallback_places_tasks_while_the_score_of_the_strategy_is_paused():
    class Broken(Strategy):
        name = "broken"

        def score(self, group, nodes, view):
            raise KeyError("price")

    harness = start({}, PAY, strategy=Broken())
    for task in tasks_of(PAY, 8):
        harness.create(task)
    assert [(each.hook, each.state) for each in harness.host.caller.breakers] == [("score", "open")]
    assert [record.fields["strategy"] for record in harness.records if record.name == "placed"] == [Plain.name] * 8


def test_a_trial_call_fails_if_the_second_implementation_of_the_hook_does():
    class House:
        @hookimpl(tryfirst=True)
        def swarmlab_score(self):
            return None

        @hookimpl(specname="swarmlab_score")
        def swarmlab_score_price(self):
            raise KeyError("price")

    harness = start({"house": House()}, PAY)
    for task in tasks_of(PAY, 3):
        harness.create(task)
    harness.pass_time(11 * api.SECOND)
    harness.create(a_task("later", PAY))
    assert [(each.faults, each.state) for each in harness.host.caller.breakers] == [(4, "open")]


@pytest.mark.parametrize(
    "label", ["nonsense", "node.labels.example.com/disk==ssd weight=1", "node.labels.city==Zürich"]
)
def test_an_invalid_label_that_nobody_has_refused_is_no_fault_of_the_affinity_plugin(label):
    """A stock Docker Swarm stores any label."""
    web = a_service("web", labels={"swarmlab.affinity.1": "node.id==n2", "swarmlab.affinity.2": label})
    harness = start({"affinity": affinity}, web)
    harness.create(*tasks_of(web, 2))
    assert (harness.on("web")["n2"], count_events(harness, "plugin-failed")) == (2, 0)


@pytest.mark.parametrize(
    "terms",
    [
        [Term(node='disk == "ssd"', avoid=False)],
        [Term(node='disk == "ssd"', avoid=False, hard=False)],
        [Term(service="shop", avoid=False, most=2)],
        ["node.labels.disk=ssd"],
        [apart("pay", "pay"), "disk==ssd weight=1"],
        [" "],
    ],
)
def test_an_invalid_first_answer_holds_its_service(terms):
    harness = start({"rule": plugin("swarmlab_affinity", lambda group: terms)}, PAY)
    harness.create(*tasks_of(PAY, 2))
    assert len(harness.pending()) == 2


INVALID_FOR_PAY = {"rule": plugin("swarmlab_affinity", lambda group: Term(owner="pay", node="a/b == 1", avoid=False))}


def test_an_invalid_term_holds_only_the_service_that_has_it():
    harness = start(INVALID_FOR_PAY, PAY, SHOP)
    harness.create(*tasks_of(PAY, 2), *tasks_of(SHOP, 2))
    assert sorted(harness.pending()) == [task.id for task in tasks_of(PAY, 2)]


def test_a_strict_host_reports_an_invalid_term_of_a_service_that_it_lacks():
    harness = SchedulerHarness(NODES, [SHOP], host=Host(Host.load("spread").strategy, INVALID_FOR_PAY, strict=True))
    with pytest.raises(PluginError, match=r"the key 'node\.labels\.a/b' is not valid"):
        harness.create(*tasks_of(SHOP, 2))
