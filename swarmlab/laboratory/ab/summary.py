"""The sentences that state the verdict of a comparison, with its reason, its price, its aim and its caveats."""

import math
from collections.abc import Sequence

from msgspec.structs import replace

from swarmlab.laboratory.ab.aims import GENERAL_AIMS
from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.gates import GateFigure
from swarmlab.laboratory.ab.metric_changes import BETTER, INCONCLUSIVE, SAME, WORSE, MetricChange
from swarmlab.laboratory.ab.verdict_rule import OPEN_GAIN, TRADE_OFF
from swarmlab.laboratory.experiment.meters.measures import (
    ADVISORY,
    ESTIMATES,
    EXPOSED_NODE,
    EXPOSED_ZONE,
    has_jobs,
)
from swarmlab.plugin_host.discovery.loading import load_installed

#: Maximum number of metrics in the sentence. The tables have the others.
_METRICS = 2
#: From this relative change on, a gain outside the verdict may be what the author has meant.
_GREAT_CHANGE = 0.2
#: Of such gains, these are suggested first: the others often follow from them.
_PREFERRED = ("node_hours", "packing", "nodes_used", "imbalance_cpu", "imbalance_memory", "imbalance_tasks")


def verdict_sentence(
    comparison: Comparison,
    baseline: str,
    *,
    has_windows: bool = False,
    same_tasks: bool = False,
    has_instances: bool = False,
) -> str:
    """Return a text such as `new is worse than old: move count is 12 instead of 3`.

    Its first sentence has the verdict, its reason and what weakens the comparison.
    """
    if not comparison.effects:
        return f"{comparison.candidate} cannot be compared with {baseline}: no seed has results of both."
    more = f"More seeds can decide; try --seeds {comparison.seeds_needed}"
    if has_windows:
        more = "More windows or a longer trace can decide"
    elif has_instances:
        more = f"About {comparison.seeds_needed} instances can decide"
    describe = _undone_sentences if comparison.undone else _gate_sentences if comparison.gates else _metric_sentences
    first, *others = describe(comparison, f"{baseline} on this trace" if same_tasks else baseline, more)
    first += _describe_price(comparison) + _describe_caveats(comparison)
    return f"{'. '.join([first, *others])}."


def with_headline(comparison: Comparison, headline: str) -> Comparison:
    """Return the comparison with its summary: the headline, and a sentence for each large loss."""
    return replace(comparison, headline=headline, summary=" ".join([headline, *_loss_sentences(comparison)]))


def _describe_price(comparison: Comparison) -> str:
    """Return a clause with the moves of both arms, unless they are equal or the sentence has them."""
    moves = next((effect for effect in comparison.effects if effect.metric == "moves"), None)
    if moves is None or not moves.difference or moves in _select_changes(_list_first_changes(comparison)):
        return ""
    new, old = format_apart(moves.candidate, moves.baseline)
    noun = "move" if new == "1" else "moves"
    return f", {'at the cost of' if moves.difference > 0 else 'with'} {new} {noun} instead of {old}"


def _list_first_changes(comparison: Comparison) -> list[MetricChange]:
    """Return the metrics whose changes the first sentence is about."""
    if comparison.undone:
        return [effect for effect in comparison.effects if effect.metric in comparison.undone][:1]
    if comparison.gates:
        effects = [figure.effect for figure in _list_deciding_gates(comparison)]
        return [] if comparison.verdict == SAME and len(effects) > _METRICS else effects
    if comparison.basis == OPEN_GAIN:
        return _list_gains([effect for effect in comparison.effects if effect.metric in comparison.open_gains])
    if comparison.verdict == INCONCLUSIVE:
        return _list_gains(comparison.judged)
    if comparison.verdict == SAME:
        return []
    return [effect for effect in comparison.judged if effect.verdict == comparison.verdict]


def _list_deciding_gates(comparison: Comparison) -> list[GateFigure]:
    wanted = {SAME: "kept", WORSE: "failed"}.get(comparison.verdict, INCONCLUSIVE)
    return [figure for figure in comparison.gate_figures if figure.verdict == wanted]


