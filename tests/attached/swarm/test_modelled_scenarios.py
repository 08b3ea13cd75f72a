"""The scenarios of the search on real Engines do no harm in the model; and without any one of the rules, some do."""

from pathlib import Path

import pytest
from attached.swarm.modelled_scenarios import ModelledScenario
from interop import stock_limits
from interop.stock_invariants import Excuse
from msgspec.structs import replace

from swarmlab.attached.swarm import copied_updates, spec_edits, tripwire
from swarmlab.attached.swarm.node_marks import NodeMarks
from swarmlab.attached.swarm.swarm_core import SwarmCore
from swarmlab.scheduling.rebalancer import past_moves
from swarmlab.scheduling.rebalancer.guards import bystanders, docker_promises


@pytest.mark.search(10)
def test_no_scenario_does_harm(seed: int) -> None:
    run = ModelledScenario(seed)
    assert run.run() == [], "\n".join(run.history.lines)


@pytest.mark.long
@pytest.mark.search(10)
def test_a_deployment_during_a_pause_needs_no_excuse(seed: int) -> None:
    run = ModelledScenario(seed, pauses=True)
    assert run.run() == [], "\n".join(run.history.lines)


def test_a_pause_that_does_not_wait_costs_replicas(monkeypatch: pytest.MonkeyPatch) -> None:
    status = SwarmCore.rebalance_status
    monkeypatch.setattr(SwarmCore, "rebalance_status", lambda core: replace(status(core), moving=False))
    assert any("costs replicas" in harm for seed in range(200) for harm in ModelledScenario(seed, pauses=True).run())


@pytest.mark.parametrize("excuse", Excuse, ids=lambda each: each.name)
def test_an_excuse_is_in_the_contract_or_needs_no_move(excuse: Excuse) -> None:
    page = (Path(__file__).parents[3] / "docs/guides/docker-swarm.md").read_text()
    contract = " ".join(page.partition("## Guarantees and risks")[2].partition("\n## ")[0].split())
    assert excuse.sources
    assert all(each in contract or hasattr(stock_limits, each) for each in excuse.sources)


#: {what happens: its seed}
RARE = {
    "an election ends a broken update": 3218,
    "an update copies the spec that frees stuck restarts": 5719,
    "a return replaces another replica of the target": 4978,
    "a return has to wait for another replica of the target": 3107,
    "a lost node pauses the update that restores the spec": 30070,
    "the target is lost, and the replica crashes on a third node": 40824,
    "a return is due while an update is repeated": 43064,
    "a return is due while a broken deployment is paused": 43510,
    "a deployment replaces the task before the move does": 60194,
    "Docker rolls back to the temporary spec, and a kill has left the mark": 7606,
    "the owner rolls back to the temporary spec": 51295,
    "a lost node delays the rollback of a service that has not moved": 8976,
    "a lost node pauses a deployment during a move": 51878,
    "a rollback and a restart both replace a broken task": 71319,
}


@pytest.mark.parametrize("number", RARE.values(), ids=RARE)
def test_a_rare_scenario_does_no_harm(number: int) -> None:
    test_no_scenario_does_harm(number)


#: {rule: (the harm without it, the first seed that shows this, its function)}. Later seeds are tried, too.
RULES = {
    "copied updates": ("a broken deployment", 5, (copied_updates, "to_reverted_spec")),
    "copied orders": ("a good deployment costs replicas", 119, (docker_promises, "_has_safer_updates")),
    "rollbacks need a label": ("a broken deployment costs replicas", 111, (docker_promises, "_is_rolled_back")),
    "overlay networks": ("a bystander restarts", 24, (bystanders, "_to_overlays")),
    "marks are removed": ("bystanders wait", 4, (NodeMarks, "release")),
    "specs are restored": ("something is left", 14, (spec_edits, "_restore_setting")),
    "late failures": ("a replica is lost", 14, (past_moves, "find_held_moves")),
    "failures after a kill": ("a replica is lost", 43, (past_moves, "find_lost_replicas")),
    "rollbacks are reported": ("a stop is not reported", 153, (tripwire, "is_cut_short")),
}


@pytest.mark.long
@pytest.mark.parametrize("rule", RULES)
def test_without_a_rule_the_search_fails(rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    harm, first, function = RULES[rule]
    monkeypatch.setattr(*function, lambda *_: {})
    harms = (each for seed in range(first, first + 200) for each in ModelledScenario(seed).run())
    assert any(each.startswith(harm) for each in harms)
