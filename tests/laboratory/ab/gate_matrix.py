"""A healthy plugin or strategy for each hook, a workload in which it acts, and the pull requests that change it."""

import ast
from collections.abc import Iterator, Mapping
from textwrap import dedent
from typing import NamedTuple

HEAD = "import numpy as np\nfrom swarmlab.plugin import *\n"
#: The hook that keeps a plugin loadable after its only one is deleted.
OBSERVER = "@hookimpl\ndef swarmlab_observe(): pass\n"
STRATEGY = "--baseline=./mine.py:Mine --candidate=./mine.py:Mine"
ONE_CPU = "--plugin=./mine.py --cluster=1x1cpu/1GiB"

DISKS = """
nodes: [{name: fast, count: 2, labels: {disk: ssd}}, {name: slow, count: 2, labels: {disk: hdd}}]
services: {db: {replicas: 4, cpus: 1}}
until: 20s
"""
SHRINKING = DISKS + "events: [{at: 5s, scale: {db: 2}}]"
UNEQUAL = """
nodes: [{name: big, memory: 16GiB}, {name: small, memory: 4GiB}]
services: {web: {replicas: 5, memory: 1GiB}}
until: 20s
"""
#: The load is more even if web may share the node of db.
THREE = """
nodes: [{name: w, count: 3}]
services: {db: {cpus: 0.5}}
events: [{at: 2s, deploy: {web: {replicas: 5, cpus: 0.5}}}]
until: 30s
"""
#: Two nodes cannot keep three replicas apart.
CROWDED = """
nodes: [{name: w, count: 2}]
services: {db: {replicas: 3, cpus: 0.5}, web: {replicas: 2, cpus: 0.5}}
until: 20s
"""
JOINING = """
nodes: [{name: w, count: 2}]
services: {web: {replicas: 6, cpus: 0.25}}
events: [{at: 1m, join: {name: new}}]
until: 4m
"""
PRICED = """
nodes: [{name: cheap, count: 2, labels: {rent: "1"}}, {name: dear, count: 2, labels: {rent: "5"}}]
services: {web: {replicas: 4, cpus: 1}}
until: 10s
"""
#: Only two of the three replicas of train fit.
TRAINING = """
nodes: [{name: w, count: 2, cpus: 2}]
services: {web: {cpus: 0.25}, train: {replicas: 3, cpus: 1.5}}
until: 20s
"""
JOBS = "job,arrival,lifetime,requested,count,cpus\n" + "".join(
    f"j{number},{number},{seconds},{seconds},1,1\n" for number, seconds in enumerate((100, 900, 600, 30, 20, 40))
)
BURSTS = "job,arrival,lifetime,count,cpus\na,0,100,1,1\nb,2000,100,1,1\nc,4000,100,1,1\n"

ON_HDD = """
@hookimpl
def swarmlab_measure(cluster):
    return {"on_hdd": (sum(task.node.labels["disk"] == "hdd" for task in cluster.tasks), "lower")}
"""
SSD_FILTER = """
@hookimpl
def swarmlab_filter(node):
    return node.labels["disk"] == "ssd"
"""
HARD_TERMS = """
aim = "spread"
@hookimpl
def swarmlab_affinity():
    return [apart("db", "db"), apart("web", "db")]
"""
SOFT_TERMS = """
aim = "broken_affinity:lower"
@hookimpl
def swarmlab_affinity():
    return [apart("web", "web", hard=False), apart("db", "db", hard=False)]
"""
RENT = """
@hookimpl
def swarmlab_cost(node):
    return float(node.labels["rent"]) if node.tasks else 0
"""
LATE = """
aim = "late:lower"
@hookimpl
def swarmlab_metrics(jobs):
    return {"late": sum(job.end_seconds > job.arrival_seconds + 500 for job in jobs)}
"""
#: (text, its replacement)
type Edit = tuple[tuple[str, str], ...]
NEGATED: Edit = (("return ", "return -"),)
UNEVEN: Edit = (("> 1", "< 1"),)


class MatrixRow(NamedTuple):
    """Healthy code for one hook or method, and {kind of pull request: its edit}."""

    hook: str
    code: str
    workload: str
    edits: Mapping[str, Edit]
    flags: str = "--plugin=./mine.py"
    #: Whether a pull request that empties or deletes the function changes what the code is for.
    is_needed: bool = True