def with_aim_summary(comparison: Comparison) -> Comparison:
    """Return the comparison with `aim_summary` and its suggestion."""
    aim = comparison.aim
    if aim is None or aim.source == "named":
        return comparison
    words = join_texts([_describe_wanted(name) for name in aim.names])
    # An author who has declared the aim of a strategy that both arms use needs no advice on how to declare one.
    is_authors = bool(aim.owners) and load_installed(shipped=True).strategies.keys().isdisjoint(aim.owners)
    if aim.source == "assumed" and not is_authors:
        origin = f", which is that of {join_texts(aim.owners)}" if aim.owners else ""
        first, other = f"The assumed objective is {words}{origin}", "spread" if "pack" in aim.names else "pack"
        if has_jobs([effect.metric for effect in comparison.effects]):
            other = "wait_seconds_max:lower"
        remedy = f'Name another with --metric, the line aim = "{other}" or the hook swarmlab_measure'
    else:
        origin = f", as declared by {join_texts(aim.owners)}" if aim.owners else ""
        first, remedy = f"The objective is {words}{origin}", "Name another with --metric"
    if aim.beside:
        first += f", and also {join_texts([_describe_wanted(name) for name in aim.beside])}"
    metric, suggestion = _suggest_metric(comparison)
    statement = ". ".join([first, *aim.unusable, remedy]) + "."
    summary = f"{statement} {suggestion}".rstrip()
    return replace(
        comparison, aim_statement=statement, aim_summary=summary, suggested_metric=metric, suggestion=suggestion
    )


def _describe_wanted(aim: str) -> str:
    if aim in GENERAL_AIMS:
        return GENERAL_AIMS[aim].words
    metric, _, better = aim.partition(":")
    return f"a {better} value of {metric}"


def _suggest_metric(comparison: Comparison) -> tuple[str, str]:
    """Return the metric with the largest gain outside the verdict, if there is a great one, and a sentence about it."""
    if any(effect.role == "harm" and effect.counts and effect.verdict == WORSE for effect in comparison.effects):
        return "", ""  # The flag would hide the harm.
    judged = {effect.info.family for effect in comparison.effects if effect.role}
    gains = []
    for effect in comparison.effects:
        if effect.role or effect.metric in (*ADVISORY, *ESTIMATES) or effect.info.family in judged:
            continue
        is_great = effect.difference and (effect.change is None or abs(effect.change) >= _GREAT_CHANGE)
        # These have no direction, and so no verdict.
        is_possible = not effect.better and (effect.is_own or (effect.metric == "nodes_used" and effect.difference < 0))
        if is_great and (effect.verdict == BETTER or is_possible):
            gains.append(effect)
    if not gains:
        return "", ""
    best = min(gains, key=lambda one: (not one.is_own, one.metric not in _PREFERRED, _order_by_change(one)))
    name = best.metric if best.better else f"{best.metric}:{'lower' if best.difference < 0 else 'higher'}"
    return name, f"--metric {name} would judge that {describe_change(best)}."


def summary_lines(comparison: Comparison) -> list[str]:
    """Return the summary with a line for the verdict, and one for each large loss, the aim and each explanation."""
    losses = _loss_sentences(comparison)
    return list(
        filter(
            None,
            [
                comparison.headline,
                *comparison.warnings,
                comparison.possible_loss,
                *losses,
                comparison.aim_summary,
                *comparison.explanations,
            ],
        )
    )


def _loss_sentences(comparison: Comparison) -> list[str]:
    return [f"Caveat: {loss}." for loss in comparison.losses]


def describe_objection(comparison: Comparison, baseline: str, advice: str) -> str:
    """Return the sentence of a verdict whose reason is a clause, and not a list of metrics."""
    return f"{_describe_verdict(comparison, baseline)}: {comparison.reason}{_describe_caveats(comparison)}.{advice}"


