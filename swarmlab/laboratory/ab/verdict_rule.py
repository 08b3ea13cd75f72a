"""The rule for verdicts: the aim decides, harm counts, and moves are a price that decides only without a gain."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from swarmlab.laboratory.ab.aims import AimLevels
from swarmlab.laboratory.ab.metric_changes import (
    BETTER,
    INCONCLUSIVE,
    SAME,
    WORSE,
    MetricChange,
    MetricPairs,
    to_columns,
)
from swarmlab.laboratory.experiment.meters.measures import (
    EXCESS,
    EXPOSED_NODE,
    LOST_WORK,
    UNDONE_FLOOR,
    UNDONE_WORK,
    VIOLATIONS,
    has_jobs,
)

#: Values of `Ruling.basis`. Only the price differs; a gain that would change the verdict is not decided yet;
#: the metrics of one aim contradict each other.
BY_PRICE, OPEN_GAIN, TRADE_OFF = "price", "undecided gain", "trade-off"
#: Restarts are no harm, since they mostly show which nodes happen to fail.
PRICES = ("moves", "restarts")
#: Further share of undone work that rules out "better" and "same", even if it may be chance.
_DOUBTFUL_UNDONE = 0.01
#: Further share of undone work that is "worse" with any number of seeds, if no seed has less.
_PLAIN_UNDONE = 0.1


class Ruling(NamedTuple):
    """A verdict, and what it rests on."""

    verdict: str
    #: Lists the metrics that decide it.
    reason: str
    #: The metrics that affect it.
    judged: Sequence[MetricChange]
    #: Empty if gains or losses in the aim or in harm decide.
    basis: str = ""
    #: With `OPEN_GAIN`: the metrics that may be better.
    open_gains: tuple[str, ...] = ()
    #: The reason for readers, if the released wording of `reason` is another.
    reader_reason: str = ""


def rule_inconclusive(subject: str, judged: Sequence[MetricChange] = ()) -> Ruling:
    """Return the ruling that more seeds are needed for these metrics or thresholds."""
    return Ruling(INCONCLUSIVE, f"{INCONCLUSIVE}: {subject}", judged, reader_reason=f"not enough evidence on {subject}")


def list_harms(*, has_jobs: bool) -> list[AimLevels]:
    """Return what counts beside each aim that the user has not named."""
    # A queue decides which jobs wait, so their longest waits are a caveat.
    names = (*LOST_WORK, "unmet", VIOLATIONS, *(() if has_jobs else ("pending_seconds_p99",)))
    # Nodes with more tasks may lack more, and nodes that lack less may be overloaded for longer.
    return [*([[name]] for name in names), [LOST_WORK, EXCESS], [LOST_WORK, EXCESS, ["overloaded_time"]]]


def is_only_interrupted(effects: Sequence[MetricChange]) -> bool:
    """Return whether tasks of the candidate are down for longer only by its price, and not for lack of a node."""
    waits = [effect for effect in effects if effect.metric in ("pending_seconds_p99", *LOST_WORK)]
    pays = any(effect.metric in PRICES and effect.worse_seeds for effect in effects)
    return pays and all(effect.difference < effect.floor for effect in waits)


def list_prices(effects: Sequence[MetricChange]) -> list[MetricChange]:
    """Return the disruption that may decide. Chance chooses the tasks that a failure hits, so that is no doubt."""
    preempts = any(effect.metric == "preemptions" and effect.worse_seeds for effect in effects)
    prices = []
    for effect in effects:
        is_by_failures = effect.metric == "restarts" and effect.baseline > effect.floor and not preempts
        if effect.role == "price" and not (is_by_failures and effect.verdict == INCONCLUSIVE):
            prices.append(effect)
    return prices


def apply_rule(
    effects: Mapping[str, MetricChange],
    wanted: Sequence[AimLevels],
    prices: Sequence[MetricChange],
    side_effects: Sequence[MetricChange],
) -> Ruling:
    """Return the verdict on a candidate, apart from gates and from `judge_undone_work`.

    Args:
        effects: {metric: its change}
        wanted: The aims and the harms. The candidate must lose in none of them.
        prices: What it may pay for a gain.
        side_effects: Metrics that make no candidate better, but whose gain is worth the price.
    """
    rulings = [
        _weigh_levels([[effects[name] for name in level if name in effects] for level in levels]) for levels in wanted
    ]
    judged = [one for one in effects.values() if any(one in ruling.judged for ruling in rulings)]
    decided = _combine([one for one in judged if any(one in each.judged for each in rulings if not each.basis)])
    if decided.verdict == WORSE:
        return decided._replace(judged=judged)
    if undecided := next((ruling for ruling in rulings if ruling.basis), None):
        return undecided._replace(judged=judged)
    if _with_verdict(judged, BETTER):
        return decided
    ruling = _weigh_price(decided, prices, side_effects)
    return _weigh_open_gains(ruling) if ruling.verdict == SAME else ruling


def _weigh_open_gains(ruling: Ruling) -> Ruling:
    """Return the ruling on a candidate that is not worse. Outside the aim, only a relevant mean gain keeps it open."""
    undecided = _with_verdict(ruling.judged, INCONCLUSIVE)
    if hopes := [effect for effect in undecided if effect.role == "aim" or effect.gain >= effect.floor]:
        names = tuple(effect.metric for effect in hopes)
        return Ruling(INCONCLUSIVE, f"not worse; may be better: {_list(hopes)}", ruling.judged, OPEN_GAIN, names)
    return ruling._replace(reason=f"not worse; may be better: {_list(undecided)}") if undecided else ruling


def _weigh_levels(levels: Sequence[Sequence[MetricChange]]) -> Ruling:
    """Return the ruling on one aim."""
    effects = [effect for level in levels for effect in level]
    ruling = _combine(effects)
    if _with_verdict(effects, BETTER):
        fears: list[MetricChange] = []
        exposure = [effect for effect in effects if effect.metric == EXPOSED_NODE]
        for level in levels:
            gains, losses = _with_verdict(level, BETTER), _with_verdict(level, WORSE)
            # An even load does not make up for services that one failure would stop, nor the reverse.
            peers = [] if any(gain.metric in LOST_WORK for gain in gains) else exposure
            if _with_verdict(peers, WORSE) or (gains and gains == exposure and ruling.verdict == WORSE):
                break
            # Such a loss would make it a trade-off, once it is certain.
            fears += [effect for effect in level if effect.may_be_worse and -effect.gain >= effect.floor]
            fears += [effect for effect in peers if effect.may_be_worse and effect.gain < 0]  # It may be rare.
            if gains and not losses:
                return _combine([one for one in effects if one.verdict in (BETTER, SAME) or one in fears])
            if losses and not gains:
                break
        won, lost = _list(_with_verdict(effects, BETTER)), _list(_with_verdict(effects, WORSE))
        for_readers = f"{TRADE_OFF}: gains in {won}, but loses in {lost}"
        return Ruling(INCONCLUSIVE, f"{TRADE_OFF}: {ruling.reason}", effects, TRADE_OFF, reader_reason=for_readers)
    hopes = [effect for effect in effects if effect.may_be_better and effect.gain >= effect.floor]
    if hopes and ruling.verdict == WORSE:
        return _await_gains(hopes, ruling.reason, effects)
    return ruling


def _weigh_price(ruling: Ruling, prices: Sequence[MetricChange], side_effects: Sequence[MetricChange]) -> Ruling:
    """Return the ruling on a candidate that neither gains nor loses for certain."""
    if paid := _with_verdict(prices, WORSE):
        if _with_verdict([*side_effects, *prices], BETTER):
            return ruling
        if hopes := [effect for effect in (*ruling.judged, *side_effects) if effect.may_be_better]:
            for_readers = _await_gains(hopes, f"more disruption: {_list(paid)}", ruling.judged)
            return _await_gains(hopes, f"price: {_list(paid)}", ruling.judged)._replace(
                reader_reason=for_readers.reason
            )
    ruling = _combine([*ruling.judged, *prices])
    return ruling._replace(basis=BY_PRICE) if ruling.verdict in (BETTER, WORSE) else ruling


def _await_gains(hopes: Sequence[MetricChange], loss: str, judged: Sequence[MetricChange]) -> Ruling:
    names = tuple(dict.fromkeys(effect.metric for effect in hopes))
    return Ruling(INCONCLUSIVE, f"may be better: {', '.join(names)}; {loss}", judged, OPEN_GAIN, names)


def _combine(effects: Sequence[MetricChange]) -> Ruling:
    """Return the ruling on metrics of equal weight: worse if any is, inconclusive if any may be."""
    gains, losses = _with_verdict(effects, BETTER), _with_verdict(effects, WORSE)
    parts = [f"{word}: {_list(some)}" for word, some in ((WORSE, losses), (BETTER, gains)) if some]
    if not effects:
        return Ruling(INCONCLUSIVE, "no metric to compare", effects)
    if losses:
        return Ruling(WORSE, "; ".join(parts), effects)
    if doubts := [effect for effect in effects if _is_doubtful(effect, beside_gain=bool(gains))]:
        return rule_inconclusive("; ".join([_list(doubts), *parts]), effects)
    if gains:
        return Ruling(BETTER, parts[0], effects)
    return Ruling(SAME, "no relevant difference", effects)


def _is_doubtful(effect: MetricChange, *, beside_gain: bool) -> bool:
    """Return whether a loss that is not ruled out leaves the verdict open."""
    if effect.role == "harm" and beside_gain and effect.is_probable_gain:
        return False  # Large gains at some seeds widen the interval at both ends.
    return effect.is_open_loss


def _with_verdict(effects: Sequence[MetricChange], verdict: str) -> list[MetricChange]:
    return [effect for effect in effects if effect.verdict == verdict]


def _list(effects: Sequence[MetricChange]) -> str:
    return ", ".join(effect.metric for effect in effects)


def judge_undone_work(pairs: MetricPairs, effects: Sequence[MetricChange], *, has_horizon: bool) -> dict[str, str]:
    """Return {metric of undone work: "worse" or "inconclusive"} for those that count against the candidate.

    It reads neither the floors nor the directions that the user has set.
    """
    verdicts = {}
    for effect in effects:
        if effect.metric not in UNDONE_WORK or effect.difference <= 0.0:
            continue
        base, other = to_columns(pairs, [effect.metric])
        # Where a run is cut off, chance decides what is left. Elsewhere, one job that never ends is proof enough.
        is_proof = effect.metric == "rejected" or (
            effect.metric == "unfinished_work" and (not base.any() or (has_jobs(pairs[0][0]) and not has_horizon))
        )
        is_plain = (is_proof or effect.difference >= _PLAIN_UNDONE) and bool((other >= base).all())
        is_significant = effect.low is not None and effect.low > 0.0
        # Each restart leaves a little demand unserved.
        is_new = not base.any() and effect.metric != "unserved_waiting"
        if is_plain or (is_significant and (is_new or effect.difference >= UNDONE_FLOOR)):
            verdicts[effect.metric] = WORSE
        elif effect.difference >= _DOUBTFUL_UNDONE:
            verdicts[effect.metric] = INCONCLUSIVE
    if verdicts.get("unfinished_work") == WORSE and verdicts.get("unfinished") == INCONCLUSIVE and not has_horizon:
        verdicts["unfinished"] = WORSE  # It counts the same jobs.
    return verdicts
