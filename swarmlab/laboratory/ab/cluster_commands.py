"""The commands that give a real cluster the behaviour that an arm had in the simulation.

Where a default differs between the two, a command has the simulated value, or a sentence names what the cluster needs.
docs/reference/platforms.md lists these differences.
"""

import shlex
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from swarmlab import api
from swarmlab.control_plane.virtual.move_obstacles import SETTING_PREFIX
from swarmlab.control_plane.virtual.simulation import find_settings
from swarmlab.formats.kubernetes.staying_pods import GATE
from swarmlab.formats.kubernetes.store_labels import DEFAULT_SPREAD, NODE_BOUND
from swarmlab.formats.kubernetes.watchdog import AFTER_WATCHDOG, WATCHDOG
from swarmlab.laboratory.ab.comparison import DOCKER_SWARM, KUBERNETES, OWN_CLUSTER, ClusterCommands
from swarmlab.laboratory.ab.gate_commands import UNDO, write_opt_in, write_opt_out
from swarmlab.laboratory.experiment.platforms.profiles import (
    DOCKER,
    KUBE,
    PROFILES,
    SWARMLAB,
    find_source,
    places_as,
)
from swarmlab.laboratory.experiment.platforms.rollout_plan import WHY_NO_GATE, RolloutPlan, plan_rollouts
from swarmlab.laboratory.experiment.run_host import open_host
from swarmlab.laboratory.experiment.runs import Arm, Run
from swarmlab.laboratory.traces.trace import Trace, is_global, join_names
from swarmlab.plugin.move_rules import ONE_REPLICA, MoveRules, is_below, split_list
from swarmlab.plugin_host.discovery.loading import Catalog, load_installed, queue_specs
from swarmlab.plugin_host.hooks.hook_implementations import check_power_plugins, check_simulation_plugins
from swarmlab.plugin_host.hooks.validation import constructor_parameters
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.mounts import find_mounted_data
from swarmlab.scheduling.rebalancer.settings import AUTO, PLAN, TRIAL

#: Settings for which `attach` has a flag.
_SETTING_FLAGS = ("mode", "allow", "shared", "only-labelled", "return-wait")
_SAMPLES = "usage_prometheus"
_PROMETHEUS = (
    "It needs samples from a Prometheus that scrapes {}. Unless that is at http://127.0.0.1:9090, add "
    f"--set {_SAMPLES}.url=URL."
)
_POD_QUERIES = f"Set {_SAMPLES}.service_cpu and {_SAMPLES}.service_memory to queries for one pod of each workload."
_OPT_IN = (
    "Only pods that opt in are placed or moved. First install the watchdog if it is missing, or new pods stay "
    "pending whenever attach is down: "
    "'swarmlab demo examples && kubectl apply -f examples/kubernetes/swarmlab.yml && kubectl rollout status "
    f"-n swarmlab deployment/{WATCHDOG}'. Once that succeeds, add 'schedulingGates: [{{name: {GATE}}}]' to their "
    "templates, which starts a rollout. That discards the data in their containers, so skip a single replica with "
    "such data. Skip system components, and workloads that an operator owns. With the "
    "strategy Recreate, or maxUnavailable >= replicas, that rollout causes downtime. To undo it, see "
    "'Uninstall' in 'swarmlab help kubernetes'."
)
_WAITS_FOR_DATA = (
    "There, a replica with a local volume waits for a failed node. In the simulation it started on another one, as "
    "under Docker."
)
_ROLLOUTS = (
    "Remove admission webhooks and operators from the list, and save the commands. Paste the block into a second "
    "terminal while attach runs. If the watchdog is missing, it installs that, with cluster-wide RBAC rules; "
    "the watchdog opens gates while attach is down. Then it adds the scheduling gate to these Deployments, and so "
    "replaces their pods once. Keep their order, on which the prediction depends. After a failed "
    "rollout, moves stay paused until you repeat the block. To undo it, stop attach, and type "
    f"{UNDO}: it removes these gates and their revisions, and then the namespace swarmlab and its other objects."
)
_LOSES_DATA = (
    f"With {ONE_REPLICA}, the rollout, each move and the undo replace the only pod of {{}}. That pod loses the data in "
    "its container, and briefly runs twice. Label the pod of a database without a volume swarmlab.rebalance=never, "
    "and repeat the export and this test."
)
_NO_DEPLOYMENTS = (
    "The export lacks Deployments, so the prediction assumes that all have yet to opt in, and can do so safely. For "
    "their rollout commands, use 'kubectl get nodes,pods,deployments,services,pdb,pvc -A -o json'. Add a gate only "
    f"{AFTER_WATCHDOG}."
)
_DOCKER_KEEPS = (
    "There, a service cannot move for an hour after an update, nor if its image declares a volume, has no digest or "
    "cannot be read. 'swarmlab rebalance plan' says why tasks do not move."
)
_DOWNTIME = (
    "A service with one replica has brief downtime when it moves, unless its updates start first. It loses the data "
    "in its container, so label a database without a volume swarmlab.rebalance=never."
)
_PULLS = "The prediction needs these pulls on the manager, which cannot read the images from their registry."
#: {platform: the kinds of cluster that run its workloads}
_CLUSTERS = {KUBE: (KUBERNETES,), DOCKER: (DOCKER_SWARM, OWN_CLUSTER)}


