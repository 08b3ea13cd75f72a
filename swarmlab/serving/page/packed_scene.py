"""A scene as JSON in less than a quarter of the bytes. `browser/scene/unpack.js` restores it."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from msgspec.structs import asdict, replace

from swarmlab import api
from swarmlab.serving.page.scene import PageNode, Scene, StrategyPanel

#: The number of a node, for the slot after the last one; or the end of a slot's name with the number of its node.
_Place = int | tuple[str, int]


def encode_scene(scene: Scene) -> bytes:
    """Return the JSON of a scene, with other forms of these fields.

    * `nodes`: id, name and a number in `shapes`, which has all else once for equal nodes.
    * `start` and `states` of a panel: `places`, which is {state: {service: places of its slots}}.
    * `changes` of a panel: the end of the slot's name, the number of the node or -1, and a number in the panel's
      `shapes`. There, `slot` is the name of the service.
    """
    known = {node.id: node for node in scene.nodes}
    # The scene has the nodes of its first panel. A shadow strategy may have used one that is long gone.
    for panel in scene.panels[1:]:
        for used in (*panel.start, *(change.to for change in panel.changes)):
            if used and used not in known:
                known[used] = PageNode(id=used, name=used, state="gone")
    shapes = _Shapes()
    nodes = [(node.id, node.name, shapes.add(replace(node, id=api.NodeId(""), name=""))) for node in known.values()]
    numbers = {node: number for number, node in enumerate(known)}
    packed = {"nodes": nodes, "shapes": shapes.to_list(), "panels": [_panel(panel, numbers) for panel in scene.panels]}
    return msgspec.json.encode(asdict(scene) | packed)


class _Shapes:
    """Numbers values; equal ones have the same number."""

    def __init__(self) -> None:
        self._numbers: dict[bytes, int] = {}

    def add(self, value: api.Value) -> int:
        return self._numbers.setdefault(msgspec.json.encode(value), len(self._numbers))

    def to_list(self) -> list[msgspec.Raw]:
        return list(map(msgspec.Raw, self._numbers))


def _panel(panel: StrategyPanel, numbers: Mapping[api.NodeId, int]) -> dict[str, Any]:
    shapes, changes = _Shapes(), []
    for change in panel.changes:
        service, _, end = change.slot.rpartition(".")
        shape = shapes.add(replace(change, slot=service, to=None))
        changes.append((end, numbers[change.to] if change.to else -1, shape))
    packed = {"places": _places(panel, numbers), "changes": changes, "shapes": shapes.to_list()}
    return asdict(replace(panel, start={}, states={})) | packed


def _places(panel: StrategyPanel, numbers: Mapping[api.NodeId, int]) -> dict[str, dict[str, Sequence[_Place]]]:
    states = {slot: state for state, slots in panel.states.items() for slot in slots}
    found: dict[str, dict[str, dict[str, int]]] = {}
    for node, slots in panel.start.items():
        for slot in slots:
            service, _, end = slot.rpartition(".")
            found.setdefault(states.get(slot, ""), {}).setdefault(service, {})[end] = numbers[node]
    return {state: {name: _run(ends) for name, ends in services.items()} for state, services in found.items()}


def _run(nodes: Mapping[str, int]) -> list[_Place]:
    """Return the places of {end of a slot's name: number of its node}. Slots count from 1."""
    places: list[_Place] = []
    expected = "1"
    for end in sorted(nodes, key=lambda end: (len(end), end)):
        places.append(nodes[end] if end == expected else (end, nodes[end]))
        expected = str(int(end) + 1) if end.isascii() and end.isdigit() and len(end) < 10 else ""
    return places
