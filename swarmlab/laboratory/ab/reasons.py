"""The sentences that explain a verdict: the first placement in which two arms differ, waits, and overload."""

import heapq
import re
from collections import OrderedDict, defaultdict, deque
from collections.abc import Iterable, Sequence
from itertools import repeat

from swarmlab import api
from swarmlab.api.quantities import format_duration, natural_sort_key
from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.metric_changes import BETTER, WORSE
from swarmlab.laboratory.ab.summary import join_texts
from swarmlab.laboratory.experiment.meters.measures import OVERLOAD
from swarmlab.laboratory.experiment.meters.reason_recorder import RecordedPlacement, read_placements
from swarmlab.laboratory.experiment.runs import Arm, RunReasons, RunResult, WaitCause

#: Equal placements at most this far apart are the same decision, since any further message shifts the later ones a
#: little. Shorter waits are not named either.
_TOLERANCE_SECONDS = 1.0
#: An arm waits longer than the other from this factor on.
_LONGER = 1.05
#: Most nodes or services that a sentence names together.
_NAMED = 3


class DifferenceFinder:
    """Finds the first difference of each candidate from the baseline, at the lowest seed that has one."""

    def __init__(self, arms: Sequence[Arm]) -> None:
        self._baseline, *self._candidates = arms
        #: {seed: {arm: its record, if it has one}}, until all arms have run the seed.
        self._open: dict[int, dict[str, RunReasons | None]] = {}
        #: {candidate: (seed, description)}
        self._found: dict[str, tuple[int, str]] = {}

    def add(self, arm: str, seed: int, reasons: RunReasons | None) -> None:
        """Add a run, in any order. A failed one has no record."""
        runs, baseline = self._open.setdefault(seed, {}), self._baseline
        runs[arm] = reasons
        for candidate in self._candidates:
            name = candidate.name
            old, new = runs.get(baseline.name), runs.get(name)
            is_needed = arm in (baseline.name, name) and (name not in self._found or seed < self._found[name][0])
            if (
                is_needed
                and old
                and new
                and (text := describe_difference((new, old), (candidate.label, baseline.label)))
            ):
                self._found[name] = seed, text
        if len(runs) > len(self._candidates):
            del self._open[seed]

    def describe(self, candidate: str) -> str:
        """Return the sentence about a candidate; empty if no difference was found."""
        seed, text = self._found.get(candidate, (0, ""))
        return text and f"The first difference at seed {seed} comes {text}."


def describe_difference(runs: Sequence[RunReasons], names: Sequence[str]) -> str:
    """Return when and how the placements of two runs first differ; empty if they do not."""
    if runs[0].placements == runs[1].placements or not (unmatched := _find_unmatched(runs)):
        return ""
    first, leader = unmatched[0]

    def is_alike(one: RecordedPlacement) -> bool:
        return (one.owner, one.task, bool(one.source)) == (first.owner, first.task, bool(first.source))

    sides = [[one for one, side in unmatched if side == wanted and is_alike(one)] for wanted in (0, 1)]
    when = f"after {_format_seconds(first.seconds)}"
    if all(sides):
        if bool(sides[0][0].hostname) != bool(sides[1][0].hostname):
            return ""  # Only one arm has a pool, so the records cannot be compared.
        new, old = map(_describe_placements, sides)
        return f"{when}: {names[0]} {new}, where {names[1]} {old}"
    others = filter(is_alike, read_placements(runs[1 - leader]))
    later = next((one for one in others if one.seconds > first.seconds + _TOLERANCE_SECONDS), None)
    rest = "does not"
    if later is not None and not first.source:
        is_replica = not first.task and not first.owner.startswith("job ")
        rest = f"{'places the next one' if is_replica else 'does so'} only after "
        rest += _format_seconds(later.seconds) + (f", on {later.hostname}" if later.hostname else "")
    return f"{when}: {names[leader]} {_describe_placements(sides[leader])}, and {names[1 - leader]} {rest}"


def _find_unmatched(runs: Sequence[RunReasons]) -> list[tuple[RecordedPlacement, int]]:
    """Return (placement, index of its run) of the first one that the other run lacks, and of those just after it."""
    streams = [zip(read_placements(run), repeat(side)) for side, run in enumerate(runs)]
    unmatched: OrderedDict[int, tuple[RecordedPlacement, int]] = OrderedDict()
    #: {placement without its time: its keys in `unmatched`}. All of them belong to one run.
    numbers: dict[tuple[str, ...], deque[int]] = {}
    for number, (placement, side) in enumerate(heapq.merge(*streams, key=lambda pair: pair[0].seconds)):
        if unmatched and placement.seconds > next(iter(unmatched.values()))[0].seconds + _TOLERANCE_SECONDS:
            break
        equal = numbers.setdefault(placement[1:], deque())
        if equal and unmatched[equal[0]][1] != side:
            del unmatched[equal.popleft()]
            if not equal:
                del numbers[placement[1:]]
        else:
            equal.append(number)
            unmatched[number] = placement, side
    return list(unmatched.values())


