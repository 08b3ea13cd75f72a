"""Loads the arms of an experiment, and reads what their code declares."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from swarmlab.control_plane.virtual.move_obstacles import SETTING_PREFIX
from swarmlab.control_plane.virtual.simulation import find_settings
from swarmlab.laboratory.experiment.instances import to_first_instance
from swarmlab.laboratory.experiment.meters.plugin_results import read_aims
from swarmlab.laboratory.experiment.meters.shared_definitions import list_definitions
from swarmlab.laboratory.experiment.move_settings import can_move, list_placing_plugins, refuse_unused_settings
from swarmlab.laboratory.experiment.platforms.profiles import (
    PROFILES,
    PlatformProfile,
    list_own_placing_plugins,
    places_as,
)
from swarmlab.laboratory.experiment.run_host import open_host, read_host_code
from swarmlab.laboratory.experiment.runs import (
    COST,
    DEFINITIONS,
    MEASURE,
    METRICS,
    MODELS,
    USAGE,
    Arm,
    CandidateLimits,
    Run,
    name_arms,
)
from swarmlab.laboratory.traces.sources import open_machines
from swarmlab.plugin import Strategy
from swarmlab.plugin_host.discovery.frozen_code import use_frozen_sources
from swarmlab.plugin_host.discovery.loading import (
    Catalog,
    is_file,
    load_installed,
    load_plugin,
    queue_specs,
    to_plugin_name,
)
from swarmlab.plugin_host.discovery.registry import MOVER
from swarmlab.plugin_host.hooks.hook_implementations import is_site_model
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.checkout import Checkout

if TYPE_CHECKING:
    from swarmlab.laboratory.experiment.execution.versions import CodeVersion


class LoadedArm(NamedTuple):
    """An arm, and what its strategies, plugins and queue declare."""

    arm: Arm
    #: The commit of `Arm.ref`.
    version: CodeVersion | None = None
    #: That of the strategy which places tasks; None for another version of swarmlab.
    aim: str | None = None
    #: Those of all its strategies and plugins.
    declared_aims: tuple[str, ...] = ()
    moves_tasks: bool = False
    #: The name of its strategy that moves tasks; empty if it has none.
    mover: str = ""
    switches_machines: bool = False
    has_speeds: bool = False
    #: Whether it has a hook that scenarios refuse.
    needs_trace: bool = False
    #: Whether its strategy searches for a plan of all waiting tasks.
    plans_batches: bool = False
    #: Settings of the rebalancer.
    settings: Mapping[str, str] = {}
    #: Names of the plugins with the hook `swarmlab_rebalance`, and of those that a platform's scheduler would ignore.
    moving_plugins: tuple[str, ...] = ()
    placing_plugins: tuple[str, ...] = ()
    #: Whether the arm names a plugin that affects placement otherwise than by switching machines.
    has_own_rules: bool = False
    #: The platforms whose own scheduler places tasks as the arm does.
    native_platforms: tuple[PlatformProfile, ...] = ()
    #: Equal in arms that can differ only by their moves; empty for another version of the code.
    placing: tuple[object, ...] = ()
    #: {hook of `DEFINITIONS` or `MODELS`: {plugin that has it: the options that were set}}
    definitions: Mapping[str, Mapping[str, Mapping[str, str]]] = {}
    #: Whether a plugin or the rebalancer decides by anything but a cost function.
    has_other_policy: bool = False
    #: {file of a strategy: its `name`}, unless it is that of an installed one, from which it may derive.
    names: Mapping[str, str] = {}
    #: The result of `read_code`.
    sources: Mapping[str, bytes] = {}

    @property
    def checkout(self) -> Checkout | None:
        """As in `Run`."""
        return self.version.checkout if self.version else None

    def places_like(self, other: LoadedArm) -> bool:
        """Return whether both have the same code and settings for all but moves."""
        return bool(self.placing) and self.placing == other.placing


def load_arms(
    arms: Sequence[Arm],
    common: Mapping[str, str],
    limits: CandidateLimits,
    catalog: Catalog | None,
    versions: Mapping[str, CodeVersion],
) -> list[LoadedArm]:
    """Load and name the arms. An invalid one raises now, before any run.

    `common` are the parameters that were set for all arms. `catalog` has the caller's own strategies and plugins.
    `versions` has the commit of each `ref`.
    """
    loaded, moving_plugins, declared = list[LoadedArm](), set[str](), dict[str, str]()
    sources: dict[str, bytes] = {}
    for arm in arms:
        if arm.cluster:
            open_machines(to_first_instance(arm.cluster))
        with use_frozen_sources(sources):  # Arms that share a file get the same version.
            one = _load_arm(_without_other_queues(arm, arms, common), limits, catalog, versions.get(arm.ref))
        loaded.append(one)
        sources.update(one.sources)
        declared.update(one.names)
        if not one.checkout:
            moving_plugins.update(one.moving_plugins)
    # With all settings of `--set`, so that no name has one.
    given = [replace(one.arm, parameters=arm.parameters) for one, arm in zip(loaded, arms, strict=True)]
    for place, named in enumerate(name_arms(given, moving_plugins, declared)):
        loaded[place] = loaded[place]._replace(arm=_without_other_queues(named, arms, common))
    return loaded


def check_shared_settings(arms: Sequence[LoadedArm], common: Mapping[str, str], workloads: Sequence[str]) -> None:
    """Refuse settings of the rebalancer without an effect. For those of `--set`, one arm that moves is enough."""
    idle = [one for one in arms if not one.moves_tasks and not one.arm.ref]
    shared = common if len(idle) < len(arms) else {}
    for one in idle:
        unused = [key for key, text in one.settings.items() if shared.get(SETTING_PREFIX + key) != text]
        refuse_unused_settings(unused, one.arm.strategy, list(map(to_first_instance, workloads)))


def _without_other_queues(arm: Arm, arms: Sequence[Arm], common: Mapping[str, str]) -> Arm:
    """Return the arm without those settings of `--set` that belong to a queue which only other arms have."""
    queues = {to_plugin_name(other.queue) for other in arms}
    own = {to_plugin_name(spec) for spec in (arm.queue, *arm.plugins)}
    prefixes = tuple(f"{name}." for name in queues - own)
    parameters = dict(arm.parameters)
    for key, value in common.items():
        if key.startswith(prefixes) and parameters.get(key) == value:
            del parameters[key]
    return replace(arm, parameters=parameters)


def _load_arm(arm: Arm, limits: CandidateLimits, catalog: Catalog | None, version: CodeVersion | None) -> LoadedArm:
    run = arm.run(Run(workload="", strategy="", limits=limits), 0)
    if version is not None:
        run = version.run(run)
        if version.has_swarmlab:
            return _load_foreign_arm(arm, run)._replace(version=version)
    with open_host(run, own=catalog) as host:
        return read_arm(arm, run, host)._replace(version=version, sources=read_host_code(run, host))


def read_arm(arm: Arm, run: Run, host: Host) -> LoadedArm:
    """Return what the code of an arm declares. `host` is that of one of its runs."""
    settings = find_settings(arm.parameters, host)
    placing = set(list_placing_plugins(host)) - {hook.plugin for hook in host.hooks.powers}
    names = {}
    for strategy, spec in host.registry.started_strategies:
        if spec and strategy.name not in host.registry.catalog.strategies:
            names[spec] = strategy.name
    aims = read_aims(host)
    return LoadedArm(
        arm=replace(arm, is_site_model=host.hooks.has_site_model),
        aim=host.strategy.aim,
        declared_aims=(*aims.strategies.values(), *aims.plugins.values()),
        moves_tasks=can_move(host, settings),
        mover=mover.name if (mover := host.registry.rebalance_strategy) else "",
        switches_machines=bool(host.hooks.powers),
        has_speeds=bool(host.hooks.speeds),
        needs_trace=bool(host.hooks.powers or host.hooks.speeds or host.hooks.start_delays),
        plans_batches=type(host.strategy).plan_in_background is not Strategy.plan_in_background,
        settings=settings,
        moving_plugins=host.registry.moving_plugins,
        placing_plugins=list_own_placing_plugins(host),
        has_own_rules=not placing.isdisjoint(map(to_plugin_name, arm.plugins)),
        native_platforms=_list_native_platforms(run, host),
        placing=() if arm.ref else _describe_placing(arm, host),
        definitions=_find_definitions(run, host),
        has_other_policy=can_move(host, settings) or _has_other_policy(host),
        names=names,
    )


def _load_foreign_arm(arm: Arm, run: Run) -> LoadedArm:
    """Return what is known about an arm with another version of swarmlab, of which only files can be loaded here."""
    shipped = load_installed(shipped=True)
    # A built-in queue models the same in each version.
    queues = [load_plugin(spec, shipped)[0] for spec in queue_specs(run.queue) if spec in shipped.plugins]
    files = Run(workload="", strategy="spread", plugins=(*filter(is_file, run.plugins),), checkout=run.checkout)
    with open_host(replace(files, limits=run.limits)) as host:
        return LoadedArm(
            arm=replace(arm, is_site_model=any(map(is_site_model, queues))),
            moves_tasks=bool(arm.rebalance or host.registry.moving_plugins) or arm.strategy == MOVER,
            moving_plugins=host.registry.moving_plugins,
            placing_plugins=list_own_placing_plugins(host),
            native_platforms=_list_native_platforms(run, host),
            definitions=_find_definitions(run, host),
            has_other_policy=_has_other_policy(host),
        )


def _list_native_platforms(run: Run, host: Host) -> tuple[PlatformProfile, ...]:
    return tuple(profile for profile in PROFILES.values() if places_as(profile, run, host))


def _find_definitions(run: Run, host: Host) -> dict[str, dict[str, Mapping[str, str]]]:
    found: dict[str, dict[str, Mapping[str, str]]] = {}
    for hook in (*DEFINITIONS, *MODELS):
        for one in list_definitions(host, hook):
            spec = host.registry.sources.plugins.get(one.plugin, one.plugin)
            options = {key: value for key, value in run.parameters.items() if key.startswith(f"{one.plugin}.")}
            found.setdefault(hook, {})[spec] = options
    return found


def _has_other_policy(host: Host) -> bool:
    others = host.hooks.by_hook.keys() - {COST, MEASURE, METRICS, USAGE, *MODELS, "swarmlab_observe"}
    return any(list_definitions(host, hook) for hook in others)


def _describe_placing(arm: Arm, host: Host) -> tuple[object, ...]:
    """Return all that an arm has beside its moves and its measures."""
    sources = host.registry.sources.plugins
    plugins = [sources.get(name, name) for name in list_placing_plugins(host)]
    parameters = {key: value for key, value in arm.parameters.items() if not key.startswith(SETTING_PREFIX)}
    # Where `rebalance` has made the decisions of `spread`, only its moves could differ.
    strategy = "spread" if arm.strategy == MOVER else arm.strategy
    return strategy, parameters, plugins, arm.queue, arm.cluster
