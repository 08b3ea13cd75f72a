"""Finds the machines for the names that logs, series and inventories give to nodes."""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence

from swarmlab.laboratory.traces.trace import NO_NODE, TraceMachine

_WORD = re.compile(r"[^\W\d_]+|[0-9]+")
_PORT = re.compile(r":[0-9]+$")
#: With more nodes, they are only tried in their order: a search takes the square of their number.
_MAX_SEARCHED = 100


def split_words(name: str) -> tuple[str, ...]:
    """Return the words and numbers of a name, so that `Node_01` equals `node-1`."""
    return tuple(word.lstrip("0") or "0" for word in _WORD.findall(name.lower()))


def list_phrases(words: Sequence[str]) -> Iterable[tuple[str, ...]]:
    """Yield each run of consecutive words, the longest first."""
    for length in range(len(words), 0, -1):
        for first in range(len(words) - length + 1):
            yield tuple(words[first : first + length])


def match_names(names: Sequence[str], machines: Sequence[str]) -> list[int]:
    """Return for each name the place of the machine that it mentions, or `NO_NODE`.

    `stats-web1.txt` and `web1:8080` mention `web1.example.com`, and `10.0.0.5:8080` mentions `ip-10-0-0-5`.
    """
    exact = {machine: place for place, machine in enumerate(machines)}
    if all(name in exact for name in names):
        return [exact[name] for name in names]
    by_words: dict[tuple[str, ...], set[int]] = {}
    for place, machine in enumerate(machines):
        host = machine if machine[:1].isdecimal() else machine.partition(".")[0]
        for words in split_words(machine), split_words(host), split_words(host.removeprefix("ip-")):
            by_words.setdefault(words, set()).add(place)
    found = []
    for name in names:
        phrases = list_phrases(split_words(_PORT.sub("", name)))
        places = next((by_words[phrase] for phrase in phrases if phrase in by_words), set())
        found.append(exact.get(name, min(places) if len(places) == 1 else NO_NODE))
    return found


def resolve_aliases(names: Sequence[str], machines: Sequence[TraceMachine], ids: Mapping[str, str]) -> list[str]:
    """Return the names, with that of a machine in place of its id or address. A shared address names none.

    `ids` is `TraceStart.node_ids`. An id takes precedence, since an address may be that of an overlay network.
    """
    owners: dict[str, set[str]] = {}
    for machine in machines:
        for alias in machine.aliases:
            owners.setdefault(alias, set()).add(machine.name)
    found = []
    for name in names:
        own = owners.get(ids.get(name, name)) or owners.get(name) or owners.get(_PORT.sub("", name).strip("[]"), set())
        found.append(min(own) if len(own) == 1 else name)
    return found


def match_in_order(nodes: Sequence[int], machines: Sequence[int], suits: Callable[[int, int], bool]) -> dict[int, int]:
    """Return {node: machine}: in their order, unless another order gives more nodes a machine that suits them.

    There are at least as many machines as nodes. The search is that for a maximum matching by augmenting paths.
    """
    in_order = dict(zip(nodes, machines, strict=False))
    if len(nodes) > _MAX_SEARCHED:
        return in_order
    owners = {machine: node for node, machine in in_order.items() if suits(node, machine)}

    def find_machine(node: int, tried: set[int]) -> bool:
        for machine in sorted(machines, key=lambda one: one in owners):
            if machine not in tried and suits(node, machine):
                tried.add(machine)
                if machine not in owners or find_machine(owners[machine], tried):
                    owners[machine] = node
                    return True
        return False

    waiting = [node for node in nodes if node not in owners.values()]
    unsuited = [node for node in waiting if not find_machine(node, set())]
    free = [machine for machine in machines if machine not in owners]
    return {node: machine for machine, node in owners.items()} | dict(zip(unsuited, free, strict=False))
