"""Conformance suite: checks on small clusters that every strategy has to pass.

**The problem.** Code that raises an exception on one cluster does so in each check. That says nothing about what these
checks are for, and the cluster may be one that the author never has.

**The idea.** An exception belongs to the check "contract", and on an unusual cluster to `UNUSUAL`. The check that has
met it goes on with the other clusters.
"""

import inspect
import random
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import parse_long_duration
from swarmlab.plugin import ClusterView, Group, Strategy
from swarmlab.plugin_host.calls.circuit_breaker import LimitExceeded
from swarmlab.plugin_host.discovery.loading import Catalog, load_installed, load_strategy_class, with_default_plugins
from swarmlab.plugin_host.discovery.python_arguments import PathArgument, to_path_text
from swarmlab.plugin_host.hook_calls import find_own_score
from swarmlab.plugin_host.hooks.hook_implementations import HookFunction, is_shipped
from swarmlab.plugin_host.hooks.shortcuts import find_changing, places_singly
from swarmlab.plugin_host.hooks.validation import validate_strategy_class
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.placement.ladders import compute_ladder
from swarmlab.testing.check_report import UNUSUAL, Report, Result
from swarmlab.testing.cluster_checks import CHECKS, ClusterCheck, StrategyUnderTest
from swarmlab.testing.formula_checks import describe_formulas
from swarmlab.testing.hash_seed import find_hash_differences
from swarmlab.testing.move_trials import count_moves, describe_refusals, with_affinity
from swarmlab.testing.random_clusters import CORNERS, random_case, shrink, with_run_times
from swarmlab.testing.sampled_case import AnyCase, SampledCase
from swarmlab.testing.variations import list_busy, list_unusual, vary

__all__ = ["CASES", "CHECKS", "Report", "Result", "assert_conforms", "class_spec", "conformance", "to_spec"]

#: Number of random clusters for each check, in addition to `CORNERS` or to the states of a run.
CASES = 60
_CONTRACT = "contract"
_OWN_CLUSTER = "these clusters lack your names, labels and usage; --scenario or --workload checks it on yours"


def describe_calls(host: Host, group: Group, view: ClusterView) -> Iterator[str]:
    """Yield sentences for each function, from a trial with this group."""
    hooks, own = host.hooks, None if is_shipped(type(host.strategy)) else find_own_score(host.strategy)
    by_hook: dict[str, Sequence[HookFunction]] = {
        "score": [own] if own else [],
        "swarmlab_filter": find_changing(hooks.filters, hooks),
        "swarmlab_score": find_changing(hooks.scorers, hooks),
    }
    depths = np.minimum(view.node_capacity(group), 1)
    ladders = [
        (hook, function, compute_ladder(function, group, view, hooks.options, depths, hook == "swarmlab_filter"))
        for hook, functions in by_hook.items()
        for function in functions
        if not is_shipped(function.function)
    ]
    slow = next((hook for hook, _, ladder in ladders if ladder.doubt), "")
    for hook, function, ladder in ladders:
        if not slow:
            way = f"is pure, so a few calls serve all equal tasks{' and equal nodes' if function.is_plain else ''}"
        elif ladder.is_pure:
            way = f"is pure, but called again for each task: {ladder.doubt or f'{slow} needs such calls'}"
        else:
            way = f"is called for each task{' and each node' if function.is_plain else ''}: {ladder.doubt}"
        yield f"{hook} of {function.plugin} {way}"
    yield from describe_formulas(host, group, view)


