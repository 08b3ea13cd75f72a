"""The policy of a cluster: when it changes, what a manager makes of it, and which managers differ."""

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.policy import (
    POLICY_LABEL,
    SchedulingPolicy,
    StoredPolicy,
    choose_policy,
    find_differences,
    to_label,
)
from swarmlab.control_plane.node.own_policy import OwnPolicy
from swarmlab.plugin_host.reload import reload_plugins
from swarmlab.serving.config import SchedulingConfig
from swarmlab.testing import a_node

A, B = SchedulingPolicy(strategy="rebalance"), SchedulingPolicy(strategy="binpack")
FILTER = """from swarmlab.plugin import Option, hookimpl
@hookimpl
def swarmlab_add_options(): return [Option("token", "")]
@hookimpl
def swarmlab_filter(node): return True
"""


@pytest.mark.parametrize(
    ("flags", "expected"),
    [
        ({"m1": B}, B),
        ({"m1": None}, None),
        ({"m2": None}, A),
        ({"m1": None, "m2": None, "m3": None}, A),
        ({"m1": A, "m2": B}, A),
        ({"m2": None, "m3": B}, A),
        ({"m1": B, "m2": None, "m3": None}, B),
        ({"m1": B, "m2": A, "m3": A}, A),
        ({"m1": A, "m2": B, "m3": B}, A),
        ({"m1": B, "m2": B, "m3": A}, B),
        ({"m2": B, "m3": B}, B),
    ],
)
def test_the_next_policy_after_that_of_m1(flags, expected):
    chosen = choose_policy(choose_policy(None, {"m1": A}), flags)
    assert (chosen and chosen.policy) == expected
    assert choose_policy(chosen, flags) == chosen


@pytest.fixture
def load(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "night.py").write_text(FILTER)
    return lambda **flags: OwnPolicy(SchedulingConfig(**flags).host(), names_strategy=False)


FLAGS = {
    "strategy": "least-allocated",
    "rebalance": "rebalance",
    "queue": "easy",
    "preemption_budget": 7,
    "plugins": ("zone", "./night.py"),
    "parameters": {"cpu_weight": "2", "slack": "0.1", "zone.every": "true", "night.token": "hunter2"},
}


@pytest.mark.parametrize("own_files", [(), ("./night.py",)])
def test_a_manager_follows_all_but_the_files_that_it_was_not_given(load, own_files):
    wanted, own = load(**FLAGS).policy, load(plugins=own_files)
    assert "hunter2" not in to_label(StoredPolicy(wanted))
    own.follow(wanted)
    host = own.host
    assert (host.strategy.name, host.registry.proposer_names, host.preemption_budget) == (
        "least-allocated",
        ("rebalance",),
        7,
    )
    assert (host.registry.sources.rebalance_parameters, host.hooks.options["zone.every"]) == ({"slack": "0.1"}, True)
    assert [*host.hooks.plugins] == ["affinity", "zone", *["night"] * len(own_files), "easy"]
    assert host.lacking_rules == ("night",), "it lacks the file, or the option that belongs to it"
    own.follow(own.policy)
    assert (host.strategy.name, host.hooks.queues, host.lacking_rules) == ("spread", (), ())


@pytest.mark.parametrize("fields", [{"strategy": "./night.py"}, {"plugins": ("./night.py",)}, {"queue": "night.py"}])
def test_the_store_cannot_name_a_file(load, fields):
    with pytest.raises(api.PluginError, match="wanted: a name"):
        load().follow(SchedulingPolicy(**fields))


def describe(wanted, own):
    node = a_node("m2")
    engine = api.EngineDescription(labels={POLICY_LABEL: to_label(own.report)})
    node = replace(
        node,
        spec=replace(node.spec, desired_role=api.NodeRole.MANAGER),
        description=replace(node.description, engine=engine),
    )
    annotations = api.Annotations(labels={POLICY_LABEL: to_label(StoredPolicy(wanted))})
    return "".join(
        how for _, how in find_differences(api.Cluster(spec=api.ClusterSpec(annotations=annotations)), [node])
    )


@pytest.mark.parametrize(
    ("flags", "words"),
    [
        (FLAGS, ""),
        (FLAGS | {"plugins": (*FLAGS["plugins"], "decisions")}, ""),
        ({}, "was not started with night"),
        (FLAGS | {"queue": "fcfs"}, "has the queue fcfs, and the cluster easy"),
        (FLAGS | {"plugins": ("./night.py", "zone")}, "has the plugins night, zone, and the cluster zone, night"),
        (FLAGS | {"parameters": FLAGS["parameters"] | {"slack": "1"}}, "has another --set for slack"),
        (FLAGS | {"parameters": FLAGS["parameters"] | {"night.token": "x"}}, "has other code or options for night"),
    ],
)
def test_a_difference_is_named(load, flags, words):
    assert describe(load(**FLAGS).policy, load(**flags)) == words


def test_a_report_has_the_code_that_is_loaded(load, tmp_path):
    own = load(**FLAGS)
    (tmp_path / "night.py").write_text(f"{FILTER}# changed")
    wanted = load(**FLAGS).policy
    assert describe(wanted, own) == "has other code or options for night"
    own.reload(lambda: reload_plugins(own.host).names)
    assert describe(wanted, own) == ""


def test_a_leader_with_another_copy_of_a_file_says_so_until_it_is_restored(load, tmp_path):
    own = load(**FLAGS)
    wanted = own.policy
    for text, differing in ((f"{FILTER}# changed", ("night",)), (FILTER, ())):
        (tmp_path / "night.py").write_text(text)
        own.reload(lambda: reload_plugins(own.host).names)
        own.follow(wanted)
        assert own.host.differing_plugins == own.host.lacking_rules == differing


def test_the_parameters_of_a_file_stay_on_their_manager(load, tmp_path):
    (tmp_path / "mine.py").write_text(
        "from swarmlab.plugin import Strategy\nclass Mine(Strategy):\n name = 'mine'\n"
        " def __init__(self, token=''): self.token = token\n def score(self, node): return 1\n"
    )
    own = load(strategy="./mine.py", parameters={"token": "hunter2"})
    assert "hunter2" not in to_label(own.report)
    own.follow(replace(own.policy, plugins=("zone",)))
    assert own.host.strategy.token == "hunter2"


def test_flags_that_were_outvoted_do_not_win_when_others_are_left_out():
    stored = None
    for flags in ((A, None, A), (A, None, B), (None, None, B)):
        stored = choose_policy(stored, dict(zip("123", flags, strict=True)))
    assert stored.policy == A


def test_options_with_a_login_stay_on_the_manager_that_has_them(load):
    url = "https://ann:plum@example.org"
    own = load(plugins=("zone",), parameters={"zone.key": f"node.labels.{url}"})
    assert "plum" not in to_label(StoredPolicy(own.policy))
    own.follow(replace(own.policy, strategy="binpack"))
    assert own.host.hooks.options["zone.key"].endswith(url)
