"""Runs a scenario and checks its expectations."""

import hashlib
import shlex
from collections import Counter, deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, ClassVar

from msgspec import field
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.label_keys import to_label_key, with_label_keys
from swarmlab.api.logins import hide_logins
from swarmlab.api.quantities import format_duration, parse_bytes, parse_duration
from swarmlab.control_plane.manager.controlapi import (
    create_service,
    remove_node,
    remove_service,
    update_node,
    update_service,
)
from swarmlab.control_plane.virtual.move_obstacles import SETTING_PREFIX, MoveObstacles, ObstacleCounter
from swarmlab.control_plane.virtual.proof_counts import ProofCounter
from swarmlab.control_plane.virtual.simulation import find_settings, load_simulation_host
from swarmlab.framework.component import derived_rng
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.framework.output_files import OutputTarget, write_output
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.plugin import NOT_SEARCHED, Proof
from swarmlab.plugin_host.discovery.loading import (
    DEFAULT_ALIASES,
    DEFAULT_PLUGINS,
    Catalog,
    load_installed,
    with_offers,
)
from swarmlab.plugin_host.discovery.python_arguments import (
    PathArgument,
    StrategyArgument,
    name_plugins,
    to_path,
    to_strategy,
)
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.task_states import waits_for_room
from swarmlab.scheduling.rebalancer import configure, pause, resume
from swarmlab.scheduling.rebalancer.settings import AUTO
from swarmlab.sim.checkers import InvariantViolation, is_running, is_schedulable, running_by_node
from swarmlab.sim.cluster import SimCluster, SimClusterConfig
from swarmlab.sim.scenarios.expectations import failed_expectations, find_service
from swarmlab.sim.scenarios.scenario import EventEntry, Expectation, NodeEntry, Scenario, ServiceEntry
from swarmlab.sim.scenarios.scenario_loader import MANAGER_FAULTS, PLANNED, has_sides, load_scenario
from swarmlab.sim.scenarios.scenario_usage import ScenarioUsage

if TYPE_CHECKING:
    from swarmlab.sim.scenarios.client_workload import ClientWorkload

#: Virtual time at which the scenario's services are deployed. Its nodes join at 0.
DEPLOY_AFTER = api.seconds(1)

AVAILABILITIES = {
    "drain": api.Availability.DRAIN,
    "pause": api.Availability.PAUSE,
    "activate": api.Availability.ACTIVE,
}

#: Events that are requests of users. They run one after the other.
USER_REQUESTS = frozenset(
    {
        *("join", "drain", "pause", "activate", "remove_node", "label", "promote", "demote"),
        *("deploy", "update", "scale", "rollback", "remove"),
        *("rebalance_set", "rebalance_pause", "rebalance_resume", "rebalance_plan", "rebalance_apply"),
    }
)


def reproduce_command(scenario: str, strategy: str, seed: int) -> str:
    """Return the command that repeats a run."""
    return f"swarmlab sim run --scenario {scenario} --strategy {strategy} --seed {seed}"


class Regret(api.Value, frozen=True, kw_only=True):
    """Distance of a run's plans from the best plans. Each plan is evaluated on the cluster it was made for."""

    #: Minimised after the number of unplaced tasks.
    objective: str
    plans: int
    #: Evaluated plans. Large plans are not evaluated.
    judged: int
    #: Evaluated plans that are proven to be optimal.
    best: int
    #: {goal: sum of the evaluated plans' extra cost over the best plans found}, without zeros.
    regret: Mapping[str, float]
    #: Largest extra cost of a plan, divided by the best plan's cost if that is above 1.
    worst: float

    @classmethod
    def of(cls, objective: str, proofs: Sequence[Proof | None]) -> Regret:
        """Sum up the evaluations of a run's plans."""
        judged = [proof for proof in proofs if proof is not None and proof.goal != NOT_SEARCHED]
        sums: dict[str, float] = {}
        for proof in judged:
            if proof.regret:
                sums[proof.goal] = sums.get(proof.goal, 0.0) + proof.regret
        return cls(
            objective=objective,
            plans=len(proofs),
            judged=len(judged),
            best=sum(proof.outcome == "optimal" and not proof.regret for proof in judged),
            regret=dict(sorted(sums.items())),
            worst=max((proof.regret / max(1.0, abs(proof.value)) for proof in judged), default=0.0),
        )


