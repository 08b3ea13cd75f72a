"""The sentence that states the verdict of a comparison, with its reason and its caveats."""

from collections.abc import Sequence

from swarmlab.laboratory.ab.comparison import BETTER, INCONCLUSIVE, SAME, WORSE, Comparison, MetricChange
from swarmlab.laboratory.experiment.measures import describe_metric, metric_info

#: Maximum number of metrics in the sentence. The tables have the others.
_METRICS = 2


def verdict_sentence(
    comparison: Comparison, baseline: str, *, has_windows: bool = False, same_tasks: bool = False
) -> str:
    """Return a text such as `new is worse than old: the number of moved tasks is 12 instead of 3`.

    Its first sentence has the verdict, its reason and what weakens the comparison. Each large loss has a further one.
    """
    if not comparison.effects:
        return f"{comparison.candidate} cannot be compared with {baseline}: no seed has results of both."
    more = "windows or a longer trace" if has_windows else "seeds"
    describe = _undone_sentences if comparison.undone else _gate_sentences if comparison.gates else _metric_sentences
    first, *others = describe(comparison, f"{baseline} on this trace" if same_tasks else baseline, more)
    sentences = [first + _describe_caveats(comparison), *others]
    for effect in comparison.effects:
        if effect.metric == "moves" and effect.difference and describe_change(effect) not in " ".join(sentences):
            subject = "For that, it" if comparison.verdict == BETTER and effect.difference > 0 else "It"
            new, old = format_amount(effect.candidate), format_amount(effect.baseline)
            sentences.insert(1, f"{subject} moves {new} task{'s' * (new != '1')} instead of {old}")
    return " ".join([f"{'. '.join(sentences)}.", *_loss_sentences(comparison)])


def summary_lines(comparison: Comparison) -> list[str]:
    """Return the summary with a line for the verdict, and one for each large loss and each explanation."""
    losses = _loss_sentences(comparison)
    return [comparison.summary.removesuffix(" ".join(losses)).rstrip(), *losses, *comparison.explanations]


def _loss_sentences(comparison: Comparison) -> list[str]:
    return [f"Caveat: {loss}." for loss in comparison.losses]


def describe_objection(comparison: Comparison, baseline: str, advice: str) -> str:
    """Return the sentence of a verdict whose reason is a clause, and not a list of metrics."""
    first = f"{_describe_verdict(comparison, baseline)}: {comparison.reason}{_describe_caveats(comparison)}.{advice}"
    return " ".join([first, *_loss_sentences(comparison)])


def _describe_verdict(comparison: Comparison, baseline: str) -> str:
    if comparison.verdict == INCONCLUSIVE:
        return f"It is unclear whether {comparison.candidate} is better or worse than {baseline}"
    return f"{comparison.candidate} is {comparison.verdict} than {baseline}"


def _describe_caveats(comparison: Comparison) -> str:
    word = "but" if comparison.verdict in (BETTER, SAME) else "also,"
    clauses = [caveat for caveat in comparison.caveats if caveat not in comparison.losses]
    if comparison.losses and comparison.verdict in (BETTER, SAME):
        clauses.append(f"it has {'large losses' if comparison.losses[1:] else 'a large loss'}")
    return f"; {word} {join_texts(clauses, ', and ')}" if clauses else ""


def _undone_sentences(comparison: Comparison, baseline: str, more: str) -> list[str]:
    effect = next(effect for effect in comparison.effects if effect.metric in comparison.undone)
    verdict, change = _describe_verdict(comparison, baseline), describe_change(effect)
    if comparison.verdict == WORSE:
        return [f"{verdict}, because it leaves more work undone: {change}"]
    return [f"{verdict}, because it may leave more work undone: {change}", f"More {more} are needed"]


