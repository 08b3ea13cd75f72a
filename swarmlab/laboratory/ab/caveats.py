"""Finds large losses that a verdict does not reflect: in a tail, for a user, or for a class of jobs.

It also finds what weakens the comparison itself: arms under different models of jobs, a workload that does not fit, and
moves that were held back.
"""

import math
from collections.abc import Iterable, Iterator, Sequence

from swarmlab.control_plane.virtual.move_obstacles import MoveObstacles
from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.metric_changes import SAME, WORSE, MetricChange
from swarmlab.laboratory.ab.summary import describe_change, format_amount
from swarmlab.laboratory.experiment.meters.measures import UNDONE_FLOOR, UNDONE_WORK, hidden_prices
from swarmlab.laboratory.experiment.runs import JobClassResult, RunResult

#: Results of (baseline, candidate) for each seed.
type RunPairs = Sequence[tuple[RunResult, RunResult]]

#: A metric is much worse from this factor on. Classes need a higher one: among many, chance finds an extreme.
_METRIC_FACTOR, _CLASS_FACTOR = 1.25, 1.5
#: A time must also grow by this many seconds, and that of a class by this share of its running time.
_MIN_SECONDS, _MIN_SHARE = 1.0, 0.1
#: A comparison says little if a greater share of the tasks fits on no machine.
_MAX_REJECTED = 0.5
#: Of each row, the first metric that is much worse is named.
_WATCHED = (
    (
        *("queued_seconds_max", "wait_seconds_max", "completion_seconds_p99", "pending_seconds_p99"),
        *("queued_seconds_mean", "completion_seconds_mean", "slowdown_mean", "slowdown_user_max", "makespan_seconds"),
        "pending_seconds_p90",  # One task that always waits hides the others from the 99th percentile.
    ),
    ("unmet", "restarts"),
    ("preemptions",),
    ("overloaded_time",),
)
#: Kinds of the metrics that a short start improves.
_UNTIL_A_START = ("wait", "waiting", "pending")


def list_prices(metrics: Iterable[str], pairs: RunPairs) -> list[str]:
    """Return the `hidden_prices` of those metrics that are built in."""
    built_in = set(metrics).difference(*(old.custom for old, _ in pairs))
    has_speeds = any(run.has_speeds for pair in pairs for run in pair)
    return hidden_prices(built_in, [(old.metrics, new.metrics) for old, new in pairs], has_speeds=has_speeds)


def find_caveats(comparison: Comparison, pairs: RunPairs) -> tuple[str, ...]:
    """Return a clause for each kind of large loss. They state means of these runs, and are no tests."""
    if comparison.undone and comparison.verdict == WORSE:
        return ()  # The times of unfinished jobs are only lower bounds.
    effects = {effect.metric: effect for effect in comparison.effects}
    undone = [one for one in comparison.effects if one.metric in UNDONE_WORK and one.difference >= UNDONE_FLOOR]
    losses = [] if comparison.undone else undone[:1]
    for names in _WATCHED:
        losses += [effects[name] for name in names if name in effects and _is_much_worse(effects[name], pairs)][:1]
    losses += [cost for cost in comparison.availability_costs[:1] if not (cost.counts and cost.verdict == WORSE)]
    if comparison.gates:
        gated = (one.effect.metric for one in comparison.gate_figures)
        prices = [effects[name] for name in list_prices(gated, pairs) if name in effects]
        losses += [
            price
            for price in prices
            if price.verdict != SAME and price not in losses and (price.difference > 0) == (price.better == "lower")
        ]
    if comparison.verdict == WORSE and not comparison.gates:
        losses = [effect for effect in losses if not (effect.counts and effect.verdict == WORSE)]
    clauses = list(map(describe_change, losses))
    queued, preemptions = effects.get("queued_seconds_mean"), effects.get("preemptions")
    counts_starts = any(effect.info.kind in _UNTIL_A_START for effect in comparison.judged)
    if counts_starts and queued and queued not in losses and preemptions and preemptions.difference > 0:
        clauses.append(f"with the waits after preemptions {describe_change(queued)}")
    return (*clauses, *_describe_classes(pairs))


