"""Turns arms and settings into the plan of a comparison, with its default workload and metrics."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.virtual.move_obstacles import SETTING_PREFIX
from swarmlab.control_plane.virtual.simulation import find_settings
from swarmlab.laboratory.ab.comparison import ComparisonRules
from swarmlab.laboratory.ab.gates import parse_gate
from swarmlab.laboratory.ab.instances import find_instances, to_first_instance
from swarmlab.laboratory.ab.platform_choice import with_platform
from swarmlab.laboratory.ab.regression import is_later_version
from swarmlab.laboratory.ab.trial_report import TrialPlan
from swarmlab.laboratory.experiment.measures import ESTIMATES, parse_measures
from swarmlab.laboratory.experiment.move_settings import can_move, list_placing_plugins, refuse_unused_settings
from swarmlab.laboratory.experiment.platforms.profiles import (
    DOCKER,
    SWARMLAB,
    PlatformProfile,
    list_own_placing_plugins,
    places_as,
)
from swarmlab.laboratory.experiment.runs import JOB_CLUSTER, JOB_WORKLOAD, SEED, Arm, CandidateLimits, Run, name_arms
from swarmlab.laboratory.experiment.simulate import open_host
from swarmlab.laboratory.traces.machines import SLURM_SITE
from swarmlab.laboratory.traces.sources import as_pool, is_recorded, open_machines, window_length
from swarmlab.plugin import Catalog, Host, Strategy
from swarmlab.plugin.hosting.hook_implementations import is_site_model
from swarmlab.plugin.hosting.loading import is_file, load_installed, load_plugin, queue_specs, to_plugin_name
from swarmlab.plugin.hosting.processes.checkout import Checkout
from swarmlab.plugin.hosting.registry import MOVER

if TYPE_CHECKING:
    from swarmlab.laboratory.experiment.versions import CodeVersion

#: Default cluster and workload: tasks of mixed sizes for ten minutes that just fit.
CLUSTER = "20x8cpu/32GiB"
WORKLOAD = "poisson:rate=1/s,span=10m,lifetime=exponential:2m,cpu=choice:0.5:1:2,memory=choice:1GiB:2GiB:8GiB"
#: Default workload for rebalancers: services of unlike sizes on nodes that fail and return.
MOVE_WORKLOAD = (
    "services:count=6,replicas=choice:3:6:12,cpu=choice:0.5:1 | machines:6x16cpu/64GiB"
    " | failures:mtbf=3h,mttr=5m,span=3h"
)
#: It leaves time for the moves after the last return.
MOVE_HORIZON = api.Duration(4 * api.HOUR)
#: Default cluster and workload for strategies that plan batches: services that arrive together, and just fit.
BATCH_CLUSTER = "13x8cpu/32GiB"
BATCH_WORKLOAD = "services:count=40,replicas=1,cpu=choice:0.5:1:2:2:6,memory=choice:1GiB:2GiB:4GiB"
_ONE_AT_A_TIME = (
    "Tasks arrive one at a time here, which leaves little to plan. For a batch, add "
    f"--cluster {BATCH_CLUSTER} --workload {BATCH_WORKLOAD}"
)
SEEDS = 30
MEAN_WAIT = "wait_seconds_mean"


class ArmTraits(NamedTuple):
    """What the strategy and the queue of an arm declare."""

    is_site_model: bool
    #: That of the strategy which places tasks; None for another version of the code.
    aim: str | None = None
    moves_tasks: bool = False
    switches_machines: bool = False
    #: Settings of the rebalancer.
    settings: Mapping[str, str] = {}
    #: Names of the plugins with the hook `swarmlab_rebalance`.
    moving_plugins: tuple[str, ...] = ()
    #: {plugin with the hook `swarmlab_measure`: the options that were set}
    measures: Mapping[str, Mapping[str, str]] = {}
    #: Whether its strategy searches for a plan of all waiting tasks.
    plans_batches: bool = False
    #: Equal in arms that can differ only by their moves; empty for another version of the code.
    placing: tuple[object, ...] = ()
    #: {file of a strategy: its `name`}, unless it is that of an installed one, from which it may derive.
    names: Mapping[str, str] = {}
    #: As in `Run`.
    checkout: Checkout | None = None
    #: As in `TrialPlan`.
    needs_objective: bool = False
    #: Whether it moves no tasks, and places them otherwise than Docker does.
    only_places: bool = False
    #: Names of the plugins that Docker's scheduler would ignore.
    placing_plugins: tuple[str, ...] = ()


class ConflictingSettings(api.InvalidSpec):
    """Settings of a comparison do not fit together."""


class TrialRequest(api.Value, frozen=True, kw_only=True):
    """What the user has set beside the arms, as in the flags of `ab`. None or empty stands for the default."""

    setting: Run
    metrics: tuple[str, ...]
    gates: tuple[str, ...]
    floor: float | None
    confidence: float | None
    seeds: int | None
    windows: int | None
    first_seed: int | None
    all_seeds: bool
    accepts_metrics: bool = False
    baseline_count: int = 1
    #: The result of `find_platform`.
    platform: PlatformProfile | None = None


def create_plan(request: TrialRequest, arms: tuple[Arm, ...], traits: Sequence[ArmTraits]) -> TrialPlan:
    """Return the plan for the result of `prepare_arms`. Raises InvalidSpec."""
    setting, notes = request.setting, []
    if not setting.workload:
        setting = _with_default_workload(request, arms, traits)
        if setting.workload == WORKLOAD and any(own.plans_batches for own in traits):
            if request.metrics or request.gates:  # Their limits were chosen for that workload.
                notes.append(_ONE_AT_A_TIME)
            else:
                setting = replace(setting, cluster=BATCH_CLUSTER, workload=BATCH_WORKLOAD)
    elif not setting.cluster and any(arm.queue for arm in arms) and not all(arm.cluster for arm in arms):
        # Also for an arm without a queue, so that all have the same machines.
        setting = replace(setting, workload=_as_pool(setting.workload))
    texts = [setting.workload, *(arm.cluster or setting.cluster for arm in arms)]
    if request.windows and any(SEED in text for text in texts):
        raise ConflictingSettings(f"--windows and {SEED} cannot be combined: a seed has either a window or a file")
    workload, cluster = to_first_instance(setting.workload), setting.cluster
    is_generated = SEED not in setting.workload and not is_recorded(workload)
    instances = find_instances(texts, request.first_seed, request.seeds, may_repeat=is_generated)
    has_instances = bool(instances and instances.is_varied)
    if instances:
        request = replace(request, first_seed=instances.seeds[0], seeds=len(instances.seeds))
        if instances.unused:
            notes.append(f"Only the seeds {instances.seeds[0]} to {instances.seeds[-1]} ran; others have files, too")
        if len(instances.seeds) > 1 and not has_instances:
            notes.append(f"The files of all {len(instances.seeds)} seeds are identical, so they count as one instance")
    _check_sites([to_first_instance(arm.cluster or cluster) for arm in arms if arm.is_site_model])
    if request.windows and not is_recorded(workload):
        raise ConflictingSettings("--windows needs a --workload with recorded tasks; for others, use --seeds")
    rules = ComparisonRules(
        measures=parse_measures(request.metrics, has_own=any(own.measures for own in traits)),
        gates=tuple(parse_gate(text) for text in request.gates),
        floor=0.01 if request.floor is None else request.floor,
        confidence=request.confidence or 0.95,
        aim=_choose_usual_aim(arms, traits),
    )
    if setting.metrics and (skipped := [name for name in rules.named_metrics if name in ESTIMATES]):
        raise ConflictingSettings(f"{skipped[0]} is both judged and skipped as an estimate, wanted: one of the two")
    setting, owners = _with_measures(setting, arms, traits, accepts_metrics=request.accepts_metrics)
    is_explicit = bool(request.metrics or request.gates)
    has_moves = _is_about_moves(arms, traits, request.baseline_count)
    setting = with_platform(
        setting, request.platform, arms, request.baseline_count, is_explicit=is_explicit, has_moves=has_moves
    )
    if setting.platform == DOCKER.name:
        notes += _check_docker_arms(setting, arms, traits, request.baseline_count)
    return TrialPlan(
        arms=arms,
        baseline_count=request.baseline_count,
        has_instances=has_instances,
        setting=setting,
        measure_owners=owners,
        accepts_metrics=request.accepts_metrics,
        needs_objective=traits[0].needs_objective,
        seeds=request.windows or request.seeds or SEEDS,
        first_seed=1 if request.first_seed is None else request.first_seed,
        rules=rules,
        notes=tuple(notes),
        # The first windows or files are no random sample.
        early=not (request.all_seeds or request.windows or has_instances),
        window=window_length(workload, request.windows, cluster) if request.windows else api.Duration(0),
        same_tasks=not (request.windows or has_instances or is_generated)
        and (bool(instances) or is_recorded(workload)),
        rebalancing_arms=tuple(arm.name for arm, own in zip(arms, traits, strict=True) if own.moves_tasks),
        is_about_power=_is_about_power(arms, traits),
        placing_alike=tuple(
            arm.name
            for arm, own in [*zip(arms, traits, strict=True)][request.baseline_count :]
            if own.placing and own.placing == traits[0].placing
        ),
    )


def _find_unfair_arm(arms: Sequence[Arm], traits: Sequence[ArmTraits], baseline_count: int) -> Arm | None:
    """Return an arm that would keep its own placement on Docker, although the rival that moves tasks loses the same.

    That is a baseline, or a candidate that shares a plugin with such a rival.
    """
    movers = [own for own in traits if own.moves_tasks]
    ignored = {name for own in movers for name in own.placing_plugins}
    for place, (arm, own) in enumerate(zip(arms, traits, strict=True)):
        if movers and own.only_places and (place < baseline_count or ignored.intersection(own.placing_plugins)):
            return arm
    return None


def _is_about_moves(arms: Sequence[Arm], traits: Sequence[ArmTraits], baseline_count: int) -> bool:
    """Return whether a Docker Swarm treats the arms alike, and they differ in more than plugins for placement."""
    if _find_unfair_arm(arms, traits, baseline_count) or not any(own.moves_tasks for own in traits):
        return False

    def describe_mover(arm: Arm, own: ArmTraits) -> object:
        others = {*own.placing_plugins} - {*own.moving_plugins}
        parameters = {key: text for key, text in arm.parameters.items() if key.partition(".")[0] not in others}
        return arm.strategy, arm.rebalance, own.moving_plugins, parameters, arm.cluster

    movers = list(map(describe_mover, arms, traits))
    return movers.count(movers[0]) < len(movers) or not any(own.placing_plugins for own in traits)


def _check_docker_arms(
    setting: Run, arms: Sequence[Arm], traits: Sequence[ArmTraits], baseline_count: int
) -> list[str]:
    """Return notes about code for placement, which Docker does not run. Raises ConflictingSettings."""
    pairs, notes = [*zip(arms, traits, strict=True)], []
    if unfair := _find_unfair_arm(arms, traits, baseline_count):
        raise ConflictingSettings(
            f"Docker places new tasks itself, so it cannot run {unfair.label}, wanted: --platform {SWARMLAB.name}"
        )
    if names := [arm.label for arm, own in pairs if own.only_places]:
        notes.append(f"Docker places new tasks itself, so these results need {SWARMLAB.title}: {', '.join(names)}")
    ignored = [arm.label for arm, own in pairs if own.moves_tasks and (own.placing_plugins or is_file(arm.strategy))]
    if ignored and setting.follows_placer:
        notes.append(
            f"Docker places new tasks itself, so only the moves of {', '.join(ignored)} are tested; "
            f"--platform {SWARMLAB.name} also tests placement"
        )
    return notes


def _as_pool(workload: str) -> str:
    """Return `as_pool` of a workload that may have `{seed}`, whose format only an instance shows."""
    example = to_first_instance(workload)
    is_log = example != workload and as_pool(example) != example
    return as_pool(f"swf:{workload.removeprefix('swf:')}" if is_log else workload)


def _with_default_workload(request: TrialRequest, arms: Sequence[Arm], traits: Sequence[ArmTraits]) -> Run:
    """Return the setting with a workload on which the arms can show what they do."""
    setting = request.setting
    if setting.cluster:
        raise ConflictingSettings("--cluster needs --workload")
    if any(arm.queue for arm in arms):
        return replace(setting, cluster=JOB_CLUSTER, workload=JOB_WORKLOAD)
    # Named metrics and gates keep the workload for which they were chosen.
    moves = not (request.metrics or request.gates) and any(own.moves_tasks for own in traits)
    if moves or any(arm.rebalance for arm in arms) or any(own.settings or own.moving_plugins for own in traits):
        return replace(setting, workload=MOVE_WORKLOAD, horizon=setting.horizon or MOVE_HORIZON)
    return replace(setting, cluster=CLUSTER, workload=WORKLOAD)


def _choose_usual_aim(arms: Sequence[Arm], traits: Sequence[ArmTraits]) -> str:
    """Return `ComparisonRules.aim`."""
    # Another queue could shorten the first waits by preempting jobs, and a plugin may slow jobs down.
    if all(arm.is_site_model and not arm.plugins for arm in arms):
        return f"{MEAN_WAIT}:lower"
    # The aim of another version of the code is unknown; then that of the first candidate counts.
    return "pack" if next((own.aim for own in traits if own.aim is not None), None) == "pack" else "spread"


def _with_measures(
    setting: Run, arms: Sequence[Arm], traits: Sequence[ArmTraits], *, accepts_metrics: bool
) -> tuple[Run, dict[str, str]]:
    """Return the setting with the plugins that measure all arms, and `TrialPlan.measure_owners`.

    Each plugin is as the first arm with it has it. There are none if all arms have the same.
    """
    if all((own.measures, own.checkout) == (traits[0].measures, traits[0].checkout) for own in traits):
        return setting, {}
    owners, checkout = dict[str, str](), None
    current, committed = dict[str, Mapping[str, str]](), dict[str, Mapping[str, str]]()
    for arm, own in [*zip(arms, traits, strict=True)][int(accepts_metrics) :]:
        if is_later_version(arms[0], arm) and not accepts_metrics:
            continue
        for spec, options in own.measures.items():
            if owners.setdefault(to_plugin_name(spec), arm.name) == arm.name:
                checkout = checkout or own.checkout
                (committed if own.checkout else current)[spec] = options
    return replace(setting, measures=current, baseline_measures=committed, baseline_checkout=checkout), owners


def _check_sites(clusters: Sequence[str]) -> None:
    """Refuse plain machines beside a site of Slurm: the arms would differ in all settings, not only in their nodes."""
    if len(names := dict.fromkeys(filter(None, clusters))) > 1:
        sites = [name for name in names if any(SLURM_SITE in one.labels for one in open_machines(name)[0])]
        if sites and (others := [name for name in names if name not in sites]):
            raise ConflictingSettings(
                f"{others[0]} lacks the partitions and settings of {sites[0]}, wanted: an edited copy of that file"
            )


def prepare_arms(
    arms: Sequence[Arm],
    common: Mapping[str, str],
    limits: CandidateLimits,
    workloads: Sequence[str],
    catalog: Catalog | None = None,
    versions: Mapping[str, "CodeVersion"] | None = None,
) -> tuple[tuple[Arm, ...], list[ArmTraits]]:
    """Load and name the arms, and return them with their traits. An invalid one raises now, before any run.

    `common` are the parameters that were set for all arms. `catalog` has the caller's own strategies and plugins.
    `versions` has the commit of each `ref`.
    """
    for cluster in dict.fromkeys(arm.cluster for arm in arms if arm.cluster):
        open_machines(to_first_instance(cluster))  # Raises its error before any run.
    traits = [
        _load_traits(_without_other_queues(arm, arms, common), limits, catalog, (versions or {}).get(arm.ref))
        for arm in arms
    ]
    # The names come first, so that none has a setting of `--set`.
    arms = name_arms(
        (replace(arm, is_site_model=own.is_site_model) for arm, own in zip(arms, traits, strict=True)),
        {name for own in traits if not own.checkout for name in own.moving_plugins},
        {spec: name for own in traits for spec, name in own.names.items()},
    )
    arms = tuple(_without_other_queues(arm, arms, common) for arm in arms)
    _check_move_settings(arms, traits, common, [*map(to_first_instance, workloads)])
    return arms, traits


def _check_move_settings(
    arms: Sequence[Arm], traits: Sequence[ArmTraits], common: Mapping[str, str], workloads: Sequence[str]
) -> None:
    """Refuse settings of the rebalancer without an effect. For those of `--set`, one arm that moves is enough."""
    may_move = [own.moves_tasks or bool(arm.ref) for arm, own in zip(arms, traits, strict=True)]
    shared = common if any(may_move) else {}
    for arm, own, moves in zip(arms, traits, may_move, strict=True):
        if not moves:
            unused = [key for key, text in own.settings.items() if shared.get(SETTING_PREFIX + key) != text]
            refuse_unused_settings(unused, arm.strategy, workloads)


def _without_other_queues(arm: Arm, arms: Sequence[Arm], common: Mapping[str, str]) -> Arm:
    """Return the arm without those settings of `--set` that belong to a queue which only other arms have."""
    others = {to_plugin_name(other.queue) for other in arms} - {
        to_plugin_name(own) for own in (arm.queue, *arm.plugins)
    }
    foreign = {(key, value) for key, value in common.items() if key.startswith(tuple(f"{name}." for name in others))}
    return replace(arm, parameters=dict(pair for pair in arm.parameters.items() if pair not in foreign))


def _load_traits(
    arm: Arm, limits: CandidateLimits, catalog: Catalog | None, version: "CodeVersion | None"
) -> ArmTraits:
    """Load an arm. An invalid one raises now, not at each seed."""
    run = arm.run(Run(workload="", strategy="", limits=limits), 0)
    run = version.run(run) if version else run
    if arm.ref and (version is None or version.has_swarmlab):
        return _load_foreign_traits(run)
    with open_host(run, own=catalog) as host:
        settings = find_settings(arm.parameters, host)
        return ArmTraits(
            is_site_model=host.hooks.has_site_model,
            aim=host.strategy.aim,
            moves_tasks=can_move(host, settings),
            only_places=not (can_move(host, settings) or places_as(DOCKER, run, host)),
            placing_plugins=list_own_placing_plugins(host),
            switches_machines=bool(host.hooks.powers),
            settings=settings,
            moving_plugins=host.registry.moving_plugins,
            measures=_find_measures(run, host),
            checkout=run.checkout,
            needs_objective=bool(arm.ref) and _needs_objective(arm, host),
            plans_batches=type(host.strategy).plan_in_background is not Strategy.plan_in_background,
            placing=() if arm.ref else _describe_placing(arm, host),
            names={
                spec: one.name
                for one, spec in host.registry.started_strategies
                if spec and one.name not in host.registry.catalog.strategies
            },
        )


def _load_foreign_traits(run: Run) -> ArmTraits:
    """Return what is known about an arm with another version of swarmlab, of which only files can be loaded here."""
    shipped = load_installed(shipped=True)
    queues = [load_plugin(spec, shipped)[0] for spec in queue_specs(run.queue) if spec in shipped.plugins]
    files = Run(workload="", strategy="spread", plugins=(*filter(is_file, run.plugins),), checkout=run.checkout)
    with open_host(replace(files, limits=run.limits)) as host:
        measures = _find_measures(run, host)
    # A shipped queue models the same in each version.
    return ArmTraits(any(map(is_site_model, queues)), measures=measures, checkout=run.checkout)


def _find_measures(run: Run, host: Host) -> dict[str, Mapping[str, str]]:
    """Return `ArmTraits.measures`."""
    return {
        host.registry.sources.plugins.get(name, name): {
            key: value for key, value in run.parameters.items() if key.startswith(f"{name}.")
        }
        for name in (one.plugin for one in host.hooks.measures)
    }


def _needs_objective(arm: Arm, host: Host) -> bool:
    """Return whether the arm has own code whose purpose the aim of a strategy does not tell. A queue's is known."""
    if arm.queue or (is_file(arm.strategy) and host.strategy.aim not in ("", "none")):
        return False
    return is_file(arm.strategy) or not load_installed(shipped=True).plugins.keys() >= set(arm.plugins)


def _is_about_power(arms: Sequence[Arm], traits: Sequence[ArmTraits]) -> bool:
    """Return whether all arms have one strategy, and only candidates switch machines off."""
    if len({arm.strategy for arm in arms}) > 1 or traits[0].switches_machines:
        return False
    return any(own.switches_machines for own in traits)


def _describe_placing(arm: Arm, host: Host) -> tuple[object, ...]:
    """Return all that an arm has beside its moves and its measures."""
    sources = host.registry.sources.plugins
    plugins = [sources.get(name, name) for name in list_placing_plugins(host)]
    parameters = {key: value for key, value in arm.parameters.items() if not key.startswith(SETTING_PREFIX)}
    # Where `rebalance` has made the decisions of `spread`, only its moves could differ.
    strategy = "spread" if arm.strategy == MOVER else arm.strategy
    return strategy, parameters, plugins, arm.queue, arm.cluster
