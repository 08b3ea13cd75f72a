"""Joins the comparisons of one candidate with several baselines. The worst verdict counts."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.metric_changes import BETTER, INCONCLUSIVE, SAME, WORSE, MetricChange
from swarmlab.laboratory.ab.summary import join_texts

#: {verdict: how a candidate stands to a baseline}, the worst first.
_RELATIONS = {WORSE: "worse than", INCONCLUSIVE: "inconclusive against", SAME: "no worse than", BETTER: "better than"}
#: The same if gates decide.
_GATE_RELATIONS = {WORSE: "fails against", INCONCLUSIVE: "inconclusive against", SAME: "passes against"}


def worst_verdict(verdicts: Iterable[str]) -> str:
    """Return the verdict that counts for several baselines, candidates or workloads."""
    return min(verdicts, key=list(_RELATIONS).index)


def join_baselines(comparisons: Sequence[Comparison]) -> Comparison:
    """Return the comparison with the worst verdict, among equals with the strongest baseline. It has the others."""
    ranked, _ = _rank_baselines(comparisons)
    verdict = worst_verdict(one.verdict for one in ranked)
    deciding = next(one for one in ranked if one.verdict == verdict)
    return replace(deciding, other_baselines=tuple(one for one in ranked if one is not deciding))


def describe_strongest(comparison: Comparison) -> str:
    """Return a sentence that names the baselines with the best mean; empty if no metric ranks them."""
    ranked, effects = _rank_baselines(comparison.by_baseline)
    if not effects:
        return ""
    best = [one.baseline for one, own in zip(ranked, effects, strict=True) if own.baseline == effects[0].baseline]
    metric = effects[0].info.text
    return f"Strongest baseline by {metric}: {join_texts(best)}{' (tied)' if best[1:] else ''}."


def describe_standing(comparison: Comparison) -> str:
    """Return the verdicts against all baselines, such as `mine: worse than kube; better than spread and random.`."""
    parts = [
        f"{words} {join_texts(names)}"
        for verdict, words in (_GATE_RELATIONS if comparison.gates else _RELATIONS).items()
        if (names := [one.baseline for one in comparison.by_baseline if one.verdict == verdict])
    ]
    return f"{comparison.candidate}: {'; '.join(parts)}."


def _rank_baselines(comparisons: Sequence[Comparison]) -> tuple[Sequence[Comparison], Sequence[MetricChange]]:
    """Return the comparisons, the strongest baseline first, and the metric that ranks them in each.

    That is the first metric of the gates or the objective in which the baselines differ.
    """
    first, tables = comparisons[0], [{effect.metric: effect for effect in one.effects} for one in comparisons]
    judged = {effect.metric for one in comparisons for effect in one.judged}
    objective = [effect for effect in first.effects if effect.role == "aim" and effect.metric in judged]
    named = [name.partition(":")[0] for name in first.aim.names] if first.aim else []
    objective.sort(key=lambda effect: [*named, effect.metric].index(effect.metric))
    columns = [
        [table[effect.metric] for table in tables]
        for effect in [figure.effect for figure in first.gate_figures] or objective
        if effect.better and all(effect.metric in table for table in tables)
    ]
    if not columns:
        return comparisons, ()
    effects = max(columns, key=lambda own: (len({one.baseline for one in own}) > 1, own[0].difference != 0))
    order = sorted(range(len(effects)), key=lambda at: effects[at].baseline, reverse=effects[0].better == "higher")
    return [comparisons[at] for at in order], [effects[at] for at in order]