def conformance(
    strategy: str | type[Strategy],
    plugins: Sequence[str] = (),
    parameters: Mapping[str, Any] | None = None,
    *,
    cases: int = CASES,
    seed: int = 0,
    allow: Sequence[str] = (),
    catalog: Catalog | None = None,
    checks: Sequence[str] = (),
    strict: bool = False,
    workload: PathArgument = "",
    cluster: str = "",
    horizon: str = "0s",
) -> Report:
    """Run every check on the corner cases and on `cases` random clusters, or on states and variations of a workload.

    Args:
        strategy: A name, "./file.py:Class", or a class at the top level of a file.
        plugins: Plugins to load with it, as for `Host.load`.
        parameters: Parameters of the strategy and options of the plugins; with a workload also rebalancer.KEY.
        cases: Number of random clusters, or of variations.
        seed: Seed of the random clusters, or of the run and its variations.
        allow: Checks that may fail: a strategy that holds tasks back on purpose fails "all-placed".
        catalog: Catalog for names; by default the installed one.
        checks: Only these checks; by default all. An error that belongs to another one then fails these.
        strict: Whether an error on an unusual cluster is a failure, not only a warning.
        workload: A scenario file or a workload, as for `run_workload`.
        cluster: As for `run_workload`.
        horizon: As for `run_workload`.

    Raises:
        UnknownPlugin: There is no strategy or plugin of that name.
        PluginError: One cannot be loaded, or `allow` or `checks` names an unknown check.
        LimitExceeded: It was too slow or too large for the process of `catalog`.
        NotFound, InvalidSpec: The workload does not exist, or is not valid.
    """
    known = load_installed() if catalog is None else catalog
    strategy = to_spec(strategy, known)
    unknown = sorted({*allow, *checks} - set(CHECKS))
    if unknown:
        raise api.PluginError(strategy, "", f"there is no check {unknown[0]!r}; there are: {', '.join(CHECKS)}")
    report = Report(strategy=strategy, plugins=tuple(plugins), seed=seed, results=())
    suite, rng = _Suite([name for name in CHECKS if not checks or name in checks], known), random.Random(seed)
    end = parse_long_duration(horizon)
    if workload := to_path_text(workload, "workload"):
        from swarmlab.testing.sampled_run import create_run, sample_run  # Other checks need no simulation.

        run = create_run(workload, strategy, plugins, parameters or {}, seed=seed, cluster=cluster, horizon=end)
        states, error, notes, own = sample_run(run, known)
        unusual = list(list_unusual(list_busy(states)[-1], rng))
        tried: list[AnyCase] = [*states, *(vary(states, rng) for _ in range(cases)), *unusual]
        if error is not None:
            suite.add_run_error(error, states[-1])
        suite.run(strategy, with_default_plugins(plugins), own, tried, tried)
        clusters = f"{len(states)} states of {workload}, {cases} variations of them, and {len(unusual)} unusual ones"
        report, warnings = replace(report, clusters=clusters), [*suite.warnings, *notes]
    else:
        if cluster or end:
            raise api.InvalidSpec(f"{'cluster' if cluster else 'horizon'} has no effect, wanted: with a workload")
        drawn = [random_case(rng) for _ in range(cases)]
        generic = [*CORNERS.values(), *(with_run_times(case, rng) for case in drawn)]
        suite.run(strategy, plugins, parameters or {}, generic, with_affinity(generic, rng))
        warnings = [*suite.warnings, _OWN_CLUSTER] if suite.needs_own_cluster else suite.warnings
    allowed = {*allow} if strict else {*allow, UNUSUAL}
    results = tuple(replace(result, allowed=result.check in allowed) for result in suite.results)
    return replace(report, results=results, moves=suite.moves, calls=suite.calls, warning="\n".join(warnings))


def assert_conforms(strategy: str | type[Strategy], plugins: Sequence[str] = (), **options: Any) -> None:
    """Run the checks of `plugin check`, and fail with the report. The arguments are those of `conformance`."""
    report = conformance(strategy, plugins, **options)
    assert report.passed, f"\n{report}"


def class_spec(cls: type[Strategy]) -> str:
    """Return the spec of a class in a file: "/path/file.py:Class"."""
    return f"{inspect.getsourcefile(cls)}:{cls.__name__}"


def to_spec(strategy: str | type[Strategy], catalog: Catalog) -> str:
    """Return the name or "/path/file.py:Class" of a strategy. Other processes load it by that.

    Raises:
        PluginError: It is no strategy, or no other process can import it.
    """
    if isinstance(strategy, str):
        return strategy
    validate_strategy_class(strategy, getattr(strategy, "__name__", "strategy"))
    if strategy.name in catalog.strategies and load_strategy_class(strategy.name, catalog)[0] is strategy:
        return strategy.name
    if strategy.__qualname__ != strategy.__name__ or not getattr(inspect.getmodule(strategy), "__file__", None):
        raise api.PluginError(
            strategy.name, "", "the checks load it in other processes, wanted: a class at the top level of a file"
        )
    return class_spec(strategy)