def describe_untested(comparison: Comparison, baseline: str) -> str:
    """Return the sentence for a candidate whose code had no occasion to act."""
    clauses = "; ".join(one.describe() for one in comparison.untested)
    return f"{_describe_verdict(comparison, baseline)}: {clauses}{_describe_caveats(comparison)}."


def _describe_verdict(comparison: Comparison, baseline: str) -> str:
    if comparison.verdict == INCONCLUSIVE:
        return f"It is unclear whether {comparison.candidate} is better or worse than {baseline}"
    return f"{comparison.candidate} is {comparison.verdict} than {baseline}"


def _describe_caveats(comparison: Comparison) -> str:
    word = "but" if comparison.verdict in (BETTER, SAME) else "also,"
    clauses = [caveat for caveat in comparison.caveats if caveat not in comparison.losses]
    if comparison.losses and comparison.verdict in (BETTER, SAME):
        first, *others = comparison.losses
        clauses.append(f"{first}{', among other large losses' if others else ''}")
    return f"; {word} {join_texts(clauses, ', and ')}" if clauses else ""


def _undone_sentences(comparison: Comparison, baseline: str, more: str) -> list[str]:
    [effect] = _list_first_changes(comparison)
    verdict, change = _describe_verdict(comparison, baseline), describe_change(effect)
    if comparison.verdict == WORSE:
        return [f"{verdict}, because it leaves more work unfinished: {change}"]
    return [f"{verdict}, because it may leave more work unfinished: {change}", more]


def _metric_sentences(comparison: Comparison, baseline: str, more: str) -> list[str]:
    name, judged = comparison.candidate, comparison.judged
    if comparison.basis in (OPEN_GAIN, TRADE_OFF):
        return _undecided_sentences(comparison, baseline, more)
    if comparison.verdict == SAME:
        if comparison.cannot_differ:
            return [f"{name} cannot differ from {baseline}: {comparison.cannot_differ}"]
        if comparison.fewer_violations:
            return [f"{name} is not worse than {baseline}: {_describe_changes(comparison.fewer_violations)}"]
        if bounds := [_describe_possible_gain(effect) for effect in judged if effect.verdict == INCONCLUSIVE]:
            return [f"{name} equals {baseline} in the objective, and may be better in {join_texts(bounds)}"]
        if comparison.caveats:
            return [f"{name} equals {baseline} in the judged metrics"]
        return [f"{name} is as good as {baseline}: no judged metric differs by an amount that matters"]
    reasons = [effect for effect in judged if effect.verdict == comparison.verdict]
    if comparison.verdict == INCONCLUSIVE:
        verdict, doubt = _describe_verdict(comparison, baseline), _describe_doubt(comparison)
        if gain := _describe_gain_so_far(comparison):
            return [f"{verdict}: {gain}", f"But {doubt}", more]
        return [f"{verdict}: {doubt}", more]
    first = f"{_describe_verdict(comparison, baseline)}: {_describe_changes(reasons)}"
    gains = [effect for effect in judged if effect.verdict == BETTER]
    return [first, f"But {_describe_changes(gains)}"] if comparison.verdict == WORSE and gains else [first]


def _describe_doubt(comparison: Comparison) -> str:
    """Return a clause with the metrics whose loss is not ruled out."""
    doubts = [effect for effect in comparison.judged if effect.metric in comparison.open_losses]
    names = _list_some([effect.info.text for effect in doubts])
    text = f"a loss in {names or 'the judged metrics'} is not ruled out"
    if doubts and all(effect.rare_seeds for effect in doubts):
        text += f", since only {max(effect.rare_seeds for effect in doubts)} of {comparison.seeds} runs differ"
    return text


def _list_gains(effects: Sequence[MetricChange]) -> list[MetricChange]:
    """Return the certain gains, or else the relevant ones that are not significant."""
    certain = [effect for effect in effects if effect.verdict == BETTER]
    return certain or [effect for effect in effects if effect.may_be_better and effect.gain >= effect.floor]