class WorkloadOrigin(NamedTuple):
    """What the commands depend on in a workload."""

    #: The kinds of cluster that can run it; none unless it is a stack, a manifest or an inventory.
    clusters: tuple[str, ...]
    has_usage: bool
    #: Whether its pods were simulated without the default spreading of Kubernetes.
    lacks_default_spread: bool
    #: The volumes and folders that replicas have on their nodes, if machines fail.
    local_data: tuple[str, ...]
    #: The workload, for the rollouts of its Deployments.
    trace: Trace | None = None
    #: The images of a swarm whose volumes could not be looked up.
    unread_images: tuple[str, ...] = ()
    #: Whether an export has pods without their Deployments, which say whether a rollout is needed and safe.
    lacks_deployments: bool = False


class _LiveArm(NamedTuple):
    """An arm as a cluster has to start it."""

    #: The flags that all commands share.
    flags: list[str]
    #: Settings of the rebalancer, and the mode that they come to.
    settings: Mapping[str, str]
    mode: str
    #: Whether it has other code for new tasks than the model of the platform's scheduler.
    places: bool
    #: Whether the simulation has left placement to the platform as far as the real one keeps it.
    is_predicted: bool
    #: Whether it may read samples, and has no plugin that supplies them.
    needs_samples: bool


def find_origin(trace: Trace, platform: str = "") -> WorkloadOrigin:
    """Return the origin of a workload. If it was written for no platform, that with this name runs it."""
    clusters = _CLUSTERS.get(find_source(trace) or PROFILES.get(platform, SWARMLAB), ())
    return WorkloadOrigin(
        clusters,
        has_usage=trace.usage is not None,
        lacks_default_spread=KUBERNETES in clusters and _lacks_default_spread(trace),
        local_data=tuple(_list_local_data(trace)),
        trace=trace,
        lacks_deployments=bool(trace.about.get("lacks_deployments")),
        unread_images=tuple(trace.about.get("unread_images", ())),
    )


def _lacks_default_spread(trace: Trace) -> bool:
    """Return whether the workload has controllers that Kubernetes spreads, and none has the label for that."""
    replicated = [kind for kind in trace.kinds if kind.service and NODE_BOUND not in kind.labels]
    return bool(replicated) and not any(DEFAULT_SPREAD in kind.labels for kind in replicated)


def _list_local_data(trace: Trace) -> Iterator[str]:
    if not any(event.event == "stop" and event.at for event in trace.events):
        return
    for kind in trace.kinds:
        shared = split_list(kind.labels.get(MoveRules.SHARED, ""))
        for data in find_mounted_data(kind.rules.task) if kind.rules and not is_global(kind) else ():
            if data.is_local and data.is_writable and data.source and not is_below(data.source, shared):
                yield data.source