class _Failure(NamedTuple):
    """What failed on one cluster."""

    text: str
    #: The check that reports it.
    check: str


class _Suite:
    """Runs the checks with these names, and gives each failure to the check that it belongs to."""

    def __init__(self, names: Sequence[str], catalog: Catalog) -> None:
        self._catalog = catalog
        self._results = {name: Result(check=name, promise=CHECKS[name][0]) for name in names}
        #: {what makes a cluster unusual: the smallest such cluster with an error, and that error}
        self._oddities: dict[str, tuple[AnyCase, str]] = {}
        self.warnings: list[str] = []
        self.moves = 0
        self.calls: tuple[str, ...] = ()
        #: Whether the code may only lack the cluster that it was written for.
        self.needs_own_cluster = False

    @property
    def results(self) -> Collection[Result]:
        return self._results.values()

    def add_run_error(self, error: api.PluginError, state: SampledCase) -> None:
        """Store the error that has ended the run of a workload in this state."""
        name = _CONTRACT if _CONTRACT in self._results else next(iter(self._results))
        self._update(name, broken=state.with_names(str(error)), case=str(state))

    def run(
        self,
        strategy: str,
        plugins: Sequence[str],
        parameters: Mapping[str, Any],
        tried: Sequence[AnyCase],
        for_plans: Sequence[AnyCase],
    ) -> None:
        """Run the checks on `tried`. The check "moves-planned" has the clusters `for_plans`."""

        def load() -> StrategyUnderTest:
            # State that a file keeps in one check must not hide its decisions from the next.
            return StrategyUnderTest.load(strategy, plugins, dict(parameters), self._catalog)

        first = load()
        first.fresh()
        self.warnings += [f"{name}: {text}" for name, text in first.host().registry.missing_results]
        self.calls = _describe_calls(load(), tried)
        repeatable = tried
        for name in self._results:
            if (check := CHECKS[name][1]) is not None:
                subject, clusters = first.for_next_check(load()), tried
                if name == "moves-planned" and "affinity" in self._catalog.plugins:
                    subject, clusters = subject._replace(plugins=with_default_plugins(subject.plugins)), for_plans
                checked = self._run_check(name, check, subject, clusters)
                repeatable = checked if name == "deterministic" else repeatable
            elif name == UNUSUAL:
                self._update(name, cases=len(tried))
            else:
                found = find_hash_differences([strategy], plugins, first.parameters, repeatable)
                if strategy in found:
                    self._update(name, broken=found[strategy][0], case=str(found[strategy][1] or ""))
                self._update(name, cases=len(tried), skipped=len(tried) - len(repeatable))
        self._report_oddities()
        self._add_warnings(first, repeatable)

    def _add_warnings(self, subject: StrategyUnderTest, tried: Sequence[AnyCase]) -> None:
        if subject.planned and not self._results["moves-planned"].broken:
            self.moves = count_moves(subject.planned.values())
            self.needs_own_cluster |= not self.moves
            self.warnings += describe_refusals(list(subject.planned.items()))
        if any(result.broken for result in self.results):
            return
        self.warnings += _find_correction(subject, tried)
        if not _decides(subject, tried):
            self.warnings.append(
                "score returned None for every task, so the node with the lowest id gets it; return Scores"
            )

    def _run_check(
        self, name: str, check: ClusterCheck, subject: StrategyUnderTest, tried: Sequence[AnyCase]
    ) -> list[AnyCase]:
        """Run a check until it fails. Return the clusters that no error has kept it from."""

        def run(case: AnyCase) -> _Failure | None:
            return self._try(name, check, subject, case)

        checked: list[AnyCase] = []
        skipped = 0
        for number, case in enumerate(tried, 1):
            failure = run(case)
            if failure is not None and failure.check == UNUSUAL:
                on_usual = run(usual) if (usual := case.to_usual()) is not None else failure
                if on_usual is None or on_usual.text != failure.text or usual is None:
                    self._add_failure(failure, case, run)
                case, failure = usual or case, on_usual
            if failure is not None and failure.check != UNUSUAL:
                self._add_failure(failure, case, run)
            self._update(name, cases=number)
            if failure is None:
                checked.append(case)
            elif failure.check == name:
                return [*checked, case]
            else:
                skipped += 1
                self._update(name, skipped=skipped)
        return checked

    def _try(self, name: str, check: ClusterCheck, subject: StrategyUnderTest, case: AnyCase) -> _Failure | None:
        try:
            text = check(subject, case)
        except LimitExceeded:
            raise
        except api.PluginError as error:
            text, has_raised = str(error), error.message.startswith(api.RAISED)
            # A plan that does not fit is never excused.
            if case.oddity and UNUSUAL in self._results and (has_raised or error.hook != "place"):
                name = UNUSUAL
            elif has_raised and _CONTRACT in self._results:
                name = _CONTRACT
                self.needs_own_cluster = True
        except Exception as error:
            # A strategy can also cause errors in later code, for example by a plan for an unknown task.
            text = api.summarize_exception(error)
        return _Failure(case.with_names(text), name) if text else None

    def _add_failure(self, failure: _Failure, case: AnyCase, run: Callable[[AnyCase], _Failure | None]) -> None:
        """Store the first failure of each check with its smallest cluster; of `UNUSUAL`, one for each oddity."""

        def breaks(smaller: AnyCase) -> str:
            found = run(smaller) if failure.check != UNUSUAL or smaller.oddity == case.oddity else None
            return found.text if found is not None and found.check == failure.check else ""

        if failure.check == UNUSUAL:
            if case.oddity not in self._oddities:
                self._oddities[case.oddity] = shrink(case, failure.text, breaks)
        elif not self._results[failure.check].broken:
            least, text = shrink(case, failure.text, breaks)
            self._update(failure.check, broken=text, case=str(least))

    def _report_oddities(self) -> None:
        """Give `UNUSUAL` the errors that no other check has found without an unusual cluster."""
        known = {result.broken for result in self.results}
        own = [(oddity, case, text) for oddity, (case, text) in self._oddities.items() if text not in known]
        if own:
            lines = [f"with {oddity}: {text}" for oddity, _, text in own]
            self._update(UNUSUAL, broken="\n".join(lines), case=str(own[0][1]))

    def _update(self, name: str, **fields: Any) -> None:
        self._results[name] = replace(self._results[name], **fields)


