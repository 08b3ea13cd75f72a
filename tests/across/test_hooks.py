"""Each hook of a user's plugin has its effect on the tasks of a cluster, and users see its reasons."""

from pathlib import Path
from textwrap import dedent

import pytest

EVERYWHERE = {"w1": 1, "w2": 1, "w3": 1}


@pytest.fixture
def with_plugin(swarm, tmp_path):
    """Start a swarm with a plugin of these lines. w1 has the label `quiet=yes`."""

    def start(source, flags=""):
        (tmp_path / "mine.py").write_text(f"from swarmlab.plugin import *\nimport numpy as np\n{dedent(source)}")
        cluster = swarm(f"--plugin {tmp_path}/mine.py {flags}")
        cluster.type("node update --label-add quiet=yes w1")
        return cluster

    return start


def test_filter(with_plugin):
    cluster = with_plugin("""
        @hookimpl
        def swarmlab_filter(group, nodes):
            return Refusals(nodes.label("node.labels.quiet") == "yes", "no tasks on quiet nodes")
    """)
    cluster.type("service create --name web --replicas 4 nginx")
    assert cluster.running("web") == {"w2": 2, "w3": 2}
    cluster.type("node update --availability drain w2", "node update --availability drain w3")
    assert "no tasks on quiet nodes" in cluster.type("explain web")


def test_limit(with_plugin):
    cluster = with_plugin("""
        @hookimpl
        def swarmlab_limit(group, nodes):
            everywhere = np.zeros(len(nodes), np.int64)
            return Limit(everywhere, np.array([2 - nodes.tasks_of(group.service).sum()]), "two are enough")
    """)
    cluster.type("service create --name web --replicas 3 nginx")
    assert sum(cluster.running("web").values()) == 2
    explanation = cluster.type("explain web")
    assert "two are enough" in explanation
    assert "1 unschedulable, for example" in explanation


def test_gang(with_plugin):
    cluster = with_plugin("""
        @hookimpl
        def swarmlab_gang(group):
            return group.service_name
    """)
    cluster.type("service create --name web --replicas 4 --reserve-cpu 3 nginx")
    assert cluster.running("web") == {}
    cluster.type("service update --replicas 3 web")
    assert cluster.running("web") == EVERYWHERE


def test_score(with_plugin):
    cluster = with_plugin("""
        @hookimpl
        def swarmlab_score(nodes):
            return Scores((nodes.label("node.labels.quiet") == "yes").astype(float))
    """)
    cluster.type("service create --name web nginx")
    assert cluster.running("web") == {"w1": 1}


def test_cost(with_plugin):
    source = """
        @hookimpl
        def swarmlab_cost(contents, nodes):
            return contents.tasks * np.where(nodes.label("node.labels.quiet") == "yes", 1, 5)[contents.node]
    """
    cluster = with_plugin(source, "--strategy optimal")
    cluster.type("service create --name web --replicas 3 nginx")
    assert cluster.running("web") == {"w1": 3}
    assert "the cost by mine is 3 in all, w1 3" in cluster.type("explain web")


def test_affinity(with_plugin):
    cluster = with_plugin("""
        @hookimpl
        def swarmlab_affinity(group):
            return Terms((parse_term("node.labels.quiet==yes"),))
    """)
    cluster.type("service create --name web --replicas 3 nginx")
    assert cluster.running("web") == {"w1": 3}


def from_manual(file):
    page = "".join(path.read_text() for path in sorted(Path(__file__).parents[2].glob("docs/guides/*.md")))
    return page.split(f"```python {file}\n")[1].partition("```")[0]


def test_services_with_the_same_label_keep_apart(with_plugin):
    cluster = with_plugin(from_manual("keep_apart.py"), "--strategy binpack")
    cluster.type("service create --name db --label apart=disk nginx")
    cluster.type("service create --name logs --replicas 3 --label apart=disk nginx")
    assert {**cluster.running("db"), **cluster.running("logs")} == EVERYWHERE
    assert len(cluster.pending("logs")) == 1


