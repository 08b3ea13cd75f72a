"""Simulation: a whole cluster in virtual time.

It simulates each message. Workloads need only the decisions, and run on `swarmlab.control_plane.virtual`.

Duty: models of networks, disks and tasks, scenarios, fault injection, invariant checks.
Takes: a configuration with a seed, or a scenario file; a `Host` with the strategy and plugins.
Gives: clusters that run the components of `node/`; decision logs that are the same for the same seed.
Never: reads a real clock, sleeps, or uses a random generator that is not derived from the seed.
"""

from swarmlab.sim.checkers import InvariantViolation, check_commit, check_proposal, running_by_node
from swarmlab.sim.cluster import CommitModel, SimCluster, SimClusterConfig
from swarmlab.sim.executor import ExecutorModel, SimExecutor, TaskModel
from swarmlab.sim.scenarios.expectations import unsettled_reasons
from swarmlab.sim.scenarios.scenario import Scenario
from swarmlab.sim.scenarios.scenario_loader import load_scenario
from swarmlab.sim.scenarios.scenario_runner import (
    Regret,
    ScenarioResult,
    play_scenario,
    reproduce_command,
    run_scenario,
)
from swarmlab.sim.soak.random_manager_faults import SeedResult, draw_manager_scenario, run_seed
from swarmlab.sim.soak.random_operations import run_operations
from swarmlab.sim.soak.random_scenarios import draw_scenario, write_scenario
from swarmlab.sim.worker_network import NetworkModel, WorkerNetwork

__all__ = [
    "CommitModel",
    "ExecutorModel",
    "InvariantViolation",
    "NetworkModel",
    "Regret",
    "Scenario",
    "ScenarioResult",
    "SeedResult",
    "SimCluster",
    "SimClusterConfig",
    "SimExecutor",
    "TaskModel",
    "WorkerNetwork",
    "check_commit",
    "check_proposal",
    "draw_manager_scenario",
    "draw_scenario",
    "load_scenario",
    "play_scenario",
    "reproduce_command",
    "run_operations",
    "run_scenario",
    "run_seed",
    "running_by_node",
    "unsettled_reasons",
    "write_scenario",
]
