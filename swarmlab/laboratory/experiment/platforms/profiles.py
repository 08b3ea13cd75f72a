"""The profile of each platform, and that of a workload."""

from typing import NamedTuple

from swarmlab import api
from swarmlab.api.service_labels import STACK_LABEL
from swarmlab.control_plane.virtual.virtual_cluster import LOST_AFTER
from swarmlab.formats.kubernetes.rules import POD_LABEL
from swarmlab.laboratory.experiment.move_settings import list_placing_plugins
from swarmlab.laboratory.experiment.runs import Placer, Run
from swarmlab.laboratory.traces.trace import Trace
from swarmlab.plugin_host.discovery.loading import DEFAULT_PLUGINS
from swarmlab.plugin_host.host import Host


class PlatformProfile(NamedTuple):
    """The rules of one platform."""

    #: Value of `--platform`, and name for readers.
    name: str
    title: str
    #: The strategy that models its own scheduler.
    baseline: str
    placer: Placer
    #: Time until a failed node is noticed. Its tasks fail over then, unless they are pods with tolerations.
    lost_after: api.Duration
    #: Whether the `PodLifecycle` of a task decides about its failover, its claims and its moves.
    has_pods: bool = False
    #: Whether a move updates the service, so that its update settings can block the move.
    moves_by_update: bool = False
    #: Time for which a run goes on after the last failure or return, for the failover and the moves.
    settling: api.Duration = api.Duration(0)


_SETTLING = api.Duration(10 * api.MINUTE)
SWARMLAB = PlatformProfile("swarmlab", "the built-in orchestrator", "spread", "strategy", LOST_AFTER)
DOCKER = PlatformProfile(
    "docker", "Docker Swarm", "spread", "platform", LOST_AFTER, moves_by_update=True, settling=_SETTLING
)
#: Source of the time: kube-controller-manager 1.34, `--node-monitor-grace-period`.
KUBE = PlatformProfile("kubernetes", "Kubernetes", "kube", "opt-in", api.seconds(50), has_pods=True, settling=_SETTLING)
PROFILES = {profile.name: profile for profile in (DOCKER, KUBE, SWARMLAB)}


def get_profile(name: str) -> PlatformProfile:
    """Return the profile with this name. Raises InvalidSpec."""
    if name not in PROFILES:
        raise api.InvalidSpec(f"the platform is {name!r}, wanted: one of {', '.join(PROFILES)}")
    return PROFILES[name]


def find_source(trace: Trace) -> PlatformProfile | None:
    """Return the platform for which the workload was written; None unless it is a stack, a manifest or an export."""
    form = trace.about.get("format")
    if form == "kubernetes" or any(POD_LABEL in kind.labels for kind in trace.kinds):
        return KUBE
    return DOCKER if form in ("docker", "swarm") or any(STACK_LABEL in kind.labels for kind in trace.kinds) else None


def choose_profile(name: str, trace: Trace | None) -> PlatformProfile:
    """Return the profile with this name; without one, that of the workload. `trace` is None for a scenario.

    Raises:
        InvalidSpec: The name is unknown, or the platform cannot run this workload.
    """
    if trace is None or trace.jobs:
        if name not in ("", SWARMLAB.name):
            what = "a scenario" if trace is None else "a workload with jobs"
            raise api.InvalidSpec(f"the platform of {what} is {name}, wanted: {SWARMLAB.name}")
        return SWARMLAB
    if name:
        return get_profile(name)
    source = find_source(trace) or SWARMLAB
    # swarmlab's own cluster runs stacks, too.
    return SWARMLAB if source is DOCKER and trace.about.get("format") == "recording" else source


def list_own_placing_plugins(host: Host) -> tuple[str, ...]:
    """Return the plugins that affect placement, beside those that every cluster has and the sources of usage."""
    usual = {*DEFAULT_PLUGINS, *(hook.plugin for hook in host.hooks.usages)}
    return tuple(name for name in list_placing_plugins(host, "swarmlab_scale_down") if name not in usual)


def places_as(profile: PlatformProfile, run: Run, host: Host) -> bool:
    """Return whether the arm has only the code that models the platform's own scheduler, beside its moves."""
    has_parameters = not run.rebalance and any("." not in key and key != "ties" for key in run.parameters)
    return run.strategy == profile.baseline and not (list_own_placing_plugins(host) or has_parameters or run.queue)