def _describe_gain_so_far(comparison: Comparison) -> str:
    gains = _list_first_changes(comparison)
    is_open = any(effect.verdict != BETTER for effect in gains)
    return _describe_changes(gains) + (", which is not statistically significant" if is_open else "")


def _undecided_sentences(comparison: Comparison, baseline: str, more: str) -> list[str]:
    """Return the sentences for a trade-off, or for a gain that is not decided."""
    verdict, effects = _describe_verdict(comparison, baseline), comparison.judged
    losses = _describe_changes([effect for effect in effects if effect.verdict == WORSE])
    if comparison.basis == TRADE_OFF:
        gains = _describe_changes([effect for effect in effects if effect.verdict == BETTER])
        first = f"{comparison.candidate} is a trade-off against {baseline}: {gains}, but {losses}"
        return [first, "Choose with --metric which of them decides"]
    if not any(effect.role and effect.verdict == WORSE for effect in comparison.effects):
        bounds = [_describe_possible_gain(effect) for effect in effects if effect.metric in comparison.open_gains]
        gain = _describe_gain_so_far(comparison) or join_texts(bounds)
        return [f"{comparison.candidate} is not worse than {baseline}, and may be better: {gain}", more]
    gain = _describe_gain_so_far(comparison) or f"it may be better in {join_texts(comparison.open_gains)}"
    return [f"{verdict}: {gain}", *([f"But {losses}"] if losses else []), more]


def _describe_possible_gain(effect: MetricChange) -> str:
    """Return the best end of a metric's interval, such as `nodes_used by up to 7.8 %`."""
    effect = effect.without_vague_ratio()
    share, amount = (effect.change_low, effect.low) if effect.better == "lower" else (effect.change_high, effect.high)
    if share is not None:
        return f"{effect.metric} by up to {100 * abs(share):.1f} %"
    if amount is None:
        return describe_change(effect)
    return f"{effect.metric} by up to {format_amount(abs(amount))}"


def describe_possible_loss(comparison: Comparison) -> str:
    """Return `Comparison.possible_loss`: the worst end among the intervals that leave the verdict open."""
    effects = [one for one in comparison.judged if one.metric in comparison.open_losses or one.verdict == WORSE]
    if comparison.gates:
        effects = [one.effect for one in comparison.gate_figures if one.verdict == INCONCLUSIVE]
    effects = [one.without_vague_ratio() for one in effects if _includes_loss(one)]
    if comparison.verdict != INCONCLUSIVE or not effects:
        return ""
    effect = max(effects, key=_measure_worst_end)
    share, amount = _find_worst_end(effect)
    name, info = effect.info.text, effect.info
    if amount is None:
        return f"Too few seeds differ to bound the loss: {name} is worse at {effect.worse_seeds} of {comparison.seeds}."
    if effect.metric in (EXPOSED_NODE, EXPOSED_ZONE) and not effect.is_own:
        share, amount = None, min(amount, 1.0 - effect.baseline)  # At worst, all services are exposed.
    unit = " percentage points" if info.unit == " %" else info.unit
    size = f"{format_amount(info.factor * abs(amount))}{unit}"
    if share is not None:
        size = f"{format_amount(100 * abs(share))} %"
    unbounded = [one.info.text for one in effects if _find_worst_end(one)[1] is None]
    rest = f" Too few seeds differ to bound {_list_some(unbounded)}." if unbounded else ""
    if effect.verdict == WORSE:
        return f"The loss in {name} is significant, and may reach {size}.{rest}"
    return f"Largest loss that is not ruled out: {name} may be worse by {size}.{rest}"


def _find_worst_end(effect: MetricChange) -> tuple[float | None, float | None]:
    """Return that end of the relative interval, and of the absolute one."""
    return (effect.change_high, effect.high) if effect.better == "lower" else (effect.change_low, effect.low)


def _measure_worst_end(effect: MetricChange) -> float:
    """Return its size as a share of the baseline. An end without a bound comes last."""
    share, amount = _find_worst_end(effect)
    if amount is None:
        return -1.0
    if share is not None:
        return abs(share)
    return abs(amount / effect.baseline) if effect.baseline else math.inf