class ScenarioResult(api.Value, frozen=True, kw_only=True):
    """Result of a run."""

    scenario: str
    strategy: str
    seed: int
    #: Virtual duration.
    seconds: float
    #: Failed expectations; empty: success.
    failures: tuple[str, ...]
    #: {service: {node: running tasks}} at the end.
    tasks: Mapping[str, Mapping[str, int]]
    #: Number of moves.
    moves: int
    restarts: int
    commits: int
    decisions: int
    #: Successful requests of the scenario's clients.
    requests: int = 0
    #: SHA-256 of the decision log.
    log_sha256: str
    held_back: MoveObstacles = MoveObstacles()
    #: {service: how many of its tasks have no node at the end, and why}
    pending: Mapping[str, str] = field(default_factory=dict)
    #: About strategies and plugins.
    notes: tuple[str, ...] = ()
    #: None unless requested.
    regret: Regret | None = None
    #: How many batches were proven best, improved, or not searched; empty if the strategy gives no proofs.
    batches: str = ""
    #: {checked expectation that names its strategies: the number of its failures}
    strategy_expectations: Mapping[str, int] = {}

    internal_fields: ClassVar = ("strategy_expectations",)


def run_scenario(
    path: PathArgument,
    strategy: StrategyArgument | None = None,
    seed: int = 0,
    log: PathArgument | None = None,
    *,
    plugins: object = (),
    parameters: Mapping[str, str] | None = None,
    progress: Callable[[float], None] | None = None,
    regret: str = "",
    follow: Callable[[SimCluster], None] | None = None,
    catalog: Catalog | None = None,
) -> ScenarioResult:
    """Run the scenario in a file.

    Args:
        path: The scenario file.
        strategy: As for `run_workload`; None: the first one of the scenario.
        seed: Seed of all random choices.
        log: File for the decision log, one JSON object per line.
        plugins: One plugin or several, as for `run_workload`.
        parameters: Parameters of the strategy, options as PLUGIN.KEY, and settings of the rebalancer as rebalancer.KEY.
        progress: Called with the elapsed share of the virtual time.
        regret: Objective of the strategy "optimal", which then evaluates each plan. This does not affect the run.
        follow: Called with the simulated cluster before the run starts.
        catalog: Catalog in which strategies and plugins are looked up by name.

    Raises:
        InvalidSpec: The file is not a valid scenario, or one of its events is impossible.
        PluginError: The strategy or a plugin is unknown or has returned an invalid result.
        InvariantViolation: The cluster broke an invariant.
    """
    path, log = to_path(path, "path"), None if log is None else to_path(log, "log")
    for name, callback in (("progress", progress), ("follow", follow)):
        if callback is not None and not callable(callback):
            raise api.InvalidSpec(f"{name} is {callback!r}, wanted: a function")
    scenario = load_scenario(path)
    chosen = to_strategy(strategy or scenario.strategies[0])
    specs, offers = name_plugins(plugins)
    if offers:
        catalog = with_offers(load_installed() if catalog is None else catalog, Catalog(plugins=offers))
    host = load_simulation_host(chosen, specs, parameters, regret=regret, catalog=catalog)
    for hook in (*host.hooks.powers, *host.hooks.speeds):
        why = "switches machines or sets the speed of jobs, which a scenario does not simulate; use run_workload"
        raise api.InvalidSpec(f"{path}: the plugin {hook.plugin} {why}")
    for hook in host.hooks.start_delays:
        why = "delays starts, but the tasks of a scenario have their own times; use run_workload"
        raise api.InvalidSpec(f"{path}: the plugin {hook.plugin} {why}")
    settings = find_settings(parameters or {}, host)
    result = play_scenario(scenario, host, str(path), seed, log, progress=progress, follow=follow, settings=settings)
    return replace(result, regret=Regret.of(regret, host.evaluator.proofs)) if regret else result


