"""What the core of a stock Swarm stores."""

from types import SimpleNamespace

from attached.swarm.mover_harness import AttachedHarness
from attached.swarm.swarmkit_model import SwarmKitModel
from plugin_host.test_plugin_faults import CallRunner

from swarmlab.plugin import apart, hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.plugin_state import load_plugin_state


def test_it_does_not_store_the_partners_in_hard_terms():
    """Only a leader that places tasks needs them."""
    rule = SimpleNamespace(swarmlab_affinity=hookimpl(lambda service: apart("web", "db")))
    host = Host(Host.load("rebalance").strategy, {"rule": rule}, watch=CallRunner())
    swarm = SwarmKitModel("w1", "w2", "w3")
    swarm.create("web", 4, 0, 0)
    swarm.create("db", 0, 1, 0)
    harness = AttachedHarness(swarm, {"mode": "auto"}, host=host)
    harness.run(120)
    assert host.hard_terms.to_bound_services()["rule"]
    assert not load_plugin_state(harness.core.view).hard_terms
