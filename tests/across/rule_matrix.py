"""The rules, stories and strategies of `test_rule_matrix.py`. A judge reads only the input and the placement.

Each story ends on a cluster in which its rule can hold entirely, so the right number of misplaced replicas is 0.
"""

import random
import shutil
import textwrap
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import swarmlab_strategies

from swarmlab.plugin_host.discovery.loading import load_installed

ZONES = ("a", "b", "c")
FILES = {
    "closed.py": """
@hookimpl
def swarmlab_filter(node):
    return "closed" not in node.labels
""",
    "ssd.py": """
@hookimpl
def swarmlab_score(node):
    return node.labels["disk"] == "ssd"
""",
    # It is undefined on a full node.
    "roomy.py": """
@hookimpl
def swarmlab_score(task, node):
    return -task.cpus / node.free_cpus
""",
    "fewest.py": """
@hookimpl
def swarmlab_score(task, node, cluster):
    neighbors = [each for each in cluster.nodes if each.labels["zone"] == node.labels["zone"]]
    return 1, -sum(each.count(task.service) for each in neighbors)
""",
    # It says only which kind of node is next, so the scores of two states of the cluster cannot be compared.
    "one_ssd.py": """
@hookimpl
def swarmlab_score(task, node, cluster):
    has_one = any(each.count(task.service) for each in cluster.nodes if each.labels["disk"] == "ssd")
    return (node.labels["disk"] == "ssd") != has_one
""",
    "zones.py": """
@hookimpl
def swarmlab_affinity():
    return apart("web", "web", by="zone", hard=False)
""",
    "near.py": """
@hookimpl
def swarmlab_affinity():
    return together("web", "db", hard=False)
""",
    "own_score.py": """
class Own(Strategy):
    name = "own"

    def score(self, node):
        return node.free_cpus
""",
    "own_place.py": """
class Own(Strategy):
    name = "own"

    def place(self, task, nodes):
        return nodes[0]
""",
    # Movers that read no rule. The last one does not even read its targets.
    "refill.py": """
@hookimpl
def swarmlab_rebalance(cluster):
    for task in cluster.service("web").movable_tasks if cluster.service("web") else ():
        for node in task.targets:
            if node.count(task.service) <= task.node.count(task.service) - 2 or node.name == "new":
                return task.move_to(node)
""",
    "gather.py": """
aim = "none"

@hookimpl
def swarmlab_rebalance(cluster):
    for task in cluster.movable_tasks:
        first = min(task.targets, key=lambda node: node.name, default=task.node)
        if first.name < task.node.name:
            yield task.move_to(first)
""",
    "blind.py": """
aim = "none"

@hookimpl
def swarmlab_rebalance(cluster):
    first = min(cluster.nodes, key=lambda node: node.name)
    return [task.move_to(first) for task in cluster.movable_tasks if task.node != first]
""",
}
HEAD = "from swarmlab.plugin import *\n"
#: The five ways to write a strategy, as {form: (base class, method)}. SIGN is -1 in a packer, and 1 in a spreader.
FORMS = {
    "score": ("Strategy", "def score(self, node):\n    return SIGN * node.free_cpus"),
    "place": ("Strategy", "def place(self, task, nodes):\n    return max(nodes, key=lambda n: SIGN * n.free_cpus)"),
    "sort": ("SortingStrategy", "def sort_keys(self, group, view):\n    return (-SIGN * view.nodes.cpu_free,)"),
    "vector": ("Strategy", "def score(self, nodes):\n    return Scores(0.5 + SIGN * nodes.cpu_free / 64e9)"),
    "batch": (
        "Strategy",
        """def place(self, groups, view):
    placements = []
    for group in groups:
        room, nodes = view.capacity(group), view.nodes
        packed = fill(nodes.cpu_free.argsort(kind="stable"), room, group.count)
        spread = level(nodes.tasks.astype(int), room, group.count, (-nodes.cpu_free,))
        placements.append(Placement.of(group.id, spread if SIGN > 0 else packed))
        view = view.after(placements[-1])
    return placements""",
    ),
}
#: {name: source} of a packer and a spreader in each form. None reads a rule.
NAIVE = {
    f"{form}-{aim}": f"SIGN = {sign}\nclass Own({base}):\n    name, aim = '{form}-{aim}', '{aim}'\n"
    + textwrap.indent(method, "    ")
    for form, (base, method) in FORMS.items()
    for aim, sign in (("pack", -1), ("spread", 1))
}
#: {built-in strategy: its file or directory}
COPIED = {"spread": "spread.py", "binpack": "binpack.py", "random": "random_.py", "optimal": "optimal"}