ROWS = {
    "filter": MatrixRow(
        "swarmlab_filter",
        SSD_FILTER + ON_HDD,
        DISKS,
        {"inverted": (('== "ssd"', '!= "ssd"'),), "relaxed": (('== "ssd"', '!= "none"'),)},
    ),
    "measure": MatrixRow(
        "swarmlab_measure",
        SSD_FILTER + ON_HDD,
        DISKS,
        {
            "redefined": (("(sum(", "(-1 + sum("),),
            "corrected": (("(sum(", "(1 + sum("),),
            "hidden": (('== "ssd"', '!= "ssd"'), ('== "hdd"', '!= "hdd"')),
            "intended": (('== "ssd"', '!= "ssd"'), ('== "hdd"', '!= "hdd"')),
        },
    ),
    "score": MatrixRow(
        "swarmlab_score",
        """
        aim = "imbalance_memory:lower"
        @hookimpl
        def swarmlab_score(node):
            return node.free_memory_gib / node.memory_gib
        """,
        UNEQUAL,
        {"inverted": NEGATED, "hidden": (*NEGATED, ("lower", "higher"))},
    ),
    "hard-terms": MatrixRow(
        "swarmlab_affinity",
        HARD_TERMS,
        THREE,
        {
            "inverted": (('apart("web"', 'together("web"'),),
            "relaxed": ((', apart("web", "db")', ""),),
            "intended": ((', apart("web", "db")', ""),),
        },
    ),
    "soft-terms": MatrixRow(
        "swarmlab_affinity",
        SOFT_TERMS,
        CROWDED,
        {
            "inverted": (('apart("web"', 'together("web"'),),
            "redefined": ((', apart("db", "db", hard=False)', ""),),
            "corrected": ((', apart("db", "db", hard=False)', ""),),
        },
    ),
    "limit": MatrixRow(
        "swarmlab_limit",
        dedent("""
        @hookimpl
        def swarmlab_limit(group, nodes):
            disks, names = nodes.domain("disk")
            held = np.bincount(disks, nodes.tasks_of(group.service), len(names)).astype(np.int64)
            return Limit(disks, np.array([1 if name == "hdd" else 9 for name in names]) - held, "one on slow disks")
        """)
        + ON_HDD,
        DISKS,
        {"inverted": (('name == "hdd"', 'name != "hdd"'),)},
    ),
    "gang": MatrixRow(
        "swarmlab_gang",
        """
        @hookimpl
        def swarmlab_gang(group):
            return "all" if group.service_name == "train" else ""
        @hookimpl
        def swarmlab_measure(cluster):
            return {"useless": (sum(task.service == "train" for task in cluster.tasks) % 3, "lower")}
        """,
        TRAINING,
        {"inverted": (("service_name ==", "service_name !="),)},
    ),
    "rebalance": MatrixRow(
        "swarmlab_rebalance",
        """
        aim = "spread"
        @hookimpl
        def swarmlab_rebalance(cluster):
            for task in cluster.movable_tasks:
                for node in task.targets:
                    if len(task.node.tasks) - len(node.tasks) > 1:
                        return task.move_to(node)
        """,
        JOINING,
        {"inverted": UNEVEN},
    ),
    "scale-down": MatrixRow(
        "swarmlab_scale_down",
        dedent("""
        @hookimpl
        def swarmlab_scale_down(node):
            return node.labels["disk"] != "ssd"
        """)
        + ON_HDD,
        SHRINKING,
        {"inverted": (('!= "ssd"', '== "ssd"'),)},
    ),
    "cost": MatrixRow(
        "swarmlab_cost",
        RENT,
        PRICED,
        {"inverted": NEGATED, "redefined": (("return ", "return 0.5 * "),), "corrected": (("return ", "return 2 * "),)},
        "--plugin=./mine.py --set=effort=0.01",
    ),
    "cost-of-neighbors": MatrixRow(
        "swarmlab_cost",
        """
        @hookimpl
        def swarmlab_cost(node):
            return bool(node.tasks) + 5 * (node.count("web") > 2)
        """,
        PRICED,
        {"inverted": (("+ 5", "- 5"),), "relaxed": (("+ 5", "+ 0"),)},
        "--plugin=./mine.py --set=effort=0.01",
    ),
    "queue": MatrixRow(
        "swarmlab_schedule",
        """
        aim = "slowdown_mean:lower"
        @hookimpl
        def swarmlab_schedule(turn):
            for job in sorted(turn.waiting, key=lambda job: job.estimate):
                turn.start(job)
        """,
        JOBS,
        {"inverted": ((": job.estimate", ": -job.estimate"),)},
        "--queue=./mine.py --cluster=1x1cpu/1GiB",
    ),
    "power": MatrixRow(
        "swarmlab_power",
        """
        aim = "node_hours:lower"
        @hookimpl
        def swarmlab_power(power):
            return PowerPlan(on=power.needed, off=power.idle & ~power.needed)
        """,
        BURSTS,
        {"inverted": (("on=power.needed", "on=power.off"), ("~power.needed", "power.needed"))},
        "--plugin=./mine.py --cluster=2x1cpu/1GiB@boot_time=10s",
    ),
    "usage": MatrixRow(
        "swarmlab_usage",
        """
        @hookimpl
        def swarmlab_usage(now):
            busy = {"fast1": 3, "fast2": 3, "slow1": 1, "slow2": 1}
            samples = [Sample(at=now, node=name, nano_cpus=int(cpus * 1e9)) for name, cpus in busy.items()]
            return Samples(samples=tuple(samples), interval=10 * SECOND)
        @hookimpl
        def swarmlab_score(node):
            return node.measured_cpus < 2.75
        @hookimpl
        def swarmlab_measure(cluster):
            return {"noise": (sum(task.node.measured_cpus for task in cluster.tasks), "lower")}
        """,
        DISKS,
        {
            "redefined": (('"slow1": 1, "slow2": 1', '"slow1": 0.5, "slow2": 0.5'),),
            "inverted": (("int(cpus * 1e9)", "int((3.5 - cpus) * 1e9)"),),
        },
    ),
    "speed": MatrixRow(
        "swarmlab_speed",
        """
        aim = "completion_seconds_mean:lower"
        @hookimpl
        def swarmlab_speed(job):
            return 0.5
        """,
        JOBS,
        {"redefined": (("0.5", "0.9"),), "corrected": (("0.5", "0.25"),)},
        ONE_CPU,
    ),
    "start-delay": MatrixRow(
        "swarmlab_start_delay",
        """
        aim = "completion_seconds_mean:lower"
        @hookimpl
        def swarmlab_start_delay(start):
            return 60
        """,
        JOBS,
        {"redefined": (("60", "6"),), "corrected": (("60", "120"),)},
        ONE_CPU,
    ),
    "metrics": MatrixRow(
        "swarmlab_metrics", LATE, JOBS, {"redefined": (("500", "5000"),), "corrected": (("500", "50"),)}, ONE_CPU
    ),
    "observe": MatrixRow(
        "swarmlab_observe",
        """
        SEEN = []
        @hookimpl
        def swarmlab_observe(decision):
            SEEN.extend(decision.placed)
        @hookimpl
        def swarmlab_measure(cluster):
            return {"starts": (len(SEEN), "lower")}
        """,
        DISKS,
        {"redefined": (("decision.placed", "decision.pending"),)},
        is_needed=False,
    ),
    "options": MatrixRow(
        "swarmlab_add_options",
        """
        @hookimpl
        def swarmlab_add_options():
            return [Option("disk", "ssd", "the preferred kind of disk")]
        @hookimpl
        def swarmlab_score(node, options):
            return node.labels["disk"] == options["disk"]
        @hookimpl
        def swarmlab_measure(cluster, options):
            return {"astray": (sum(task.node.labels["disk"] != options["disk"] for task in cluster.tasks), "lower")}
        """,
        DISKS,
        {"hidden": (('"ssd"', '"hdd"'),)},
    ),
    "Strategy.score": MatrixRow(
        "score",
        """
        class Mine(Strategy):
            name, aim = "mine", "imbalance_memory:lower"
            def score(self, node):
                return node.free_memory_gib / node.memory_gib
        """,
        UNEQUAL,
        {"inverted": NEGATED},
        STRATEGY,
    ),
    "Strategy.place": MatrixRow(
        "place",
        """
        class Mine(Strategy):
            name, aim = "mine", "pack"
            def place(self, task, nodes):
                return min(nodes, key=lambda node: node.free_cpus)
        """,
        DISKS,
        {"inverted": (("min(", "max("),)},
        STRATEGY,
    ),
    "Strategy.rebalance": MatrixRow(
        "rebalance",
        """
        class Mine(Strategy):
            name, aim = "mine", "spread"
            def score(self, node):
                return -len(node.tasks)
            def rebalance(self, cluster):
                for task in cluster.movable_tasks:
                    for node in task.targets:
                        if len(task.node.tasks) - len(node.tasks) > 1:
                            return task.move_to(node)
        """,
        JOINING,
        {"inverted": UNEVEN},
        STRATEGY,
    ),
    "Strategy.score_removals": MatrixRow(
        "score_removals",
        """
        class Mine(Strategy):
            name, aim = "mine", "pack"
            def score_removals(self, node):
                return -len(node.tasks)
            def score(self, node):
                return -len(node.tasks)
        """,
        "nodes: [{name: w, count: 2}]\nservices: {web: {replicas: 4, cpus: 1}}\n"
        "events: [{at: 5s, scale: {web: 2}}]\nuntil: 30s",
        {"inverted": (("return -", "return "),)},
        STRATEGY,
    ),
}


def list_pull_requests(row: MatrixRow) -> Iterator[tuple[str, str]]:
    """Yield the kind and the code of each pull request to the row's code."""
    code = dedent(row.code)
    yield "comment", f"{code}# A comment.\n"
    for kind, edit in row.edits.items():
        changed = code
        for old, new in edit:
            assert old in changed, (row.hook, kind, old)
            changed = changed.replace(old, new, 1)
        yield kind, changed
    if row.is_needed:
        yield "emptied", _without_function(code, row.hook, keeps_signature=True)
        rest = _without_function(code, row.hook, keeps_signature=False)
        yield "deleted", rest if "def " in rest or "class " in rest else f"{rest}\n{OBSERVER}"


def _without_function(code: str, name: str, *, keeps_signature: bool) -> str:
    module = ast.parse(code)
    for scope in (module, *(each for each in module.body if isinstance(each, ast.ClassDef))):
        for function in [each for each in scope.body if getattr(each, "name", "") == name]:
            function.body = [ast.Pass()]
            if not keeps_signature:
                scope.body.remove(function)
    return ast.unparse(module)
