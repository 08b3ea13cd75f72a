"""Problems from public issues, reproduced in simulated clusters whose invariants are checked at every commit."""

from pathlib import Path

import pytest
from move_invariants import ScenarioRun, run_watched_scenario

from swarmlab.api import MINUTE, PluginError
from swarmlab.plugin_host.host import Host

EXAMPLES = Path(__file__).resolve().parents[3] / "examples" / "scenarios"
HEADER = "description: A thread.\nsource: made up by a test\nstrategies: [rebalance]\n"


def run_text(folder: Path, text: str, **options: str) -> ScenarioRun:
    path = folder / "made-up.yml"
    path.write_text(HEADER + text)
    return run_watched_scenario(path, **options)  # type: ignore[arg-type]


def test_moby_24103_a_fifth_node_joins_and_one_task_moves() -> None:
    run = run_watched_scenario(EXAMPLES / "fifth-node.yml")
    [plan] = [plan for plan in run.records("rebalance-plan") if plan["moves"]]
    assert (len(plan["moves"]), plan["bound"]) == (1, 1)
    assert (run.result.moves, run.result.restarts) == (1, 0)


def test_moby_25353_two_nodes_join_and_exactly_four_tasks_move() -> None:
    run = run_watched_scenario(EXAMPLES / "two-join.yml")
    assert sorted(run.result.tasks["web"].values()) == [2, 2, 2, 3, 3]
    assert (run.result.moves, run.result.restarts, len(run.watch.begun)) == (4, 0, 4)
    [done] = run.records("rebalance-done")
    assert (done["moved"], done["failed"], done["left"]) == (4, 0, 0)
    assert [move["outcome"] for move in run.records("rebalance-move")] == ["moved"] * 4


@pytest.mark.parametrize("strategy", ["spread", "rebalance"])
def test_moby_25353_the_same_on_demand(strategy: str) -> None:
    run = run_watched_scenario(EXAMPLES / "plan-and-apply.yml", strategy=strategy)
    assert (run.result.moves, run.result.restarts) == (4, 0)
    refusals = [fields["error"] for fields in run.records("refused", "operator")]
    assert "paused: not now" in refusals[0]
    assert "stale" in refusals[1]
    assert "is being stopped" in refusals[1]


def test_moby_30666_services_of_one_replica_stay() -> None:
    run = run_watched_scenario(EXAMPLES / "one-replica-stays.yml")
    assert {move.service for move in run.watch.begun} == {
        service.id for service in run.cluster.view.services() if service.spec.annotations.name == "web"
    }


def test_swarmkit_1296_the_next_node_that_dies_finds_the_empty_one_filled() -> None:
    run_watched_scenario(EXAMPLES / "empty-node-next.yml", strategy="rebalance")


@pytest.mark.parametrize("cap", [1, 3, 8])
def test_kubernetes_61607_moves_to_a_new_node_come_a_few_at_a_time(tmp_path: Path, cap: int) -> None:
    text = (EXAMPLES / "arrivals-cap.yml").read_text().replace('arrivals: "3"', f'arrivals: "{cap}"')
    text = text.replace("replicas: 200", "replicas: 60").replace("moves: 100", "moves: 30")
    path = tmp_path / "cap.yml"
    path.write_text(text)
    run = run_watched_scenario(path)
    assert run.result.moves == 30
    assert list(run.watch.arriving.values()) == [cap]


def test_descheduler_1695_tasks_too_large_for_the_new_node_stay_with_the_reason() -> None:
    run = run_watched_scenario(EXAMPLES / "too-large-to-move.yml")
    assert run.result.moves == 0
    [kept] = run.records("rebalance-plan")[-1]["kept"]
    assert "insufficient resources" in kept["reason"]


def test_descheduler_1584_room_for_one_is_a_plan_of_one() -> None:
    run = run_watched_scenario(EXAMPLES / "room-for-one.yml")
    assert [len(plan["moves"]) for plan in run.records("rebalance-plan") if plan["moves"]] == [1]