def write_commands(
    arm: Arm, setting: Run, origin: WorkloadOrigin, *, has_moved: bool, own: Catalog | None = None
) -> list[ClusterCommands]:
    """Return the commands of an arm for each kind of cluster.

    Args:
        arm: The arm.
        setting: What all runs share.
        origin: That of the workload.
        has_moved: Whether the arm may have moved a task in any run.
        own: The strategies and plugins that are objects of the caller.
    """
    if arm.ref:
        why = f"To run {arm.label}, use the code of {arm.ref}."
        return [ClusterCommands(arm=arm.label, cluster=cluster, needs=(why,)) for cluster in origin.clusters]
    try:
        live = _to_live_arm(arm, setting, origin, own)
    except api.PluginError as error:
        why = f"No cluster can run {arm.label}: {error}."
        return [ClusterCommands(arm=arm.label, cluster=cluster, needs=(why,)) for cluster in origin.clusters]
    plan = RolloutPlan({}, [], {}) if origin.trace is None else plan_rollouts(origin.trace, live.settings)
    found = []
    for cluster in origin.clusters:
        if cluster == OWN_CLUSTER:
            commands, needs = _write_for_own_cluster(live)
            shared = split_list(live.settings.get("shared", ""))
            if not all(is_below(source, shared) for source in origin.local_data):
                needs.append(_WAITS_FOR_DATA)
            if live.places and live.is_predicted:
                needs.append(f"There, {arm.label} also places new tasks; --platform {SWARMLAB.name} predicts that.")
        elif cluster == KUBERNETES:
            commands, needs = _write_for_kubernetes(arm, live, origin, plan)
        else:
            commands, needs = _write_for_docker(arm, live, has_moved=has_moved)
        if commands and arm.cluster:
            needs.append(f"It needs the machines {arm.cluster}.")
        lines = tuple(shlex.join(["swarmlab", *words]) for words in commands)
        if lines and cluster == DOCKER_SWARM and origin.unread_images:
            lines = (*(shlex.join(["docker", "pull", image]) for image in origin.unread_images), *lines)
            needs.insert(0, _PULLS)
        if lines and cluster == KUBERNETES and plan.rollouts and not origin.lacks_deployments:
            lines += write_opt_in(list(plan.rollouts), pauses=live.mode == AUTO)
            lines += write_opt_out(list(plan.rollouts))
        found.append(ClusterCommands(arm=arm.label, cluster=cluster, commands=lines, needs=tuple(needs)))
    return found


def _to_live_arm(arm: Arm, setting: Run, origin: WorkloadOrigin, own: Catalog | None) -> _LiveArm:
    """Raises PluginError if no cluster can load the arm."""
    specs = {arm.strategy, arm.rebalance, *arm.plugins, *queue_specs(arm.queue)}
    if own is not None and (unsaved := specs & {*own.strategies, *own.plugins}):
        raise api.PluginError(min(unsaved), "", "is an object of this program, wanted: a file")
    run, profile = arm.run(setting, 0), KUBE if KUBERNETES in origin.clusters else DOCKER
    with open_host(run, own=own) as host:
        check_simulation_plugins(host.hooks, is_live=True)
        check_power_plugins(host.hooks, is_live=True)
        settings = find_settings(arm.parameters, host)
        parameters = {
            key: text
            for key, text in arm.parameters.items()
            if not (key.startswith(SETTING_PREFIX) and key.removeprefix(SETTING_PREFIX) in settings)
        }
        reads_workload = origin.has_usage and not host.hooks.usages
        if reads_workload and _has_usage_switch(host) and parameters.get("usage", "auto") == "auto":
            parameters["usage"] = "on"
        flags = ["--strategy", arm.strategy]
        flags += ["--rebalance", arm.rebalance] if arm.rebalance else []
        flags += ["--queue", arm.queue] if arm.queue else []
        flags += [word for plugin in arm.plugins for word in ("--plugin", plugin)]
        flags += [word for key, text in parameters.items() for word in ("--set", f"{key}={text}")]
        mode = settings.get("mode") or (AUTO if host.registry.proposers else PLAN)
        return _LiveArm(
            flags=flags,
            settings=settings,
            mode=mode,
            places=not places_as(profile, run, host),
            is_predicted=run.platform == profile.name and run.placer == profile.placer,
            needs_samples=reads_workload and (parameters.get("usage") == "on" or _may_read_usage(arm)),
        )


def _has_usage_switch(host: Host) -> bool:
    """Return whether a strategy has the parameter `usage` of `rebalance`, whose default reads no live samples."""
    strategies = filter(None, (host.strategy, host.registry.rebalance_strategy))
    return any(constructor_parameters(type(one), one.name).get("usage") == "auto" for one in strategies)


