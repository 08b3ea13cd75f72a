"""A scene as JSON in less than a quarter of the bytes. `browser/scene/unpack.js` restores it."""

from collections.abc import Iterable, Mapping
from typing import Any

import msgspec
from msgspec.structs import asdict, replace

from swarmlab import api
from swarmlab.api.quantities import natural_sort_key
from swarmlab.serving.page.scene import Scene, StrategyPanel

#: The number of a node, for the slot after the last one; or the end of a slot's name with the number of its node.
_Place = int | tuple[str, int]
_NO_ID = api.NodeId("")


def encode_scene(scene: Scene) -> bytes:
    """Return the JSON of a scene, with other forms of these fields.

    * `nodes`: id and name of the nodes of all panels, in the order in which they are drawn.
    * `start`, `states` and `reservations` of a panel: `places`, which has a run for each kind of task: service,
      state, nano-CPUs, bytes, and the places of its slots.
    * `nodes`, `services` and `changes` of a panel: flat lists with a few numbers for each fact. The first one is the
      milliseconds since the fact before, and the last one an index in the panel's `shapes`, which has all else once
      for equal facts. Between them stand the index of the node; that of the service in the panel's `names`; or
      those of the slot in `names` and of the node, which is -1 for none.
    """
    known = {node.id: node for panel in scene.panels for node in panel.nodes}
    nodes = sorted(known.values(), key=lambda node: (node.group, natural_sort_key(node.name), node.id))
    numbers = {node.id: number for number, node in enumerate(nodes)}
    panels = [_panel(panel, numbers) for panel in scene.panels]
    return msgspec.json.encode(asdict(scene) | {"nodes": [(node.id, node.name) for node in nodes], "panels": panels})


class _Shapes:
    """Numbers values; equal ones have the same number."""

    def __init__(self) -> None:
        self._numbers: dict[bytes, int] = {}

    def add(self, value: api.Value) -> int:
        return self._numbers.setdefault(msgspec.json.encode(value), len(self._numbers))

    def to_list(self) -> list[msgspec.Raw]:
        return list(map(msgspec.Raw, self._numbers))


def _panel(panel: StrategyPanel, numbers: Mapping[api.NodeId, int]) -> dict[str, Any]:
    shapes = _Shapes()
    names: dict[str, int] = {}

    def add_name(name: str) -> int:
        return names.setdefault(name, len(names))

    nodes = [(one.at, numbers[one.id], shapes.add(replace(one, at=0.0, id=_NO_ID, name=""))) for one in panel.nodes]
    services = [(one.at, add_name(one.name), shapes.add(replace(one, at=0.0, name=""))) for one in panel.services]
    changes = [
        (
            one.at,
            add_name(one.slot),
            numbers[one.to] if one.to else -1,
            shapes.add(replace(one, at=0, slot="", to=None)),
        )
        for one in panel.changes
    ]
    facts = {"nodes": _flatten(nodes), "services": _flatten(services), "changes": _flatten(changes)}
    tables = {"places": _places(panel, numbers), "names": list(names), "shapes": shapes.to_list()}
    return asdict(replace(panel, start={}, states={}, reservations={})) | facts | tables


def _flatten(rows: Iterable[tuple[float, *tuple[int, ...]]]) -> list[int]:
    """Return the numbers of all rows, with each second as the milliseconds since that of the row before."""
    flat: list[int] = []
    before = 0
    for at, *numbers in rows:
        milliseconds = round(1000 * at)
        flat += milliseconds - before, *numbers
        before = milliseconds
    return flat


def _places(panel: StrategyPanel, numbers: Mapping[api.NodeId, int]) -> list[tuple[str, str, int, int, list[_Place]]]:
    states = {slot: state for state, slots in panel.states.items() for slot in slots}
    found: dict[tuple[str, str, int, int], dict[str, int]] = {}
    for node, slots in panel.start.items():
        for slot in slots:
            service, _, end = slot.rpartition(".")
            kind = service, states.get(slot, ""), *panel.reservations.get(slot, (0, 0))
            found.setdefault(kind, {})[end] = numbers[node]
    return [(*kind, _run(ends)) for kind, ends in found.items()]


def _run(nodes: Mapping[str, int]) -> list[_Place]:
    """Return the places of {end of a slot's name: number of its node}. Slots count from 1."""
    places: list[_Place] = []
    expected = "1"
    for end in sorted(nodes, key=lambda end: (len(end), end)):
        places.append(nodes[end] if end == expected else (end, nodes[end]))
        expected = str(int(end) + 1) if end.isascii() and end.isdigit() and len(end) < 10 else ""
    return places