def write_files():
    """Write all custom plugins and strategies into the working directory."""
    for name, text in FILES.items():
        Path(name).write_text(HEAD + text)
    for name, text in NAIVE.items():
        Path(f"{name}.py").write_text(HEAD + text)
    for name, file in COPIED.items():
        original, copy = Path(swarmlab_strategies.__file__).with_name(file), Path(f"copy_of_{file}")
        if original.is_dir():
            shutil.copytree(original, copy, ignore=shutil.ignore_patterns("__pycache__"))
        else:
            shutil.copy(original, copy)
        source = copy / "strategy.py" if copy.is_dir() else copy
        source.write_text(source.read_text().replace(f'name = "{name}"', f'name = "copy-of-{name}"'))


class Node(NamedTuple):
    name: str
    zone: str
    cpus: int
    disk: str = "hdd"


class Layout(NamedTuple):
    """Unequal nodes in unequal zones. Two zones have an SSD."""

    nodes: list[Node]
    #: The node that joins, the one that fails, and that of the service `db`.
    new: Node
    weak: Node
    home: Node

    def find(self, name):
        return next(node for node in (*self.nodes, self.new) if node.name == name)


def draw_layout(seed):
    rng = random.Random(seed)
    large, medium, small = rng.sample(ZONES, 3)
    kinds = [(large, "ssd"), (medium, "ssd"), (large, "hdd"), (medium, "hdd"), (small, "hdd")]
    kinds += [(large, "hdd")] * rng.randint(1, 2)
    names = rng.sample([f"n{number}" for number in range(len(kinds))], len(kinds))
    nodes = [Node(name, zone, rng.choice((4, 5, 6)), disk) for name, (zone, disk) in zip(names, kinds, strict=True)]
    return Layout(nodes, Node("new", rng.choice((large, medium)), 8), weak=nodes[2], home=nodes[3])


# The judges. Each gets the layout and the node of each replica, and returns the number of misplaced replicas.


def count_above_two_in_a_zone(_, replicas):
    return sum(max(0, count - 2) for count in Counter(node.zone for node in replicas).values())


def count_without_ssd(_, replicas):
    return sum(node.disk != "ssd" for node in replicas)


def count_by_zone_and_then_disk(layout, replicas):
    """Two replicas in each zone, on an SSD if the zone has one."""
    zones = {node.zone for node in layout.nodes if node.disk == "ssd"}
    could_have_ssd = [node for node in replicas if node.zone in zones]
    return count_above_two_in_a_zone(layout, replicas) + count_without_ssd(layout, could_have_ssd)


def count_by_disk_and_then_zone(layout, replicas):
    """All replicas on an SSD, and as many in each of the two zones."""
    return count_without_ssd(layout, replicas) + max(Counter(node.zone for node in replicas).values()) - 3


def count_with_a_roomier_node(layout, replicas):
    free = {node: node.cpus - replicas.count(node) for node in layout.nodes}
    return sum(free[node] + 1 < max(free.values()) for node in replicas)


def count_above_two_on_a_node(_, replicas):
    return sum(max(0, count - 2) for count in Counter(replicas).values())


def count_by_zone_and_then_each_disk(layout, replicas):
    """Two replicas in each zone: one on each kind of disk, if the zone has both."""
    zones = {node.zone for node in layout.nodes if node.disk == "ssd"}
    kinds = Counter((node.zone, node.disk) for node in replicas if node.zone in zones)
    return count_above_two_in_a_zone(layout, replicas) + sum(count - 1 for count in kinds.values())


def with_term(text):
    return {"labels": {"swarmlab.affinity.a": text}}


class Rule(NamedTuple):
    judge: Callable[[Layout, list[Node]], int]
    plugins: tuple[str, ...] = ()
    #: Keys of the service in a scenario.
    keys: dict = {}  # noqa: RUF012
    replicas: int = 6
    #: The tasks of the service fail on the first node that gets one, unless that is alone in its zone.
    breaks_a_node: bool = False