def _describe_placements(placements: Sequence[RecordedPlacement]) -> str:
    """Return a text such as `puts 2 tasks of web on w1 and w2`."""
    first = placements[0]
    if not first.hostname:
        return f"starts {first.owner}"
    tasks = f"{f'{len(placements):,} tasks' if placements[1:] else 'a task'} of {_name_service(first.owner)}"
    targets = _list_nodes(one.hostname for one in placements)
    if first.source:
        return f"moves {tasks} from {_list_nodes(one.source for one in placements)} to {targets}"
    return f"puts {tasks} on {targets}"


def _list_nodes(names: Iterable[str]) -> str:
    return _list_names(sorted(dict.fromkeys(names), key=natural_sort_key))


def _list_names(names: Sequence[str]) -> str:
    return join_texts(names if len(names) <= _NAMED + 1 else [*names[:_NAMED], "others"])


def _format_seconds(seconds: float) -> str:
    return format_duration(round(10 * seconds) * api.SECOND // 10)


def describe_waits(pairs: Sequence[tuple[RunResult, RunResult]], names: Sequence[str]) -> str:
    """Return the commonest cause of the waits; empty if no task waits. `pairs` and `names` have the baseline first.

    If one arm waits longer, it is the cause that adds most to its waits: one that both arms share explains nothing.
    """
    waits = [[wait for pair in pairs if (reasons := pair[side].reasons) for wait in reasons.waits] for side in (0, 1)]
    totals = [sum(wait.seconds for wait in own) for own in waits]
    side = int(totals[1] >= totals[0])
    if totals[side] < _TOLERANCE_SECONDS:
        return ""
    is_longer = totals[side] >= _LONGER * totals[1 - side]
    #: {cause without its numbers of nodes: {owner: seconds}}
    causes = defaultdict[api.PendingCause | str, dict[str, float]](dict)
    for sign, own in (1, waits[side]), (-1, waits[1 - side] if is_longer else ()):
        for wait in own:
            owners = causes[_without_counts(wait)]
            owners[wait.owner] = owners.get(wait.owner, 0.0) + sign * wait.seconds
    cause, owners = max(causes.items(), key=lambda item: sum(item[1].values()))
    longest = [
        owner for owner in sorted(owners, key=lambda one: -owners[one]) if owners[owner] >= max(owners.values()) / 10
    ]
    example = max((wait for wait in waits[side] if _without_counts(wait) == cause), key=lambda wait: wait.seconds)
    where = f"{'longer ' if totals[1 - side] else ''}under {names[side]}" if is_longer else "in both arms"
    owner_names = _list_names([_describe_owner(owner) for owner in longest])
    return f"Tasks of {owner_names} are pending {where}; the main cause is: {example.text}."


def _describe_owner(owner: str) -> str:
    """Return the name of a service or job. The unnamed tasks of a table have their size instead, as in `1cpu-0B`."""
    if size := re.fullmatch(r"([\d.]+)cpu-([\d.]+\w*B)", owner):
        cpus, memory = size.groups()
        return f"size {cpus} CPU" if memory == "0B" else f"size {cpus} CPU/{memory}"
    return _name_service(owner)


def _name_service(name: str) -> str:
    """Return a name for a sentence. That of a generated service, such as `task-09`, would read as a task's."""
    return f"service {name}" if re.fullmatch(r"task-\d+", name) else name


def describe_overload(
    comparison: Comparison, pairs: Sequence[tuple[RunResult, RunResult]], names: Sequence[str]
) -> str:
    """Return the loser's highest overload, if overload decides. `pairs` and `names` have the baseline first."""
    verdicts = {effect.verdict for effect in comparison.judged if effect.metric in OVERLOAD}
    if comparison.verdict not in verdicts & {BETTER, WORSE}:
        return ""
    side = int(comparison.verdict == WORSE)
    found = [reasons.overload for pair in pairs if (reasons := pair[side].reasons) and reasons.overload]
    if not found:
        return ""
    share, hostname, resource, users = max(found, key=lambda one: one.share)
    largest = join_texts([_name_service(user) for user in users])
    return f"Under {names[side]}, {hostname} needs {100 * share:.0f} % of its {resource}, led by {largest}."


def _without_counts(wait: WaitCause) -> api.PendingCause | str:
    return wait.cause or wait.text
