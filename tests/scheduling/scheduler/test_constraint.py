"""Placement constraints: their meaning, and the errors of invalid ones."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from swarmlab.api import InvalidSpec, Node, NodeRole, Platform
from swarmlab.scheduling.facts.constraint import Constraints, canonical_key, node_attribute
from swarmlab.testing import a_node

NODE = a_node(
    "n1",
    hostname="Worker-1",
    labels={"zone": "A", "Disk": "ssd"},
    engine={"operatingsystem": "Debian 12"},
    address="10.1.2.3",
    platform=Platform("x86_64", "linux"),
    role=NodeRole.MANAGER,
)


@pytest.mark.parametrize(
    ("expression", "holds"),
    [
        ("node.id == n1", True),
        ("node.id==N1", True),
        ("node.id != n1", False),
        ("node.hostname == worker-1", True),
        ("NODE.HOSTNAME == worker-1", True),
        ("node.hostname == worker", False),
        ("node.hostname == work*", False),
        ("node.role == manager", True),
        ("node.role != worker", True),
        ("node.platform.os == Linux", True),
        ("node.platform.arch == x86_64", True),
        ("node.platform.arch == amd64", False),
        ("node.labels.zone == a", True),
        ("node.labels.Zone == a", False),
        ("Node.Labels.zone == a", True),
        ("node.labels.missing == a", False),
        ("node.labels.missing != a", True),
        ("engine.labels.operatingsystem == debian 12", True),
        ("engine.labels.kernel != 6", True),
        ("node.ip == 10.1.2.3", True),
        ("node.ip != 10.1.2.3", False),
        ("node.ip == 10.1.0.0/16", True),
        ("node.ip != 10.2.0.0/16", True),
        ("node.ip == 10.1.2", False),
        ("node.ip != 10.1.2", False),
        ("node.rack == 1", False),
        ("node.rack != 1", False),
        ("node.labels. == 1", False),
    ],
)
def test_an_expression_on_one_node(expression: str, holds: bool) -> None:
    """Whole strings are compared, in any case. An unknown key never matches, whichever the operator."""
    assert Constraints.parse([expression]).match(NODE) is holds


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        ("node.id", "constraint 1 'node.id', character 8: expected == or !="),
        ("", "constraint 1 '', character 1: expected == or !="),
        ("node.id = n1", "expected == or !="),
        ("== x", "character 1: expected a key such as node.labels.zone, found nothing"),
        ("node.id ==", "character 11: expected a value, found nothing"),
        ("node.id == ", "expected a value, found nothing"),
        ("no$de.id == x", "character 3: the key 'no$de.id' is not valid"),
        ("1node == x", "character 1: the key '1node' is not valid"),
        ("a == x", "the key 'a' is not valid"),
        ("node.id == a{b", "character 13: the value 'a{b' is not valid"),
        ("  node.i;d == x", "character 9: the key 'node.i;d' is not valid"),
        ("node.id === n1", "character 11: the value '= n1' is not valid"),
    ],
)
def test_an_invalid_expression_is_refused_with_the_position_of_the_mistake(expression: str, message: str) -> None:
    with pytest.raises(InvalidSpec) as caught:
        Constraints.parse([expression])
    assert message in str(caught.value)


def test_the_error_contains_the_number_of_the_expression() -> None:
    with pytest.raises(InvalidSpec, match=r"^constraint 3 'nonsense'"):
        Constraints.parse(["node.id == a", "node.role != manager", "nonsense"])


def test_equality_has_priority() -> None:
    """ "a!=b==c" has the key "a!=b", which is not valid."""
    with pytest.raises(InvalidSpec, match="the key 'a!=b' is not valid"):
        Constraints.parse(["a!=b==c"])


def test_a_node_without_a_description_has_empty_values() -> None:
    blank = Node(id="n2")
    for key in ("node.hostname", "node.platform.os", "node.platform.arch", "node.labels.x", "engine.labels.x"):
        assert node_attribute(blank, key) == ""
        assert Constraints.parse([f"{key} != a"]).match(blank)
        assert not Constraints.parse([f"{key} == a"]).match(blank)


def test_canonical_keys_keep_the_case_of_labels() -> None:
    assert canonical_key("NODE.Labels.MyKey") == "node.labels.MyKey"
    assert canonical_key("Node.IP") == "node.ip"
    assert canonical_key("node.labels.") is None
    assert canonical_key("zone") is None


KEYS = st.sampled_from(
    [
        "node.id",
        "node.hostname",
        "node.ip",
        "node.role",
        "node.labels.zone",
        "node.labels.none",
        "rack",
        "engine.labels.e",
    ]
)
VALUES = st.sampled_from(["n1", "n2", "host-n1", "A", "b", "10.0.0.0/30", "10.0.0.1", "worker", "manager"])


@given(
    st.lists(st.tuples(KEYS, st.booleans(), VALUES), max_size=4),
    st.lists(st.tuples(st.sampled_from(["", "a", "B"]), st.integers(0, 5), st.booleans()), max_size=8),
)
def test_a_column_of_nodes_is_matched_like_each_node(
    parts: list[tuple[str, bool, str]], nodes: list[tuple[str, int, bool]]
) -> None:
    constraints = Constraints.parse([f"{key} {'==' if equal else '!='} {value}" for key, equal, value in parts])
    made = [
        a_node(
            f"n{number}",
            labels={"zone": zone} if zone else {},
            address=f"10.0.0.{last}",
            role=NodeRole.MANAGER if leads else NodeRole.WORKER,
        )
        for number, (zone, last, leads) in enumerate(nodes)
    ]

    def column(key: str) -> tuple[np.ndarray, list[str]]:
        texts = [node_attribute(node, key) for node in made]
        return np.arange(len(texts), dtype=np.int32), texts

    assert constraints.mask(len(made), column).tolist() == [constraints.match(node) for node in made]