def describe_setting(pairs: RunPairs) -> Iterator[str]:
    """Yield a clause for each rule that differs between the arms, and one if most of the workload ran in neither."""
    if not pairs:
        return
    old, new = (run.job_models for run in pairs[0])
    if old is not None and new is not None and old != new:
        names = ", ".join(name for name in sorted({*old, *new}) if old.get(name) != new.get(name))
        yield f"the arms differ in how jobs run or are measured ({names})"
    outages = [{run.has_outages for run in arm} for arm in zip(*pairs, strict=True)]
    if {False} in outages and True in outages[0] | outages[1]:
        yield f"machines fail only for the {'baseline' if True in outages[0] else 'candidate'}"
    starts = [bool(run.reasons and run.reasons.has_start) for run in pairs[0]]
    if starts[0] != starts[1]:
        yield f"tasks begin on their present nodes only for the {'baseline' if starts[0] else 'candidate'}"
    share = sum(min(run.metrics.get("rejected", 0.0) for run in pair) for pair in pairs) / len(pairs)
    if share > _MAX_REJECTED:
        yield f"this says little, since {100 * share:.3g} % of the tasks fit on no machine"


def describe_obstacles(arm: str, runs: Sequence[RunResult]) -> Iterator[str]:
    """Yield a clause if the rebalancer of an arm was halted, and one if a budget held back its moves."""
    halts = [run.held_back for run in runs if run.held_back.halt]
    spent = [run.held_back.budgets for run in runs if run.held_back.budgets]
    budgets = MoveObstacles(budgets=dict(sorted(pair for one in spent for pair in one.items())))
    for count, clause in (len(halts), halts and halts[0].describe_halt()), (len(spent), budgets.describe_budgets()):
        if count:
            seeds = f"at {count} of {len(runs)} seeds " if count < len(runs) else ""
            yield f"{seeds}{arm} {clause}"


def _is_much_worse(effect: MetricChange, pairs: RunPairs) -> bool:
    name = effect.metric
    least = _MIN_SECONDS if effect.info.unit == " s" else effect.info.floor or 0.0
    return (
        effect.candidate >= _METRIC_FACTOR * effect.baseline
        and effect.difference >= least
        and _is_mostly_positive(other.metrics[name] - one.metrics[name] for one, other in pairs)
    )


def _is_mostly_positive(differences: Iterable[float]) -> bool:
    """Return whether the positive differences outweigh the negative ones three to one, which noise seldom does."""
    return sum(difference if difference > 0 else 3 * difference for difference in differences) > 0


def _describe_classes(pairs: RunPairs) -> Iterator[str]:
    """Yield a clause for the class of jobs that loses most, and one for the user, if they are much worse off."""
    by_class: dict[tuple[bool, str], list[tuple[JobClassResult, JobClassResult]]] = {}
    for one, other in pairs:
        before = {row.name: row for row in one.classes}
        for row in other.classes:
            if row.name in before:
                by_class.setdefault((row.by == "user", row.name), []).append((before[row.name], row))
    losers: dict[bool, list[tuple[float, str]]] = {False: [], True: []}
    starved: dict[bool, list[tuple[float, str]]] = {False: [], True: []}
    for (is_user, name), rows in by_class.items():
        old, new = (
            sum(row.delay_seconds for row in arm) / sum(row.jobs for row in arm) for arm in zip(*rows, strict=True)
        )
        jobs, running = sum(row.jobs for row, _ in rows), sum(row.running_seconds for row, _ in rows)
        if (
            new >= _CLASS_FACTOR * old
            and new - old >= max(_MIN_SECONDS, _MIN_SHARE * running / jobs)
            and _is_mostly_positive(after.delay_seconds - before.delay_seconds for before, after in rows)
        ):
            # The lost time alone would prefer a broad class, and the ratio alone a single job.
            loss = jobs * (new - old) * math.log1p(new / (old + _MIN_SECONDS))
            clause = f"{name} are delayed by {format_amount(new)} s on average instead of {format_amount(old)} s"
            losers[is_user].append((loss, clause))
        # A horizon cuts off the delays, so in a long queue they hide a class that never runs.
        old, new = (sum(row.running_seconds - row.unfinished_seconds for row in arm) for arm in zip(*rows, strict=True))
        if (
            old >= _CLASS_FACTOR * new
            and old - new >= len(rows) * max(_MIN_SECONDS, _MIN_SHARE * running / jobs)
            and _is_mostly_positive(after.unfinished_seconds - before.unfinished_seconds for before, after in rows)
        ):
            shares = [format_amount(100 * seconds / running) for seconds in (new, old)]
            clause = f"{name} get {shares[0]} % of their running time before the end instead of {shares[1]} %"
            starved[is_user].append(((old - new) ** 2 / old, clause))
    for is_user, delayed in losers.items():
        if clauses := starved[is_user] or delayed:
            yield max(clauses, key=lambda loser: loser[0])[1]