def play_scenario(
    scenario: Scenario,
    host: Host,
    name: str,
    seed: int = 0,
    log: OutputTarget | None = None,
    *,
    progress: Callable[[float], None] | None = None,
    follow: Callable[[SimCluster], None] | None = None,
    settings: Mapping[str, str] | None = None,
    warmup: int = 0,
) -> ScenarioResult:
    """Run a loaded scenario. `name` identifies it in messages; `follow` is called with the cluster before the start.

    The rebalancer begins with `settings`. `warmup` is as for `ObstacleCounter`.

    Raises the same exceptions as `run_scenario`.
    """
    run = _ScenarioRunner(name, scenario, host, seed, settings or {})
    if follow is not None:
        follow(run.cluster)
    try:
        run.play(progress)
    except InvariantViolation as error:
        command = reproduce_command(name, host.registry.sources.strategy or host.strategy.name, seed)
        command = " ".join([command, *map(shlex.quote, _to_flags(host, settings or {}))])
        error.add_note(f"after {format_duration(run.cluster.elapsed)} of: {command}")
        raise
    obstacles, proofs = ObstacleCounter(warmup), ProofCounter()
    for line in run.cluster.log:
        obstacles.on_record(line.at, line.event, line.fields)
        proofs.on_record(line.event, line.fields)
    text = b"".join(line.encode() + b"\n" for line in run.cluster.log)
    if log is not None:
        write_output(log, text)
    return ScenarioResult(
        scenario=Path(name).stem,
        strategy=host.strategy.name,
        seed=seed,
        seconds=run.cluster.elapsed / 1e9,
        failures=tuple(run.failures),
        strategy_expectations=dict(run.strategy_expectations),
        tasks=running_by_node(run.cluster.view),
        moves=run.cluster.moves,
        restarts=run.restarts,
        commits=run.cluster.view.version,
        decisions=len(run.cluster.log),
        requests=run.clients.granted if run.clients is not None else 0,
        log_sha256=hashlib.sha256(text).hexdigest(),
        pending=_describe_pending(run.cluster.view),
        batches=proofs.describe(),
        held_back=obstacles.finish(run.cluster.view, run.cluster.elapsed, run.cluster.manager.explain_standstill()),
        notes=(*map(": ".join, host.list_notes()), *_describe_violations(run.cluster)),
    )


def _describe_violations(cluster: SimCluster) -> list[str]:
    view = cluster.current_view()
    counts = Counter((each.service_name, each.term) for each in view.violations()) if view.has_hard_affinity else {}
    return [f"At the end, {name} violates {term} with {n} of its tasks" for (name, term), n in sorted(counts.items())]


def _describe_pending(view: Snapshot) -> dict[str, str]:
    reasons: dict[str, list[str]] = {}
    for task in filter(waits_for_room, view.tasks()):
        reasons.setdefault(task.service_annotations.name, []).append(task.status.err)
    return {service: f"{len(own)} pending: {own[0]}" for service, own in sorted(reasons.items())}


def _to_flags(host: Host, settings: Mapping[str, str]) -> Iterator[str]:
    """Yield the flags of `sim run` for all that a host has besides its strategy."""
    sources = host.registry.sources
    defaults = {*DEFAULT_PLUGINS, *DEFAULT_ALIASES} - sources.plugins.keys()
    plugins = [name for name in host.hooks.plugins if name not in defaults]
    options = {key: value for key, value in host.hooks.options.items() if key.partition(".")[0] in plugins}
    if sources.rebalance_strategy:
        yield f"--rebalance={sources.rebalance_strategy}"
    yield from (f"--plugin={sources.plugins.get(name, name)}" for name in plugins)
    given = {**sources.parameters, **sources.rebalance_parameters, **options}
    yield from (hide_logins(f"--set={key}={value}") for key, value in given.items())
    yield from (f"--set={SETTING_PREFIX}{key}={text}" for key, text in settings.items())