def _metric_sentences(comparison: Comparison, baseline: str, more: str) -> list[str]:
    name, judged = comparison.candidate, comparison.judged
    if comparison.verdict == SAME:
        if maybe := [_describe_possible_gain(effect) for effect in judged if effect.verdict == INCONCLUSIVE]:
            return [
                f"{name} is not worse than {baseline}, and may be better: {join_texts(maybe)}",
                f"More {more} can decide",
            ]
        if comparison.caveats:
            return [f"{name} equals {baseline} in the judged metrics"]
        return [f"{name} is as good as {baseline}: no judged metric differs by an amount that matters"]
    reasons = [effect for effect in judged if effect.verdict == comparison.verdict]
    if comparison.verdict == INCONCLUSIVE:
        names = ", ".join(effect.metric for effect in reasons) or "the judged metrics"
        if reasons and all(effect.rare_seeds for effect in reasons):
            names += (
                f", since only {max(effect.rare_seeds for effect in reasons)} of {comparison.seeds} showed a difference"
            )
        return [f"{_describe_verdict(comparison, baseline)}: more {more} are needed for {names}"]
    first = f"{_describe_verdict(comparison, baseline)}: {_describe_changes(reasons)}"
    gains = [effect for effect in judged if effect.verdict == BETTER]
    return [first, f"But {_describe_changes(gains)}"] if comparison.verdict == WORSE and gains else [first]


def _describe_possible_gain(effect: MetricChange) -> str:
    """Return the best end of a metric's interval, such as `nodes_used by up to 7.8 %`."""
    share, amount = (effect.change_low, effect.low) if effect.better == "lower" else (effect.change_high, effect.high)
    if share is not None:
        return f"{effect.metric} by up to {100 * abs(share):.1f} %"
    return effect.metric if amount is None else f"{effect.metric} by up to {format_amount(abs(amount))}"


def _gate_sentences(comparison: Comparison, baseline: str, more: str) -> list[str]:
    name = comparison.candidate
    wanted = {SAME: "kept", WORSE: "failed"}.get(comparison.verdict, INCONCLUSIVE)
    figures = [figure for figure in comparison.gate_figures if figure.verdict == wanted]
    limits = [figure.gate.text for figure in figures]
    changes = _describe_changes([figure.effect for figure in figures])
    if comparison.verdict == SAME:
        if len(limits) > _METRICS:
            return [f"{name} keeps all {len(limits)} limits against {baseline}"]
        return [f"{name} keeps {join_texts(limits)} against {baseline}: {changes}"]
    if comparison.verdict == WORSE:
        return [f"{name} breaks {join_texts(limits)} against {baseline}: {changes}"]
    unclear = f"It is unclear whether {name} keeps {join_texts(limits)} against {baseline}: {changes}"
    return [unclear, f"More {more} are needed"]


def _describe_changes(effects: Sequence[MetricChange]) -> str:
    """Describe one metric of each kind, at most `_METRICS`, those with the largest relative change first."""
    kinds: dict[str, MetricChange] = {}
    for effect in sorted(effects, key=lambda one: -abs(one.change) if one.change is not None else float("-inf")):
        kinds.setdefault(effect.metric.partition("_")[0], effect)
    return join_texts([describe_change(effect) for effect in list(kinds.values())[:_METRICS]])


def describe_change(effect: MetricChange) -> str:
    """Return the change of a metric in words, such as `the number of moved tasks is 12 instead of 3`."""
    info = metric_info(effect.metric, is_own=effect.is_own)
    new, old = (format_amount(info.factor * value) for value in (effect.candidate, effect.baseline))
    return f"{describe_metric(effect.metric, is_own=effect.is_own)} is {new}{info.unit} instead of {old}{info.unit}"


def format_amount(value: float) -> str:
    """Format a number for a sentence: with three digits, or as a whole number from 100 on."""
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def join_texts(texts: Sequence[str], last: str = " and ") -> str:
    """Return `a, b and c`."""
    return last.join([", ".join(texts[:-1]), texts[-1]] if len(texts) > 1 else texts)
