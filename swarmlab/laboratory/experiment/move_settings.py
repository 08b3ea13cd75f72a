"""Settings of the rebalancer among the parameters of a run, as `--set rebalancer.KEY=VALUE` gives them."""

from collections.abc import Collection, Iterable, Mapping
from pathlib import Path

from swarmlab import api
from swarmlab.control_plane.virtual.move_obstacles import SETTING_PREFIX
from swarmlab.laboratory.traces.pod_lifecycle import read_lifecycle
from swarmlab.laboratory.traces.sources import is_scenario, may_have_platform, open_trace
from swarmlab.plugin_host.hooks.hook_implementations import hooks_of
from swarmlab.plugin_host.host import Host

#: Hooks that change no placement, and no job.
_NOT_PLACING = frozenset({"swarmlab_add_options", "swarmlab_rebalance", "swarmlab_measure", "swarmlab_observe"})
#: Settings that also select the Deployments of the opt-in rollouts.
_FOR_ROLLOUTS = frozenset({"allow", "shared", "only-labelled"})


def can_move(host: Host, settings: Mapping[str, str]) -> bool:
    """Return whether a run needs a rebalancer although nobody requests a plan.

    Raises:
        InvalidSpec: A setting does not exist, or its value is not valid.
        PluginError: The settings start a rebalance strategy that contradicts the one that places tasks.
    """
    if not settings:
        return bool(host.registry.proposers)
    # Most runs can save this import.
    from swarmlab.scheduling.rebalancer.settings import AUTO, TRIAL, RebalancerSettings, with_settings

    parsed = with_settings(RebalancerSettings(), settings)
    proposers = host.registry.find_proposers() if parsed.mode in (AUTO, TRIAL) else host.registry.proposers
    return bool(proposers) or parsed.make_room


def list_placing_plugins(host: Host, *ignored: str) -> list[str]:
    """Return the names of the plugins that do more than move tasks, measure and observe."""
    return [name for name, plugin in host.hooks.plugins.items() if {*hooks_of(plugin)} - _NOT_PLACING - {*ignored}]


def refuse_unused_settings(settings: Iterable[str], arm: str, workloads: Collection[str]) -> None:
    """Raise InvalidSpec for the settings of an arm that moves no tasks, unless a scenario or a rollout reads them."""
    unused = set(settings)
    if unused & _FOR_ROLLOUTS and any(map(_has_rollouts, workloads)):
        unused -= _FOR_ROLLOUTS
    key = min(unused, default=None)
    if key is not None and not any(map(_operates_rebalancer, workloads)):
        raise api.InvalidSpec(
            f"{SETTING_PREFIX}{key} has no effect, since {arm} moves no tasks, wanted: a strategy that does, "
            "--rebalance NAME, or a plugin with the hook swarmlab_rebalance"
        )


def _has_rollouts(workload: str) -> bool:
    if is_scenario(workload) or not may_have_platform(workload):
        return False
    trace = open_trace(workload.partition("|")[0].strip())  # Its transforms may need the cluster.
    return any(read_lifecycle(kind.labels).opt_in for kind in trace.kinds)


def _operates_rebalancer(workload: str) -> bool:
    if not is_scenario(workload):
        return False
    from swarmlab.sim import load_scenario

    events = load_scenario(Path(workload)).events
    return any(action.startswith("rebalance_") for event in events for action in event.actions())
