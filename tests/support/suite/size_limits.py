"""The sizes from which the deciding code takes another path, and tiny values with which small clusters take it, too.

A search with `@with_tiny(TABLE, ...)` examines each seed twice: as it is, and with values that the seed draws from
these tables. It names the tables under which its assertions must hold. Add each new threshold here. Those that only
a child process reads cannot be set: `cpsat.TANGENTS`, and `MIN_SINGLE_READS` of `remote_objects`.
"""

import importlib
import random
import sys

import pytest

_OPTIMAL, _REBALANCE = "swarmlab_strategies.optimal", "swarmlab_strategies.rebalance"
_SCHEDULER, _REBALANCER = "swarmlab.scheduling.scheduler", "swarmlab.scheduling.rebalancer"
_HOST = "swarmlab.plugin_host"

#: {module: {constant: tiny values}}. These select a faster algorithm or bound a cache, and change no decision.
SHORTCUTS = {
    "swarmlab.plugin.filling": {"MAX_SORTED_KEYS": (1, 3), "BLOCK_SIZE": (1, 2), "MAX_SORTED_NODES": (0, 3)},
    "swarmlab.framework.reductions": {"MAX_LISTED": (0, 3)},
    "swarmlab.framework.store.journal": {"MAX_CHANGES": (1, 7)},
    f"{_HOST}.formulas.cache": {"MAX_FORMULAS": (1, 2)},
    f"{_HOST}.formulas.symbols": {"MAX_RUN_STEPS": (5, 20)},
    f"{_HOST}.formulas.tracing": {"MAX_RUNS": (1, 3)},
    f"{_HOST}.placement.look_ahead": {"MAX_ENTRIES": (1, 20), "LADDER_STEPS": (2,), "COSTLY_LADDER_STEPS": (2,)},
    f"{_HOST}.plain.node_probe": {"MAX_COLUMNS": (1, 2)},
    f"{_HOST}.plain.plain_calls": {"MIN_SHARING": (1, 3), "MAX_COSTS": (1, 5), "UNSHARED_CALLS": (1,)},
    f"{_HOST}.plain.view_reader": {"MIN_READS": (2,)},
    f"{_HOST}.queues.node_profile": {"_MAX_SIZES": (1, 2)},
    f"{_HOST}.queues.queue_nodes": {"_SPARE_DEMANDS": (0,), "_MAX_ORDERS": (1,)},
    f"{_HOST}.placement.stepwise": {"MIN_AHEAD": (2,)},
    f"{_SCHEDULER}.pending.backlog": {"MIN_BACKLOG": (1, 2), "MAX_LOOPED_ENTRIES": (0, 1)},
    f"{_SCHEDULER}.views.branches": {"MAX_CACHED_BRANCHES": (1, 5)},
    f"{_SCHEDULER}.columns.devices": {"MAX_LOOPED_NODES": (0, 1)},
    f"{_SCHEDULER}.columns.node_columns": {"MAX_CACHED": (1, 2), "MAX_LOOPED_TASKS": (0, 1)},
    f"{_SCHEDULER}.columns.node_table": {"MAX_UNMERGED_PLACEMENTS": (1, 2)},
    f"{_SCHEDULER}.columns.node_traits": {"MAX_VALUES": (1, 2), "MAX_TAINTS": (1,)},
    f"{_SCHEDULER}.columns.task_counts": {"MAX_COLUMNS": (1, 2), "MAX_TOUCHED": (1, 3)},
    f"{_SCHEDULER}.columns.task_rows": {"MAX_SPARE_ROWS": (0, 3)},
    f"{_SCHEDULER}.columns.task_table": {"MAX_BRANCHES": (1, 2)},
    f"{_SCHEDULER}.views.decision_history": {"MAX_SORTED_NODES": (1, 3)},
    f"{_SCHEDULER}.views.object_views": {"MAX_READERS": (1,)},
    f"{_SCHEDULER}.queue.turn_draft": {"_MAX_BRANCHES": (1, 2)},
    "swarmlab_strategies.best_fit": {"MAX_LOOPED_NODES": (0, 1)},
    "swarmlab_strategies.gpu.fgd": {"MAX_CACHED_REQUESTS": (1, 2)},
    f"{_OPTIMAL}.search_goals": {"MAX_COUNTS": (500,)},
}
#: These divide or sample the work. A result may differ, but the work gets done, and comes to rest.
SAMPLES = {
    "swarmlab.plugin.local_search": {
        "MIN_SAMPLE": (16, 40),
        "MAX_SAMPLE": (16, 40),
        "MAX_LISTED": (0,),
        "LocalSearch.LARGE": (2,),
    },
    "swarmlab.scheduling.orchestrator.cleanup": {"BATCH_SIZE": (2,)},
    f"{_OPTIMAL}.search_phases": {"MAX_ANNEALED_TASKS": (1,)},
    f"{_OPTIMAL}.strategy": {"MAX_SOLVER_FIRST_CELLS": (0,)},
    f"{_REBALANCE}.single_replicas": {"MAX_TASKS": (1,), "MAX_NODES": (1,)},
    f"{_REBALANCE}.measured_search": {"MAX_PAIRS": (1, 30)},
    f"{_REBALANCER}.short_nodes": {"MAX_TASKS": (1,)},
}
#: These cut a search or a round short. A result may be worse, but it breaks no rule, and claims no false proof.
CUTS = {
    "swarmlab.plugin.local_search": {"MAX_SETS_PER_BATCH": (1,)},
    "swarmlab.plugin.reachable_load": {"MAX_PASSES": (1,)},
    "swarmlab.scheduling.facts.shared_volumes": {"MAX_MOUNTS": (2,)},
    "swarmlab.scheduling.orchestrator.orchestrator": {"MAX_NEW_TASKS": (1, 3)},
    "swarmlab_strategies.gpu.offers": {"MAX_SHAPES": (1, 2), "MAX_CONSTRAINTS": (1,), "MAX_SAMPLED_NODES": (1,)},
    "swarmlab_strategies.gpu.share_prices": {"MAX_SHARES": (1,), "MAX_ITERATIONS_PER_SHARE": (1,)},
    f"{_OPTIMAL}.room_search": {"MAX_TRIES": (1, 3), "MAX_SETS": (1, 2), "MAX_DEPTH": (1,)},
    f"{_OPTIMAL}.room_problem": {"MAX_SIMULTANEOUS_MOVES": (1,)},
    f"{_OPTIMAL}.search_phases": {"MAX_PAIRS": (1, 8, 30)},
    f"{_OPTIMAL}.strategy": {"MAX_SOLVER_GROUPS": (1, 2), "CELLS_PER_EFFORT": (10,)},
    f"{_REBALANCE}.draft": {"MAX_PASSES": (1,), "MAX_SEARCHES": (1, 2)},
    f"{_REBALANCE}.balance_search": {"STEPS": (1, 5), "STEPS_EACH": (0,)},
    f"{_REBALANCE}.misplaced_tasks": {"MAX_PASSES": (1,)},
    f"{_REBALANCER}.empty_nodes": {"MAX_THOROUGH_STEPS": (1, 10), "MAX_THOROUGH_NODES": (1,)},
    f"{_REBALANCER}.guards.hard_rules": {"MAX_PARTNERS": (1,)},
    f"{_REBALANCER}.guards.vetting": {"MAX_DETOURS": (0, 1), "MAX_BUDGET_PASSES": (1,)},
    f"{_REBALANCER}.oscillation": {"MAX_PLACEMENTS": (2,)},
    f"{_REBALANCER}.planner": {"MAX_CALLS": (1, 2), "MAX_REUNIONS": (1,)},
    f"{_REBALANCER}.room": {"MAX_ATTEMPTS": (1,)},
    f"{_REBALANCER}.standstill": {"MAX_TRIES": (1,), "MAX_WAITING": (1,)},
    f"{_REBALANCER}.target_hints": {"STEPS": (1,), "MAX_PAIRS": (1, 30)},
    f"{_REBALANCER}.target_search": {"MAX_BACKTRACKS": (1, 2), "MAX_TARGETS": (1,)},
    f"{_SCHEDULER}.pods.pod_batches": {"MAX_SINGLE_RECORDS": (1,)},
    f"{_SCHEDULER}.queue.job_index": {"MAX_WAITING": (1, 2), "MAX_ENDS": (1,)},
    f"{_SCHEDULER}.rounds.round_changes": {"MAX_TOGETHER": (2,)},
}
#: Chance that a constant gets a tiny value. One path may hide another.
CHANCE = 0.8


def with_tiny(*tables):
    """Return the decorator of a search."""
    cases = pytest.mark.parametrize("size_limits", [(), tables], ids=["usual", "tiny"], indirect=True)
    return lambda test: pytest.mark.usefixtures("size_limits")(cases(test))


def set_limit(monkeypatch, module, name, value):
    """Change a constant, also in the modules of its package that have imported it."""
    owner = importlib.import_module(module)
    usual = getattr(owner, name, None)
    monkeypatch.setattr(f"{module}.{name}", value)
    if usual is None or usual <= 256:  # Unrelated small integers are one object, too.
        return
    for other in list(sys.modules.values()):
        if getattr(other, "__package__", None) == owner.__package__ and vars(other).get(name) is usual:
            monkeypatch.setattr(other, name, value)


@pytest.fixture
def size_limits(request, monkeypatch, seed):
    """Set tiny values of the tables, and return them."""
    drawn = {}
    for table in request.param:
        for module, constants in table.items():
            for name, values in constants.items():
                rng = random.Random(f"{seed} {module} {name}")  # A new row changes no other.
                if rng.random() < CHANCE:
                    drawn[module, name] = rng.choice(values)
                    set_limit(monkeypatch, module, name, drawn[module, name])
    return drawn
