"""Linearizability checker for the history of a cluster's clients.

It uses the algorithm of Wing and Gong with the cache of Lowe ("Testing for linearizability", 2017). Each key is a
register, and its history is checked separately (Herlihy and Wing, 1990: locality).
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from enum import Enum

from swarmlab import api

#: (value written at creation, last value); None: the register does not exist.
State = tuple[str, str] | None


class OperationKind(Enum):
    """Kinds of requests."""

    CREATE = "creates"
    UPDATE = "updates"
    REMOVE = "removes"
    READ = "reads"


class Operation(api.Value, frozen=True, kw_only=True):
    """Request of a client. A history omits requests that say nothing about the state, such as dropped ones."""

    client: str
    key: str
    kind: OperationKind
    #: Positions of the request and its response in the order of all of them. `returned` is None if no response came:
    #: the request may take effect at any later time, or never.
    called: int
    returned: int | None
    #: Value that CREATE or UPDATE writes, always a new one; or that READ returned, empty if the register did not exist.
    value: str = ""
    #: UPDATE: the value that it replaces. REMOVE: the value written at the creation of the removed object.
    expected: str = ""
    #: The write was refused because of the state, in which it must be impossible.
    refused: bool = False

    @property
    def is_read(self) -> bool:
        """Whether the operation changes nothing."""
        return self.refused or self.kind is OperationKind.READ

    def after(self, state: State) -> tuple[bool, State]:
        """Return whether the operation is possible in this state, and the state after it."""
        possible, changed = self._apply(state)
        return (not possible, state) if self.refused else (possible, changed)

    def _apply(self, state: State) -> tuple[bool, State]:
        match self.kind:
            case OperationKind.CREATE:
                return state is None, (self.value, self.value)
            case OperationKind.UPDATE:
                return state is not None and state[1] == self.expected, (state[0] if state else "", self.value)
            case OperationKind.REMOVE:
                return state is not None and state[0] == self.expected, None
            case OperationKind.READ:
                return (state[1] if state is not None else "") == self.value, state

    def __str__(self) -> str:
        end = "no response" if self.returned is None else f"to {self.returned}"
        end += ", refused" if self.refused else ""
        return f"{self.client} {self.kind.value} {self.value or '-'} on {self.expected or '-'} ({self.called} {end})"


def check_history(operations: Iterable[Operation]) -> Iterator[str]:
    """Yield a text for each key whose history is not linearizable, with the operations that do not fit."""
    by_key: defaultdict[str, list[Operation]] = defaultdict(list)
    for operation in operations:
        by_key[operation.key].append(operation)
    for key, history in sorted(by_key.items()):
        rest = find_nonlinearizable(history)
        if rest:
            yield f"the history of {key} is not linearizable: " + "; ".join(map(str, rest))


def find_nonlinearizable(history: Sequence[Operation]) -> Sequence[Operation]:
    """Return () if the history of one key is linearizable, otherwise the operations around the contradiction.

    These are the last operations of the longest valid order, then those of which one had to follow.
    """
    # A read without a response constrains nothing.
    kept = [each for each in history if each.returned is not None or not each.is_read]
    kept.sort(key=lambda each: each.called)
    definite = sum(1 << place for place, each in enumerate(kept) if each.returned is not None)
    furthest: tuple[int, list[int]] = (-1, [])
    # Depth-first search. `seen` is Lowe's cache of visited (operations done, state).
    seen: set[tuple[int, State]] = {(0, None)}
    order: list[int] = []
    states: list[State] = [None]
    untried: list[Iterator[int]] = [iter(_branches(kept, 0, None))]
    done = 0
    while untried:
        if done & definite == definite:
            return ()
        explained = (done & definite).bit_count()
        if explained > furthest[0]:
            furthest = explained, list(order)
        for place in untried[-1]:
            possible, state = kept[place].after(states[-1])
            now = done | 1 << place
            if possible and (now, state) not in seen:
                seen.add((now, state))
                done = now
                order.append(place)
                states.append(state)
                untried.append(iter(_branches(kept, done, state)))
                break
        else:
            untried.pop()
            states.pop()
            if order:
                done &= ~(1 << order.pop())
    _, path = furthest
    rest = _next_candidates(kept, sum(1 << place for place in path))
    return [kept[place] for place in (*path[-4:], *rest)]


def _branches(history: Sequence[Operation], done: int, state: State) -> Sequence[int]:
    """Return the positions of operations to try next.

    A read that fits the state is the only one. It changes nothing, so if a valid order has it later, the order with the
    read moved to this place is also valid.
    """
    candidates = _next_candidates(history, done)
    for place in candidates:
        if history[place].is_read and history[place].after(state)[0]:
            return (place,)
    return candidates


def _next_candidates(history: Sequence[Operation], done: int) -> list[int]:
    """Return the positions of operations that may come next: requested before any other remaining one returned.

    They are sorted by their responses, since that is the most likely order.
    """
    left: list[int] = []
    horizon: int | None = None
    for place, each in enumerate(history):
        if done >> place & 1:
            continue
        if horizon is not None and each.called > horizon:
            break
        left.append(place)
        if each.returned is not None and (horizon is None or each.returned < horizon):
            horizon = each.returned
    last = 1 << 62
    return sorted(
        (place for place in left if horizon is None or history[place].called <= horizon),
        key=lambda place: (history[place].returned or last, place),
    )
