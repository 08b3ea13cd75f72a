"""Gives the marker `live` to the slow tests, most of which start real programs. `make live` runs them."""

from pathlib import Path

import pytest

#: Fixtures that are a Docker Engine, Kubernetes or a browser.
FIXTURES = frozenset({"browser", "engine_at", "kubernetes"})
#: Beginnings of the ids of further such tests, below this folder.
PREFIXES = (
    # Docker Engines and their clients, Kubernetes, and the network of the kernel.
    "docker_clients/",
    "interop/",
    "own_cluster/overlay/test_kernel_search.py",
    "own_cluster/overlay/test_overlay_networks.py",
    "own_cluster/overlay/test_overlay_upgrade.py",
    "test_kubernetes_script.py",
    # A browser or Prometheus.
    "laboratory/reports/test_job_reports.py",
    "laboratory/reports/test_reports.py",
    "grafana/test_live_boards.py",
    "grafana/test_prometheus.py",
    "grafana/test_stored_runs.py",
    "serving/page/",
    "strategies/test_usage_prometheus.py",
    # Nodes, tasks and relays in real time.
    "studies/bench/",
    "cli/laboratory/test_cli_demo.py",
    "cli/run/",
    "own_cluster/daemon/",
    "examples/test_dockercoins_live.py",
    "own_cluster/executors/",
    "fleet/",
    "integration/",
    "own_cluster/local_cluster/",
    "own_cluster/relay/",
    "systems/",
    "strategies/optimal/test_optimal_live.py",
    # Processes of swarmlab: clusters, commands and candidates.
    "attached/swarm/test_commands.py",
    "cli/diagnosis/test_cli_doctor.py::test_the_engine_is_that_of_the_node",
    "cli/laboratory/test_cli_ab.py::test_a_file_as_it_was_at_a_commit",
    "cli/laboratory/test_cli_ab.py::test_a_strategy_that_packs_is_worse_by_balance",
    "cli/laboratory/test_cli_mistakes.py",
    "cli/laboratory/test_cli_plugin.py::test_what_is_checked_is_reported",
    "cli/laboratory/test_ending_signals.py",
    "cli/output/test_cli_ascii_output.py",
    "cli/output/test_cli_terminal.py",
    "cli/service/test_cli_service_health.py::test_a_real_crash_loop_is_an_error",
    "cli/strategy/test_cli_strategy.py::test_a_choice_that_ends_rebalancing_warns",
    "cli/strategy/test_cli_strategy.py::test_the_files_of_a_cluster",
    "cli/swarm/test_cli_swarm.py",
    "cli/swarm/test_docker_env.py",
    "cli/test_cli_kube_flag.py::test_without_the_flag_",
    "own_cluster/docker_api/test_process.py",
    "edges/grpc/test_raft_kill.py",
    "plugin/hosting/processes/",
    "laboratory/experiment/players/test_pool_player.py::test_a_queue_cannot_hold_up_a_run",
    "laboratory/experiment/players/test_pool_player.py::test_decisions_that_the_process_has_made_up_are_refused",
    "laboratory/experiment/test_candidate_process.py",
    "laboratory/experiment/test_job_models.py::test_plugin_check_calls_the_hooks_of_jobs",
    "laboratory/experiment/test_job_queues.py::test_mistakes_of_a_queue_are_named",
    "studies/strategy_search/test_cheats.py",
    "studies/strategy_search/test_evaluate.py",
    "studies/strategy_search/test_evolve.py",
    "testing/test_job_conformance.py",
    # Another Python, with another hash seed, for pytest or for the wheel.
    "cli/laboratory/test_cli_examples.py::test_the_wheel_",
    "cli/laboratory/test_cli_plugin.py::test_the_tests_of_",
    "laboratory/experiment/test_simulate.py::test_log_does_not_depend_on_the_hash_seed",
    "scheduling/orchestrator/test_orchestrator_properties.py::test_the_same_history_gives_the_same_decisions_",
    "plugin/test_limits_and_gangs.py::test_shipped_plugins_do_not_depend_on_the_hash_seed",
    "sim/test_random_manager_faults.py::test_a_seed_writes_the_same_log_under_any_hash_seed",
    "sim/test_scenarios.py::test_decision_log_is_the_same_under_any_hash_seed",
    "strategies/optimal/test_optimal.py::test_the_same_bytes_in_every_process",
    "strategies/rebalance/test_rebalance_plans.py::test_the_hash_seed_decides_nothing",
    "test_searches.py::test_a_seed_that_failed_runs_always",
    "testing/test_conformance.py::test_no_shipped_strategy_depends_on_the_hash_seed",
    # Tests of the searches themselves: many seeds, until one finds a planted fault.
    "attached/kubernetes/test_harm_search.py::test_the_search_finds_",
    "attached/swarm/test_modelled_scenarios.py::test_a_pause_that_does_not_wait_",
    "attached/swarm/test_modelled_scenarios.py::test_without_a_rule_",
    "attached/swarm/test_small_swarms.py::test_without_a_rule_",
    "scheduling/rebalancer/test_rebalancer_properties.py::test_the_watch_sees_",
    "sim/test_random_operations.py::test_the_search_finds_",
    # Whole comparisons, and simulations of days.
    "cli/laboratory/test_cli_ab.py::test_moves_that_balance_",
    "cli/laboratory/test_cli_ab.py::test_recorded_tasks_give_no_interval",
    "laboratory/ab/test_dishonest_policies.py::test_no_metric_and_no_gate_",
    "laboratory/ab/test_site_replay.py",
    "laboratory/experiment/test_long_queues.py::test_schedules_are_equal_",
    "laboratory/experiment/test_moves_of_runs.py::test_the_default_workload_",
    "laboratory/experiment/test_usage_of_runs.py::test_a_measure_judges_both_arms",
    "laboratory/experiment/test_usage_of_runs.py::test_less_overload_is_better_",
    "scheduling/rebalancer/test_proposers.py::test_old_tasks_move_each_day",
    "strategies/rebalance/test_rebalance_churn.py",
    "strategies/slurm/test_slurm_recordings.py::test_a_full_table_",
    "strategies/slurm/test_slurm_recordings.py::test_waits_are_about_",
    # The compiler numba, and long runs of the solver.
    "cli/laboratory/test_cli_roadef.py",
    "studies/reproduce/roadef/",
    "studies/reproduce/test_prism.py",
    "studies/reproduce/test_roadef_bench.py",
    # Earlier releases and other tools, which are installed first, and the commands of the manual.
    "compat/test_stored_data.py",
    "docs/test_manual.py::test_commands_of_a_page",
    "laboratory/experiment/test_code_versions.py",
    "laboratory/experiment/test_github_action.py",
    "own_cluster/overlay/test_overlay_managers.py::test_the_last_release_",
    "studies/strategy_search/test_evolve_tools.py",
)
#: The story in which a node returns stays in `make test`.
KEPT = "integration/test_founding_story.py::test_rejoin_on_processes"


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """In `make test`, do not import the files that have only live tests."""
    name = str(collection_path).removeprefix(f"{Path(__file__).parent}/") + "/" * collection_path.is_dir()
    is_live = name.startswith(PREFIXES) and not KEPT.startswith(name)
    return True if is_live and config.option.markexpr == "not live and not long" else None


def pytest_itemcollected(item: pytest.Item) -> None:
    name = item.nodeid.removeprefix(f"{Path(__file__).parent.name}/")
    has_program = item.get_closest_marker("docker") or not FIXTURES.isdisjoint(getattr(item, "fixturenames", ()))
    if (has_program or name.startswith(PREFIXES)) and name != KEPT:
        item.add_marker(pytest.mark.live)