def _describe_calls(subject: StrategyUnderTest, tried: Sequence[AnyCase]) -> tuple[str, ...]:
    """Return `describe_calls` for the last cluster on which a task has room. The checks report faults."""
    for case in reversed(tried):
        with suppress(api.PluginError):
            groups, view = subject.find_groups(case)
            if group := next((each for each in groups if view.node_capacity(each).any()), None):
                return tuple(describe_calls(subject.host(), group, view))
    return ()


def _find_correction(subject: StrategyUnderTest, tried: Sequence[AnyCase]) -> list[str]:
    """Return the note about the first plan that the host has to correct, if there is one."""
    host = subject.host()
    cls = type(host.strategy)
    for case in () if places_singly(cls) or is_shipped(cls) else tried:
        with suppress(api.PluginError):  # The checks report faults.
            groups, view = subject.find_groups(case)
            if any(group.preferences for group in groups):
                host.place(groups, view)
        if note := host.plugin_notes.find_correction(host.strategy):
            return [note]
    return []


def _decides(subject: StrategyUnderTest, tried: Sequence[AnyCase]) -> bool:
    """Return whether the strategy has its own `place` or `rebalance`, or scores the nodes of any cluster."""
    host = subject.host()
    strategy, cls = host.strategy, type(host.strategy)
    if cls.place is not Strategy.place or cls.rebalance is not Strategy.rebalance:
        return True
    for case in tried:
        groups, view = subject.find_groups(case)
        if any(strategy.score(group, view.nodes, view) is not None for group in groups):
            return True
    return False
