"""A scene as JSON in less than a quarter of the bytes. `unpack` in `scene.js` restores it."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.page.scene import PageNode, Scene, StrategyPanel

#: The number of a node, for the slot after the last one; or the end of a slot's name with the number of its node.
_Place = int | tuple[str, int]


def encode_scene(scene: Scene) -> bytes:
    """Return the JSON of a scene, with other forms of these fields.

    * `nodes`: id, name and a number in `shapes`, which has all else once for equal nodes.
    * `start` and `states` of a panel: `places`, which is {state: {service: places of its slots}}.
    """
    shapes: dict[bytes, int] = {}
    nodes = [(node.id, node.name, shapes.setdefault(_shape(node), len(shapes))) for node in scene.nodes]
    numbers = {node.id: number for number, node in enumerate(scene.nodes)}
    panels = [
        _fields(replace(panel, start={}, states={})) | {"places": _places(panel, numbers)} for panel in scene.panels
    ]
    packed = {"nodes": nodes, "shapes": list(map(msgspec.Raw, shapes)), "panels": panels}
    return msgspec.json.encode(_fields(replace(scene, nodes=(), panels=())) | packed)


def _fields(value: api.Value) -> dict[str, Any]:
    return {name: getattr(value, name) for name in value.__struct_fields__}


def _shape(node: PageNode) -> bytes:
    return msgspec.json.encode(replace(node, id=api.NodeId(""), name=""))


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