LIMITED = {"labels": {"swarmlab.zone": "true"}}
BY_ZONE = {"spread-over": ["node.labels.zone"]}
SSD_OR_ANY = with_term("node.labels.disk==ssd else any")
RULES = {
    "filter": Rule(lambda layout, replicas: replicas.count(layout.home), ("./closed.py",)),
    "limit": Rule(count_above_two_in_a_zone, ("zone",), LIMITED),
    "preference": Rule(count_above_two_in_a_zone, keys=BY_ZONE),
    "two-levels": Rule(
        count_by_zone_and_then_each_disk, keys={"spread-over": ["node.labels.zone", "node.labels.disk"]}
    ),
    "max-per-node": Rule(count_above_two_on_a_node, keys={"max-replicas-per-node": 2}),
    "failing": Rule(lambda *_: 0, breaks_a_node=True),
    "preference+failing": Rule(count_above_two_in_a_zone, keys=BY_ZONE, breaks_a_node=True),
    "fallback": Rule(count_without_ssd, keys=SSD_OR_ANY),
    "apart-label": Rule(count_above_two_in_a_zone, keys=with_term("service!=self domain=zone decides=yes")),
    "apart-plugin": Rule(count_above_two_in_a_zone, ("./zones.py",)),
    "soft-max": Rule(count_above_two_in_a_zone, keys=with_term("service!=self domain=zone max=2 decides=yes")),
    "together": Rule(lambda layout, replicas: 2 - replicas.count(layout.home), ("./near.py",), replicas=2),
    "ssd-score": Rule(count_without_ssd, ("./ssd.py",)),
    "zone-score": Rule(count_above_two_in_a_zone, ("./fewest.py",)),
    "share-score": Rule(lambda layout, replicas: abs(count_without_ssd(layout, replicas) - 5), ("./one_ssd.py",)),
    "room-score": Rule(count_with_a_roomier_node, ("./roomy.py",)),
    "limit+score": Rule(count_by_zone_and_then_disk, ("zone", "./ssd.py"), LIMITED),
    "preference+score": Rule(count_by_zone_and_then_disk, ("./ssd.py",), BY_ZONE),
    "fallback+preference": Rule(count_by_disk_and_then_zone, keys=SSD_OR_ANY | BY_ZONE),
}
STORIES = ("deploy", "grow", "peak", "full", "update", "start-first", "failure", "join")
#: {name: (strategy, further plugins)}
STRATEGIES = {name: (name, ()) for name in sorted(load_installed(shipped=True).strategies)} | {
    "own-score": ("./own_score.py", ()),
    "own-place": ("./own_place.py", ()),
    "own-mover": ("spread", ("./refill.py",)),
    "gatherer": ("spread", ("./gather.py",)),
    "blind-mover": ("spread", ("./blind.py",)),
}
STRATEGIES |= {name: (f"./{name}.py", ()) for name in NAIVE}
STRATEGIES |= {f"copy-of-{name}": (f"./copy_of_{file}", ()) for name, file in COPIED.items()}
#: Each load of this copy starts a solver process of its own, so it plays only a few cells.
FEW_CELLS = "copy-of-optimal"
#: (rule, story, strategy, why the judge does not apply). "*" is any.
EXCEPTIONS = [
    ("room-score", "failure", "*", "the failed node has the most room"),
    ("room-score", "join", "*", "the new node has the most room, and a score starts no move"),
    ("room-score", "start-first", "*", "each new task is scored while the old one still takes its room"),
    ("preference+failing", "failure", "*", "the broken node and the stopped one may be all of a zone"),
    ("fallback+preference", "start-first", "*", "old tasks still take their room, so the SSD of a zone may be full"),
]
EXCEPTIONS += [
    (rule, story, "*", why)
    for rule in ("failing", "preference+failing")
    for story, why in (
        ("update", "a failed task pauses the update"),
        ("start-first", "a failed task pauses the update"),
    )
]


def is_exception(*cell):
    return any(all(wanted in ("*", name) for wanted, name in zip(row, cell, strict=False)) for row in EXCEPTIONS)


def list_events(story, service, layout):
    """Return the events of a story, in their order."""
    size = service["replicas"]

    def deploy(replicas):
        return {"deploy": {"web": service | {"replicas": replicas}}}

    def scale(replicas):
        return {"scale": {"web": replicas}}

    def update(order):
        return {"update": {"web": service | {"image": "app:2", "update": {"order": order}}}}

    return {
        "deploy": [deploy(size)],
        "grow": [deploy(1), scale(size)],
        "peak": [deploy(size), scale(15), scale(size)],
        "full": [deploy(size), scale(sum(node.cpus for node in layout.nodes)), scale(size)],
        "update": [deploy(size), update("stop-first")],
        "start-first": [deploy(size), update("start-first")],
        "failure": [deploy(size), {"stop": layout.weak.name}],
        "join": [deploy(size), {"join": to_entry(layout.new, layout)}],
    }[story]


def to_entry(node, layout):
    labels = {"zone": node.zone, "disk": node.disk} | ({"closed": "yes"} if node == layout.home else {})
    return {"name": node.name, "cpus": node.cpus, "memory": "16GiB", "labels": labels}


def write_scenario(rule, story, layout):
    service = {"replicas": rule.replicas, "cpus": 1, "memory": "1GiB", **rule.keys}
    events = list_events(story, service, layout)
    has_partner = "./near.py" in rule.plugins
    return {
        "nodes": [to_entry(node, layout) for node in layout.nodes],
        "services": {
            "db": {"constraints": [f"node.hostname=={(layout.home if has_partner else layout.nodes[0]).name}"]}
        },
        "events": [{"at": f"{10 + 40 * number}s", **event} for number, event in enumerate(events)],
        "heartbeat": "5s",
        "until": "8m",
    }