def test_otaru_2805_opposite_aims_are_refused_at_start_and_on_demand() -> None:
    with pytest.raises(PluginError, match="use strategies with the same objective"):
        Host.load("binpack", mover="rebalance")
    with pytest.raises(PluginError, match="the placement strategy binpack packs them"):
        Host.load("binpack").registry.find_rebalance_strategy()
    with pytest.raises(PluginError, match="packs them"):
        Host.load("optimal", parameters={"objective": "pack"}).registry.find_rebalance_strategy("rebalance")
    assert Host.load("optimal").registry.find_rebalance_strategy().name == "rebalance"
    assert Host.load("spread", mover="rebalance").registry.find_rebalance_strategy().name == "rebalance"


def test_otaru_2890_a_mover_that_the_scheduler_would_undo_moves_nothing(tmp_path: Path) -> None:
    """The strategy declares no aim, but a move that the placement would undo is still refused."""
    module = tmp_path / "pack_quietly.py"
    module.write_text(
        "from swarmlab.plugin import Move, Moves, Scores, Strategy\n"
        "import numpy as np\n\n\n"
        "class PackQuietly(Strategy):\n"
        '    """Fullest first, and moves the other way."""\n\n'
        '    name = "pack-quietly"\n\n'
        "    def score(self, group, nodes, view):\n"
        "        return Scores(np.minimum(1.0, nodes.tasks / 100))\n\n"
        "    def rebalance(self, view, trigger):\n"
        "        tasks = [task for each in view.services for task in view.tasks_of(each) if task.active]\n"
        "        counts = {node: sum(task.node_id == node for task in tasks) for node in view.nodes.ids}\n"
        "        most, least = max(counts, key=counts.get), min(counts, key=counts.get)\n"
        "        if counts[most] - counts[least] < 2:\n"
        "            return Moves()\n"
        "        task = next(task for task in tasks if task.node_id == most)\n"
        '        return Moves(moves=(Move(task.id, least, "to spread"),), imbalance_before=1.0)\n'
    )
    text = (
        "nodes: [{name: w, count: 2}]\nservices:\n  web: {replicas: 4}\n"
        "events:\n  - {at: 20s, join: {name: w3}}\nuntil: 2m\n"
    )
    run = run_text(tmp_path, text, strategy=f"{module}:PackQuietly")
    assert run.result.moves == 0
    [refused] = run.records("rebalance-plan")[-1]["refused"]
    assert refused["why"].startswith("pack-quietly, which places tasks, would put it on w")
    assert run.cluster.manager.metrics_snapshot()["swarmlab_rebalance_blocked_moves"]["placement",] == 1


def test_cockroach_66818_a_node_that_flaps_gets_few_moves_and_none_while_suspect() -> None:
    run = run_watched_scenario(EXAMPLES / "flapping-node.yml")
    suspect_since = run.records("node-flapping")[0]["at"]
    flapper = run.cluster.worker("w4").node_id
    start = run.cluster.events.start
    to_it = [move.at - start for move in run.watch.begun if move.target == flapper]
    # It is flapping from its third return until it was stable for a minute, ten and a half minutes after the start.
    assert [at for at in to_it if suspect_since < at < 10.5 * MINUTE] == []
    assert len(run.watch.begun) <= 10


def _cycles(folder: Path, every: int, settle: str) -> ScenarioRun:
    """Run a cluster in which one node after the other is drained and activated again, every `every` seconds."""
    events = [
        f"  - {{at: {20 + number * every}s, drain: w{number % 10 + 1}}}\n"
        f"  - {{at: {20 + number * every + every // 2}s, activate: w{number % 10 + 1}}}\n"
        for number in range(1200 // every)
    ]
    return run_text(
        folder,
        f"settle: {settle}\nnodes: [{{name: w, count: 10}}]\nservices:\n  web: {{replicas: 20}}\n"
        "events:\n  - {at: 5s, rebalance-set: {cluster-moves: '6', cooldown: 1s, min-age: 1s, no-return: 1s}}\n"
        + "".join(events)
        + "until: 21m\n",
    )


@pytest.mark.long
def test_karpenter_2909_a_cycle_ten_times_faster_moves_no_more(tmp_path: Path) -> None:
    """The budget belongs to a time window, not to a plan, so more plans do not lead to more moves."""
    slow, fast = _cycles(tmp_path, 200, "10s"), _cycles(tmp_path, 20, "1s")
    assert len(fast.records("rebalance-plan")) > 3 * len(slow.records("rebalance-plan"))
    assert slow.watch.most_within(10 * MINUTE) == 6
    assert fast.watch.most_within(10 * MINUTE) == 6