def _includes_loss(effect: MetricChange) -> bool:
    if effect.low is None or effect.high is None:
        return bool(effect.worse_seeds)
    return effect.high > 0.0 if effect.better == "lower" else effect.low < 0.0


def _list_some(names: Sequence[str]) -> str:
    rest = names[_METRICS:]
    return join_texts([*names[:_METRICS], f"{len(rest)} more"] if rest else names)


def _gate_sentences(comparison: Comparison, baseline: str, more: str) -> list[str]:
    name, figures = comparison.candidate, _list_deciding_gates(comparison)
    limits = [figure.gate.text for figure in figures]
    changes = _describe_changes([figure.effect for figure in figures])
    if comparison.verdict == SAME:
        if len(limits) > _METRICS:
            return [f"{name} passes all {len(limits)} thresholds against {baseline}"]
        return [f"{name} passes {join_texts(limits)} against {baseline}: {changes}"]
    if comparison.verdict == WORSE:
        return [f"{name} fails {join_texts(limits)} against {baseline}: {changes}"]
    unclear = f"It is unclear whether {name} passes {join_texts(limits)} against {baseline}: {changes}"
    return [unclear, more]


def _describe_changes(effects: Sequence[MetricChange]) -> str:
    return join_texts([describe_change(effect) for effect in _select_changes(effects)])


def _select_changes(effects: Sequence[MetricChange]) -> list[MetricChange]:
    """Return one metric of each kind, at most `_METRICS`, custom metrics and the largest changes first."""
    kinds: dict[str, MetricChange] = {}
    for effect in sorted(effects, key=lambda one: (not one.is_own, _order_by_change(one))):
        kinds.setdefault(effect.info.kind, effect)
    return list(kinds.values())[:_METRICS]


def _order_by_change(effect: MetricChange) -> float:
    return -abs(effect.change) if effect.change is not None else float("-inf")


def mark_bound(text: str, effect: MetricChange, arm: str) -> str:
    """Return the text of the mean of "baseline" or "candidate", with a sign if it is a lower bound."""
    return f">= {text}" if arm in effect.lower_bounds else text


def describe_main_change(comparison: Comparison) -> str:
    """Return the first change that the verdict quotes, or else the largest of the objective; empty without results."""
    objective = [effect for effect in comparison.judged if effect.role == "aim"] or comparison.judged
    changed = [effect for effect in objective if effect.difference]
    effects = _select_changes(_list_first_changes(comparison) or changed or objective)
    return describe_change(effects[0]) if effects else ""


def describe_change(effect: MetricChange) -> str:
    """Return the change of a metric in words, such as `move count is 12 instead of 3`."""
    info = effect.info
    new, old = format_apart(info.factor * effect.candidate, info.factor * effect.baseline)
    new, old = mark_bound(new, effect, "candidate"), mark_bound(old, effect, "baseline")
    contrast = "in both arms" if new == old else f"instead of {old}{info.unit}"
    return f"{effect.info.text} is {new}{info.unit} {contrast}"


def format_apart(new: float, old: float) -> tuple[str, str]:
    """Return `format_amount` of both, with as many more digits as it takes to show that they differ."""
    usual = format_amount(new), format_amount(old)
    finer = ((f"{new:,.{digits}f}", f"{old:,.{digits}f}") for digits in range(1, 10))
    return next((pair for pair in (usual, *finer) if pair[0] != pair[1]), usual)


def format_amount(value: float) -> str:
    """Format a number for a sentence: with three digits, or as a whole number from 100 on."""
    return f"{value:,.0f}" if abs(value) >= 100 else f"{round(value, 12):.3g}"  # Rounding errors count as 0.


def join_texts(texts: Sequence[str], last: str = " and ") -> str:
    """Return `a, b and c`."""
    return last.join([", ".join(texts[:-1]), texts[-1]] if len(texts) > 1 else texts)
