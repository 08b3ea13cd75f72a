"""Annotations may have names that only type checkers import."""

from typing import get_type_hints

import pytest

from swarmlab.laboratory.object_digests import hash_object
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of

HEAD = """
from typing import TYPE_CHECKING
from swarmlab.plugin import Strategy, hookimpl

if TYPE_CHECKING:
    from decimal import Decimal
    from swarmlab.plugin import Cluster, NodeView
"""
PLUGIN = """
@hookimpl
def swarmlab_filter(node: NodeView) -> bool:
    return node.id == "n2"

@hookimpl
def swarmlab_rebalance(cluster: Cluster):
    return []
"""
STRATEGY = """
class Mine(Strategy):
    name = "mine"

    def __init__(self, *, weight: Decimal | float = 1.0):
        self.weight = weight

    def score(self, node: NodeView) -> float:
        return float(node.id == "n2")
"""
WEB = a_service("web", 2)


@pytest.mark.parametrize("code", [PLUGIN, STRATEGY], ids=["plugin", "strategy"])
def test_such_code_loads_and_places(code, tmp_path):
    file = tmp_path / "mine.py"
    file.write_text(HEAD + code)
    host = Host.load("spread", [str(file)]) if code == PLUGIN else Host.load(str(file))
    harness = SchedulerHarness([a_node("n1"), a_node("n2")], WEB, host=host)
    harness.create(*tasks_of(WEB, 2))
    assert harness.on("web")["n2"] == 2


def test_reading_the_annotations_of_a_class_keeps_its_hash():
    class Plain:
        pass

    class Annotated:
        size: int = 1

    for cls in Plain, Annotated:
        before = hash_object(cls)
        get_type_hints(cls)
        assert hash_object(cls) == before
