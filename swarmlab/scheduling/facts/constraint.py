"""Placement constraints, such as "node.labels.zone == a", and the attributes of nodes that they compare."""

import ipaddress
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache

import numpy as np
import numpy.typing as npt

from swarmlab import api
from swarmlab.api.constraint_syntax import split_constraint
from swarmlab.plugin import NODE_KEYS

NODE_LABELS = "node.labels."
ENGINE_LABELS = "engine.labels."
#: Constraint keys that name one attribute of a node. Unlike the names of labels, they are case-insensitive.
ATTRIBUTES = NODE_KEYS
#: Internal attribute keys, which no constraint can name. The value of PLATFORM is "os<newline>architecture", or "" if
#: unknown. That of DRIVERS is a line "engine", then a line "type<space>name" for each driver; "" without an engine.
PLATFORM, DRIVERS = " platform", " drivers"

ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


def canonical_key(key: str) -> str | None:
    """Return the key with its prefix in lower case and the name of a label unchanged; None for an unknown key."""
    low = key.lower()
    if low in ATTRIBUTES:
        return low
    for prefix in (NODE_LABELS, ENGINE_LABELS):
        if low.startswith(prefix) and len(key) > len(prefix):
            return prefix + key[len(prefix) :]
    return None


def node_attribute(node: api.Node, key: str) -> str:
    """Return the node's value of a canonical key; "" if it has none."""
    description = node.description
    if key.startswith(NODE_LABELS):
        return node.spec.annotations.labels.get(key[len(NODE_LABELS) :], "")
    if key.startswith(ENGINE_LABELS):
        engine = description.engine if description else None
        return engine.labels.get(key[len(ENGINE_LABELS) :], "") if engine else ""
    platform = description.platform if description else None
    match key:
        case "node.id":
            return node.id
        case "node.hostname":
            return description.hostname if description else ""
        case "node.ip":
            return node.status.addr
        case "node.role":
            return node.role.name.lower()
        case "node.platform.os":
            return platform.os if platform else ""
        case "node.platform.arch":
            return platform.architecture if platform else ""
    return ""


class Constraint(api.Value, frozen=True):
    """One parsed placement constraint, such as "node.role == manager"."""

    #: The key as written, without surrounding blanks.
    key: str
    #: True for "==", false for "!=".
    equal: bool
    value: str

    def __str__(self) -> str:
        return f"{self.key} {'==' if self.equal else '!='} {self.value}"

    def accepts(self, text: str) -> bool:
        """Return whether a node whose value is `text` satisfies the expression.

        Whole strings are compared, ignoring case; there are no globs. `node.ip` may be compared with an address or a
        network. Any other value for it never matches, whichever the operator.
        """
        if self.key.lower() != "node.ip":
            return (self.value.casefold() == text.casefold()) is self.equal
        try:
            network = ipaddress.ip_network(self.value, strict=False)
        except ValueError:
            return False
        try:
            inside = ipaddress.ip_address(text) in network
        except ValueError:
            inside = False
        return inside is self.equal


class Constraints(api.Value, frozen=True):
    """Expressions that must all hold."""

    items: tuple[Constraint, ...] = ()

    @classmethod
    def parse(cls, expressions: Iterable[str]) -> Constraints:
        """Parse the expressions. Raises InvalidSpec with the position of the first mistake."""
        parts = (split_constraint(text, f"constraint {number}") for number, text in enumerate(expressions, 1))
        return cls(tuple(Constraint(*each) for each in parts))

    def match(self, node: api.Node) -> bool:
        """Return whether all expressions hold on `node`. One with an unknown key never holds."""
        for item in self.items:
            key = canonical_key(item.key)
            if key is None or not item.accepts(node_attribute(node, key)):
                return False
        return True

    def mask(
        self, n: int, column: Callable[[str], tuple[npt.NDArray[np.int32], Sequence[str]]]
    ) -> npt.NDArray[np.bool_]:
        """Return for each of `n` nodes whether all expressions hold.

        `column(canonical key)` returns the attribute as a categorical column: each node's code, and each code's string.
        """
        result = np.ones(n, np.bool_)
        for item in self.items:
            key = canonical_key(item.key)
            if key is None:
                return np.zeros(n, np.bool_)
            codes, texts = column(key)
            result &= np.fromiter((item.accepts(text) for text in texts), np.bool_, len(texts))[codes]
        return result


@lru_cache(maxsize=1024)
def drop_invalid(stored: tuple[str, ...]) -> tuple[str, ...]:
    """Return the stored constraints unchanged, or none at all if one is invalid, as SwarmKit does.

    The API rejects invalid constraints, but the store may still contain some.
    """
    try:
        Constraints.parse(stored)
    except api.InvalidSpec:
        return ()
    return stored


def unmet_constraints(constraints: Sequence[str], node: api.Node) -> list[Constraint]:
    """Return the expressions that do not hold on the node."""
    items = Constraints.parse(drop_invalid(tuple(constraints))).items
    return [item for item in items if not Constraints((item,)).match(node)]


def normalize_architecture(name: str) -> str:
    """Return Go's name for an architecture that has two names, such as "amd64" for "x86_64"."""
    return ARCHITECTURES.get(name, name)


def attribute_text(node: api.Node, key: str) -> str:
    """Return the node's value of `key`: a canonical key of constraints, PLATFORM or DRIVERS."""
    description = node.description
    if key == PLATFORM:
        platform = description.platform if description is not None else None
        return f"{platform.os}\n{normalize_architecture(platform.architecture)}" if platform is not None else ""
    if key == DRIVERS:
        engine = description.engine if description is not None else None
        # The first line distinguishes an engine without drivers from a missing engine.
        return "\n".join(["engine", *(f"{plugin.type} {plugin.name}" for plugin in engine.plugins)]) if engine else ""
    return node_attribute(node, key)


def attribute_texts(nodes: Sequence[api.Node], key: str) -> list[str]:
    """Return each node's value of `key`: a canonical key of constraints, PLATFORM or DRIVERS."""
    if key.startswith(NODE_LABELS):
        # The name of the label is the same for all nodes, so it is extracted once.
        name = key.removeprefix(NODE_LABELS)
        return [node.spec.annotations.labels.get(name, "") for node in nodes]
    return [attribute_text(node, key) for node in nodes]


def meets_constraints(spec: api.TaskSpec, node: api.Node) -> bool:
    """Return whether the node meets the constraints of the spec. If one of them is invalid, all are ignored."""
    if spec.placement is None:
        return True
    return Constraints.parse(drop_invalid(tuple(spec.placement.constraints))).match(node)
