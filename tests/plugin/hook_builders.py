"""Builds plugins from functions, and small clusters that run them."""

from types import SimpleNamespace

from swarmlab_plugins import affinity

from swarmlab.plugin import hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, tasks_of


def a_host(strategy="spread", **members):
    """Return a host with the plugin `mine`. Functions become its hooks."""
    hooks = {f"swarmlab_{name}": hookimpl(each) for name, each in members.items() if callable(each)}
    plugins = {"affinity": affinity, "mine": SimpleNamespace(**hooks, is_static=members.get("is_static", False))}
    parameters = {"effort": 0.005} if strategy in ("optimal", "optimal-moves") else {}
    return Host(Host.load(strategy, (), parameters).strategy, plugins, strict=True)


def place(host, nodes, *services):
    """Return a harness in which the replicas of all services have arrived together."""
    harness = SchedulerHarness(nodes, list(services), host=host)
    harness.create(*(task for each in services for task in tasks_of(each, each.spec.replicated.replicas)))
    return harness


def counts(harness, *services):
    return list(harness.on(*services).values())
