"""Shortens names where they are equal, so that they stay distinct."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable
from itertools import takewhile

#: Names are compared with those that begin with the same letters.
_FAMILY_LETTERS = 3


def shorten_names(names: Iterable[str], length: int) -> dict[str, str]:
    """Return {name: at most `length` characters}. A name loses a shared end, a shared beginning, then its middle."""
    families: dict[str, set[str]] = defaultdict(set)
    for name in names:
        families[name[:_FAMILY_LETTERS]].add(name)
    shared: dict[str, tuple[int, int]] = {}
    for family in families.values():
        head = _count_shared_letters(family)
        tail = _count_shared_letters([name[head:][::-1] for name in family])
        shared |= dict.fromkeys(family, (head, tail))
    short = {name: _shorten(name, head, tail, length) for name, (head, tail) in shared.items()}
    # Names of two families may differ only in the beginning that they have lost. Then both families keep it.
    uses = Counter(text for family in families.values() for text in {short[name] for name in family})
    for family in families.values():
        if any(uses[short[name]] > 1 for name in family):
            short |= {name: _shorten(name, 0, shared[name][1], length) for name in family}
    return short


def _count_shared_letters(names: Collection[str]) -> int:
    """Return the length of the names' common prefix; 0 for a single name."""
    if len(names) == 1:
        return 0
    columns = zip(*names, strict=False)
    return len(list(takewhile(lambda letters: len(set(letters)) == 1, columns)))


def _shorten(name: str, head: int, tail: int, length: int) -> str:
    if len(name) > length and tail > 1:
        name = f"{name[:-tail]}…"
    if len(name) > length and head > 1:
        name = f"…{name[min(head, len(name) - length + 1) :]}"
    if len(name) > length:
        name = f"{name[: length // 2]}…{name[len(name) - (length - 1) // 2 :]}"
    return name