def test_rebalance(with_plugin):
    cluster = with_plugin("""
        @hookimpl
        def swarmlab_rebalance(view, nodes):
            for task in view.movable_tasks():
                if nodes.label("node.labels.quiet")[nodes.index(task.node_id)] == "yes":
                    yield Move(task.id, nodes.ids[view.move_targets(task).argmax()], "too loud")
    """)
    cluster.type("rebalance set mode=plan", "service create --name web --replicas 3 nginx")
    cluster.pass_time("1m")
    assert "too loud" in cluster.type("rebalance plan --strategy mine")
    assert "swarmlab runs already" in cluster.run("rebalance plan --plugin ./other.py").err
    cluster.type("rebalance apply")
    cluster.pass_time("1m")
    assert sorted(cluster.running("web")) == ["w2", "w3"]


def test_one_move_in_each_plan_evens_a_service(with_plugin):
    cluster = with_plugin(from_manual("best_move.py"))
    cluster.type("node update --availability drain w3", "service create --name web --replicas 30 nginx")
    cluster.type("node update --availability active w3")
    cluster.pass_time("5m")
    assert cluster.running("web") == {"w1": 10, "w2": 10, "w3": 10}


def test_old_tasks_move_without_any_event(with_plugin):
    cluster = with_plugin(from_manual("old_tasks.py").replace("24 * 3600", "3600"))
    cluster.type("service create --name web --replicas 3 nginx")
    first = {task.id for task in cluster.tasks("web")}
    cluster.pass_time("55m")
    assert {task.id for task in cluster.tasks("web")} == first
    cluster.pass_time("20m")
    assert len({task.id for task in cluster.tasks("web")} - first) == 3


def test_usage(with_plugin):
    """The strategy `usage-aware` avoids the nodes that are busy."""
    cluster = with_plugin(
        """
        @hookimpl
        def swarmlab_usage(now):
            busy = {"w1": 3, "w2": 3, "w3": 0}
            at = now - SECOND
            return Samples(interval=10 * SECOND, samples=tuple(
                Sample(at=at, node=node, nano_cpus=cpus * 10**9, memory_bytes=0) for node, cpus in busy.items()
            ))
        """,
        "--strategy usage-aware",
    )
    cluster.type("service create --name web nginx")
    assert cluster.running("web") == {"w3": 1}


def test_observe_with_an_option(with_plugin, tmp_path):
    cluster = with_plugin(
        """
        @hookimpl
        def swarmlab_add_options():
            return [Option("file", "")]

        @hookimpl
        def swarmlab_observe(decision, options):
            with open(options["mine.file"], "a") as file:
                print(decision.service_name, len(decision.placed), file=file)
        """,
        f"--set mine.file={tmp_path}/seen",
    )
    cluster.type("service create --name web nginx")
    assert (tmp_path / "seen").read_text() == "web 1\n"


def test_strategies_and_plugins_of_a_package(swarm, tmp_path, monkeypatch):
    """An installed package registers them by name."""
    (tmp_path / "corner.py").write_text(
        dedent("""
        import numpy as np
        from swarmlab.plugin import Refusals, Scores, Strategy, hookimpl

        class First(Strategy):
            name = "first"

            def score(self, group, nodes, view):
                return Scores(1.0 - np.arange(len(nodes)) / len(nodes))

        class Quiet:
            @hookimpl
            def swarmlab_filter(self, nodes):
                return Refusals(nodes.label("node.labels.quiet") == "yes", "quiet")

        @hookimpl
        def swarmlab_register_strategies():
            return [First]

        @hookimpl
        def swarmlab_register_plugins():
            return {"quiet": Quiet()}
        """)
    )
    (tmp_path / "corner-1.dist-info").mkdir()
    (tmp_path / "corner-1.dist-info" / "METADATA").write_text("Name: corner\nVersion: 1\n")
    (tmp_path / "corner-1.dist-info" / "entry_points.txt").write_text("[swarmlab]\ncorner = corner\n")
    monkeypatch.syspath_prepend(tmp_path)
    cluster = swarm("--strategy first --plugin quiet")
    cluster.type("service create --name one --replicas 3 nginx")
    [node] = cluster.running("one")
    cluster.type(f"node update --label-add quiet=yes {node}", "service create --name two --replicas 3 nginx")
    assert len(cluster.running("two")) == 1
    assert node not in cluster.running("two")