def _may_read_usage(arm: Arm) -> bool:
    """Return whether the arm has `usage-aware`, or code that does not ship with swarmlab."""
    shipped = load_installed(shipped=True)
    strategies = {arm.strategy, arm.rebalance} - {""}
    return "usage-aware" in strategies or bool(
        strategies - {*shipped.strategies} or {*arm.plugins} - {*shipped.plugins}
    )


def _write_for_own_cluster(live: _LiveArm) -> tuple[list[list[str]], list[str]]:
    if not live.settings:
        return [live.flags], []
    return [live.flags, _to_set_command(live.settings)], ["Type the second command while the first one runs."]


def _write_for_docker(arm: Arm, live: _LiveArm, *, has_moved: bool) -> tuple[list[list[str]], list[str]]:
    moves = live.mode == AUTO or live.settings.get("make-room") == "true"
    if arm.queue or (live.places and not moves):
        return [], [f"A Docker Swarm places new tasks itself, so it cannot run {arm.label}."]
    if live.places and not (has_moved or live.is_predicted):
        return [], [f"A Docker Swarm cannot deliver this: it places new tasks itself, and {arm.label} moved none."]
    if not moves:
        return [], [f"A Docker Swarm already places tasks as {arm.label} does."]
    commands, needs = _write_attach([], live)
    if live.places and not live.is_predicted:
        needs.append(
            f"Docker still places new tasks, so you get only the gain from the moves of {arm.label}; "
            f"--platform {DOCKER.name} predicts that gain."
        )
    if live.needs_samples:
        needs.append(_PROMETHEUS.format("cAdvisor"))
    if ONE_REPLICA in split_list(live.settings.get("allow", "")):
        needs.append(_DOWNTIME)
    return commands, [*needs, _DOCKER_KEEPS]


def _write_for_kubernetes(
    arm: Arm, live: _LiveArm, origin: WorkloadOrigin, plan: RolloutPlan
) -> tuple[list[list[str]], list[str]]:
    if not (live.places or live.settings or live.mode == AUTO):
        return [], [f"kube-scheduler already places pods as {arm.label} does."]
    commands, needs = _write_attach(["--kube", *(["--no-default-spread"] if origin.lacks_default_spread else [])], live)
    if live.needs_samples:
        needs += [_PROMETHEUS.format("node-exporter and the kubelets"), _POD_QUERIES]
    if not live.is_predicted:
        needs.append(
            f"Kubernetes may not deliver this result; --platform {KUBE.name} --baseline {KUBE.baseline} predicts the "
            "gain over kube-scheduler."
        )
    if protected := plan.staying_out.keys() - plan.kept_singles:
        needs.append(f"Do not opt in {join_names(sorted(protected))}: {WHY_NO_GATE}.")
    needs += [f"{note}." for note in plan.describe_kept_singles()]
    if plan.replaced_singles:
        needs.append(_LOSES_DATA.format(", ".join(plan.replaced_singles)))
    rollouts = _NO_DEPLOYMENTS if origin.lacks_deployments else _ROLLOUTS
    return commands, [*needs, rollouts if plan.rollouts else _OPT_IN]


def _write_attach(target: list[str], live: _LiveArm) -> tuple[list[list[str]], list[str]]:
    """Return `attach`, and `rebalance set` if a setting has no flag. Then no move may begin before it."""
    flags = [*live.flags, *(("--plugin", _SAMPLES) if live.needs_samples else ()), *_list_setting_flags(live.settings)]
    others = {key: text for key, text in live.settings.items() if key not in _SETTING_FLAGS}
    switch = {AUTO: ["--auto"], TRIAL: ["--trial"]}.get(live.mode, [])
    if not others:
        return [["attach", *target, *switch, *flags]], []
    later = f" Its settings are stored; at later starts, add {switch[0]} to the first one." if switch else ""
    commands = [["attach", *target, *flags], _to_set_command(others | {"mode": live.mode})]
    return commands, [f"Type the second command while the first one runs.{later}"]


def _list_setting_flags(settings: Mapping[str, str]) -> Iterator[str]:
    for key in ("allow", "shared"):
        for value in split_list(settings.get(key, "")):
            yield from (f"--{key}", value)
    if settings.get("only-labelled") == "true":
        yield "--only-labelled"
    if settings.get("return-wait"):
        yield from ("--return-wait", settings["return-wait"])


def _to_set_command(settings: Mapping[str, str]) -> list[str]:
    return ["rebalance", "set", *(f"{key}={text}" for key, text in settings.items())]