class _ScenarioRunner:
    """Runs one scenario with a strategy and a seed."""

    def __init__(self, name: str, scenario: Scenario, host: Host, seed: int, settings: Mapping[str, str]) -> None:
        self.name = name
        self.scenario = scenario
        proposers = host.registry.find_proposers() if settings.get("mode") == AUTO else host.registry.proposers
        #: Names that select the expectations. Those for a strategy that moves nothing do not hold beside one that does.
        self._deciders = {one.name for one in proposers} or {host.strategy.name}
        self.cluster = SimCluster(
            SimClusterConfig(
                seed=seed,
                heartbeat=parse_duration(scenario.heartbeat),
                settle=parse_duration(scenario.settle),
                history=scenario.history,
                network=scenario.network(),
                tasks=scenario.executor(),
                commits=scenario.commits(),
                managers=scenario.managers,
                group=scenario.group.model() if scenario.managers > 1 else None,
            ),
            host,
        )
        if settings:
            self.cluster.request_with_retry(lambda view, _, __: configure(view, settings))
        #: The result of the last `rebalance-plan`, and whether the last `rebalance-apply` was accepted.
        self.shown_plan: api.RebalancePlan | None = None
        self.applied: bool | None = None
        self.failures: list[str] = []
        self.strategy_expectations = Counter[str]()
        self.restarts = 0
        #: Ids of tasks that a move has replaced on another node.
        self._moved: set[str] = set()
        #: Users' requests as (time in the file, action). The first one is running.
        self._requests: deque[tuple[str, Callable[[], None]]] = deque()
        self.cluster.subscribe(self._committed)
        self.clients = self._load()
        if scenario.has_usage:
            ScenarioUsage(scenario, self.cluster).start_sampling()

    def play(self, progress: Callable[[float], None] | None) -> None:
        cluster, scenario = self.cluster, self.scenario
        for entry in scenario.nodes:
            self._join(entry)
        # Deploy after all nodes have registered, not to the first one that does.
        deploy = format_duration(DEPLOY_AFTER)
        cluster.events.schedule_at(
            api.after(cluster.events.start, DEPLOY_AFTER), lambda: self._add_request(deploy, self._deploy_all)
        )
        end = parse_duration(scenario.until)
        for event in scenario.events:
            if event.usage is not None:
                continue  # `ScenarioUsage` has its time.
            for at, action in self._occurrences(event):
                cluster.events.schedule_at(api.after(cluster.events.start, at), action)
        steps = 100
        for step in range(1, steps + 1):
            cluster.events.run_until(api.after(cluster.events.start, end * step // steps))
            if progress is not None:
                progress(step / steps)

        if self.clients is not None:
            self.failures += [f"clients: {text}" for text in self.clients.failures()]

    def _load(self) -> ClientWorkload | None:
        load = self.scenario.load
        if load is None:
            return None
        from swarmlab.sim.scenarios.client_workload import ClientWorkload

        until = api.after(self.cluster.events.start, parse_duration(load.until))
        rng = derived_rng(self.cluster.config.seed, "clients")
        return ClientWorkload(self.cluster, load.clients, RandomDuration.parse(load.pace), until, rng)

    def _deploy_all(self) -> None:
        for name, service in self.scenario.services.items():
            self._deploy(name, service)

    def _occurrences(self, event: EventEntry) -> Iterator[tuple[api.Duration, Callable[[], None]]]:
        at, every, node = parse_duration(event.at), parse_duration(event.every), event.flap
        if node is None:
            [action] = event.actions()
            run = self._add_request if action in USER_REQUESTS else self._try
            for number in range(event.occurrences):
                yield api.Duration(at + number * every), lambda: run(event.at, lambda: self._run_event(event))
            return
        for number in range(event.occurrences):
            yield api.Duration(at + number * every), lambda: self.cluster.kill_worker(node)
            yield (
                api.Duration(at + number * every + every // 2),
                lambda: self._try(event.at, lambda: self.cluster.start_worker(node)),
            )

    def _add_request(self, at: str, action: Callable[[], None]) -> None:
        """Run a user's request after all earlier ones, which may still be running."""
        self._requests.append((at, action))
        if len(self._requests) > 1:
            return
        while self._requests:
            self._try(*self._requests[0])
            self._requests.popleft()

    def _try(self, at: str, action: Callable[[], None]) -> None:
        """Run an action. If it fails, name the event in the error, or log it in a lenient scenario."""
        try:
            action()
        except api.PluginError:
            raise
        except api.SwarmlabError as error:
            if self.scenario.lenient:
                self.cluster.log_event(
                    "scenario", "event-refused", {"event": at, "error": f"{type(error).__name__}: {error}"}
                )
                return
            raise api.InvalidSpec(f"scenario {self.name}: event at {at}: {error}") from error

    def _run_event(self, event: EventEntry) -> None:
        cluster = self.cluster
        [action] = event.actions()
        value = getattr(event, action)
        if action in MANAGER_FAULTS or (action in ("partition", "heal") and self._is_of_managers(value)):
            # Raft is loaded only for several managers.
            from swarmlab.sim.scenarios.manager_faults import inject_fault

            inject_fault(cluster, action, value)
            return
        match action:
            case "stop":
                cluster.kill_worker(value)
            case "kill":
                cluster.kill_worker(value, tasks_too=False)
            case "start" | "revive":
                cluster.start_worker(value)
            case "join":
                self._join(value)
            case "partition":
                cluster.network.cut(cluster.worker(value).node_id)
            case "heal":
                cluster.network.heal(cluster.worker(value).node_id)
            case "hang_up":
                cluster.network.break_connection(cluster.worker(value).node_id)
            case "restart_manager":
                cluster.managers.crash_leader()
                cluster.events.schedule_after(parse_duration(value), cluster.managers.start_all)
            case "drain" | "pause" | "activate":
                wanted = AVAILABILITIES[action]
                self._change_node(value, lambda spec: replace(spec, availability=wanted))
            case "remove_node":
                self.cluster.request_with_retry(
                    lambda view, _, now: remove_node(view, cluster.worker(value).node_id, True, now)
                )
            case "label":
                for node, labels in value.items():
                    self._label(node, labels)
            case "memory":
                for node, size in value.items():
                    self._resize(node, parse_bytes(size))
            case "deploy":
                for name, entry in value.items():
                    self._deploy(name, entry)
            case "update":
                for name, entry in value.items():
                    self._update(name, lambda _, name=name, entry=entry: entry.spec(name), api.Rollback.NONE)  # type: ignore[misc]
            case "scale":
                for name, replicas in value.items():
                    self._scale(name, replicas)
            case "rollback":
                self._update(value, lambda spec: spec, api.Rollback.PREVIOUS)
            case "remove":
                self.cluster.request_with_retry(lambda view, _, __: remove_service(view, find_service(view, value).id))
            case "rebalance_set":
                cluster.request_with_retry(lambda view, _, __: configure(view, value))
            case "rebalance_pause":
                cluster.request_with_retry(lambda view, _, __: pause(view, value))
            case "rebalance_resume":
                cluster.request_with_retry(lambda view, _, __: resume(view))
            case "rebalance_plan":
                self._plan_moves(value)
            case "rebalance_apply":
                self._apply_plan(value)
            case "mark":
                self.restarts = 0
            case "calm":
                self._calm()
            case "expect":
                self._check_expectation(event.at, value)

    def _is_of_managers(self, text: str) -> bool:
        """Return whether the text describes a partition of managers: it has sides, or names a manager."""
        managers = self.cluster.managers.all
        return len(managers) > 1 and (has_sides(text) or any(each.name == text for each in managers))

    def _plan_moves(self, strategy: str) -> None:
        """Request a plan of this strategy; empty: the current one. Raises the manager's error."""
        plan = self.shown_plan = self.cluster.manager.rebalance_plan(api.RebalanceOrder(strategy=strategy))
        fields = {"moves": len(plan.moves), "bound": plan.lower_bound, "kept": len(plan.kept)}
        self.cluster.log_event("operator", "planned", {"strategy": plan.strategy, **fields})

    def _apply_plan(self, which: str) -> None:
        """Apply the last plan (`PLANNED`) or a new one (`NOW`). A rejection is logged."""
        order, shown = api.RebalanceOrder(), self.shown_plan
        if which == PLANNED and shown is not None:
            order = api.RebalanceOrder(check_index=shown.check_index, given=True, moves=shown.moves)
        try:
            plan = self.cluster.manager.rebalance_apply(order)
        except (api.OutOfSequence, api.Precondition) as error:
            self.applied = False
            self.cluster.log_event("operator", "refused", {"error": str(error)})
            return
        self.applied = True
        self.cluster.log_event("operator", "applied", {"plan": plan.number, "moves": len(plan.moves)})

    def _join(self, entry: NodeEntry) -> None:
        for name in entry.names():
            worker = self.cluster.add_worker(name, entry.description(name))
            if entry.labels:
                self._label(worker.name, dict(entry.labels))

    def _label(self, name: str, labels: Mapping[str, str | None]) -> None:
        """Set or remove labels of a node, each under all the names by which the node has it."""
        changes = with_label_keys(labels)

        def change(spec: api.NodeSpec) -> api.NodeSpec:
            present = {key: changes.get(to_label_key(key), value) for key, value in spec.annotations.labels.items()}
            merged = {key: value for key, value in {**present, **changes}.items() if value is not None}
            return replace(spec, annotations=replace(spec.annotations, labels=merged))

        self._change_node(name, change)

    def _change_node(self, name: str, change: Callable[[api.NodeSpec], api.NodeSpec]) -> None:
        node_id = self.cluster.worker(name).node_id

        def request(view: Snapshot, _: Random, __: api.Instant) -> tuple[api.Changes, api.Node]:
            node = view.node(node_id)
            if node is None:
                raise api.NotFound(f"node {name!r} is no longer in the cluster")
            return update_node(view, node_id, node.meta.version.index, change(node.spec))

        self.cluster.request_with_retry(request)

    def _calm(self) -> None:
        models = self.cluster.models
        models.network = replace(models.network, breaks=0.0, delay=replace(models.network.delay, sigma=0.0))
        models.commits = replace(models.commits, drops=0.0, delay=replace(models.commits.delay, sigma=0.0))
        models.tasks = self.scenario.calm_executor()
        self.cluster.managers.calm()

    def _resize(self, name: str, memory: int) -> None:
        description = self.cluster.worker(name).description
        assert description.resources is not None
        resources = replace(description.resources, memory_bytes=memory)
        self.cluster.change_description(name, replace(description, resources=resources))

    def _deploy(self, name: str, entry: ServiceEntry) -> None:
        spec = entry.spec(name)
        self.cluster.request_with_retry(lambda view, ids, now: create_service(view, spec, ids, now))

    def _update(self, name: str, change: Callable[[api.ServiceSpec], api.ServiceSpec], rollback: api.Rollback) -> None:
        def request(view: Snapshot, _: Random, now: api.Instant) -> tuple[api.Changes, api.Service]:
            service = find_service(view, name)
            version = service.meta.version.index
            return update_service(view, service.id, version, change(service.spec), rollback, now)

        self.cluster.request_with_retry(request)

    def _scale(self, name: str, replicas: int) -> None:
        def scaled(spec: api.ServiceSpec) -> api.ServiceSpec:
            if spec.replicated is None:
                raise api.InvalidSpec(f"service {name} has no replicas to scale")
            return replace(spec, replicated=replace(spec.replicated, replicas=replicas))

        self._update(name, scaled, api.Rollback.NONE)

    def _committed(self, event: Committed) -> None:
        for change in event.changes:
            task, old = change.object, change.old
            if not isinstance(task, api.Task):
                continue
            source = task.annotations.labels.get("swarmlab.move.from")
            if source is not None:
                self._moved.add(source)
            if (
                change.kind == api.ChangeKind.UPDATED
                and isinstance(old, api.Task)
                and self._is_restart(task, old, event.view)
            ):
                self.restarts += 1

    def _is_restart(self, task: api.Task, old: api.Task, view: Snapshot) -> bool:
        if (
            not is_running(old)
            or is_running(task)
            or task.id in self._moved
            or task.status.state == api.TaskState.COMPLETE
        ):
            return False
        node = view.node(api.NodeId(task.node_id))
        return node is not None and is_schedulable(node)

    def _check_expectation(self, at: str, expected: Expectation) -> None:
        if expected.strategies and self._deciders.isdisjoint(expected.strategies):
            return
        when = format_duration(parse_duration(at))
        found = failed_expectations(
            expected, self.cluster, self.cluster.moves, self.restarts, self.shown_plan, self.applied
        )
        failures = [f"at {when}: {text}" for text in found]
        self.failures += failures
        if expected.strategies:
            self.strategy_expectations[f"at {when} for {', '.join(expected.strategies)}"] += len(failures)
