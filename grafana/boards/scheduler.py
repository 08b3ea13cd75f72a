"""Dashboard of the scheduler: decisions, reasons, and the load of the nodes."""

from grafana_foundation_sdk.builders.dashboard import Dashboard, Row
from panels import lines, number, sentences
from promql import or_zero, sentence

from boards.status import cluster_board, gauge_picture, task_picture

_SHARES = ((None, "green"), (0.7, "yellow"), (0.9, "red"))


def create_board() -> Dashboard:
    """Return the dashboard."""
    return (
        cluster_board(
            "scheduler",
            "Scheduler",
            "Where do tasks go, why are some pending, and how full and how balanced are the nodes?",
            "Docker's managers place its tasks: the nodes are as shown, and the decisions are swarmlab's explanations.",
            "The nodes have all pods; the decisions are about those that opt in.",
        )
        .with_panel(
            number(
                "Pending tasks",
                "Tasks that wait for a node now.",
                "short",
                or_zero("sum(swarmlab_scheduler_pending_tasks{@})"),
                ((None, "green"), (1, "yellow")),
            )
        )
        .with_panel(
            number(
                "CPU reserved",
                "Share of the CPUs of all ready nodes that tasks have reserved.",
                "percentunit",
                'max(swarmlab_placement_allocated_ratio{@,resource="cpu"})',
                _SHARES,
            )
        )
        .with_panel(
            number(
                "Memory reserved",
                "Share of the memory of all ready nodes that tasks have reserved.",
                "percentunit",
                'max(swarmlab_placement_allocated_ratio{@,resource="memory"})',
                _SHARES,
            )
        )
        .with_panel(
            number(
                "Nodes in use",
                "Ready nodes with a task that is not global; the others could be switched off.",
                "short",
                "max(swarmlab_placement_nodes_used{@})",
            )
        )
        .with_panel(
            number(
                "Optimality gap",
                "How far the last evaluated plan was from the best one. Start the cluster with --regret-sample.",
                "percentunit",
                "max(swarmlab_placement_regret_ratio{@})",
                ((None, "green"), (0.05, "yellow"), (0.2, "red")),
                empty="needs --regret-sample",
            )
        )
        .with_panel(
            sentences(
                "Strategies",
                "The strategies that place tasks and move them.",
                sentence(
                    'label_join(swarmlab_strategy_info{@} > 0, "both", " ", "strategy", "role")', "text", "$1", "both"
                ),
                height=4,
            ).span(4)
        )
        .with_row(Row("Decisions"))
        .with_panel(
            lines(
                "Scheduling attempts",
                "Placed, pending, or rejected because the cluster changed meanwhile, and repeated.",
                "ops",
                ("sum by (result) (rate(swarmlab_scheduler_attempts_total{@}[$window]))", "{{result}}"),
            )
        )
        .with_panel(
            lines(
                "Why tasks are pending",
                "Pending tasks by the filter that refused most nodes; 'swarmlab explain TASK' shows all.",
                "short",
                ("sum by (reason) (swarmlab_scheduler_pending_tasks{@}) > 0", "{{reason}}"),
                stacked=True,
                empty="No task was pending in this time range.",
            )
        )
        .with_panel(
            lines(
                "Duration of a scheduling round",
                "Median and 99th percentile, without the commit.",
                "s",
                (
                    "histogram_quantile(0.5, sum by (le) "
                    "(rate(swarmlab_scheduler_round_duration_seconds_bucket{@}[$window])))",
                    "median",
                ),
                (
                    "histogram_quantile(0.99, sum by (le) "
                    "(rate(swarmlab_scheduler_round_duration_seconds_bucket{@}[$window])))",
                    "99 %",
                ),
                empty="No task was scheduled in this time range.",
            )
        )
        .with_panel(
            lines(
                "Scheduling latency",
                "From the creation of a task until it has a node: median and 95th percentile, without pending tasks.",
                "s",
                (
                    "histogram_quantile(0.5, sum by (le) "
                    "(rate(swarmlab_scheduler_wait_duration_seconds_bucket{@}[$window])))",
                    "median",
                ),
                (
                    "histogram_quantile(0.95, sum by (le) "
                    "(rate(swarmlab_scheduler_wait_duration_seconds_bucket{@}[$window])))",
                    "95 %",
                ),
                empty="No task was scheduled in this time range.",
            )
        )
        .with_row(Row("Nodes"))
        .with_panel(task_picture())
        .with_panel(
            gauge_picture(
                "Reserved on each node",
                "The larger of the shares of CPU and memory that tasks have reserved.",
                "swarmlab_node_allocated_ratio{@}",
            )
        )
        .with_panel(
            lines(
                "Imbalance",
                "Coefficient of variation of the nodes' loads: 0 where all carry the same.",
                "percentunit",
                ("max by (resource) (swarmlab_placement_imbalance_ratio{@})", "{{resource}}"),
            )
        )
        .with_panel(
            lines(
                "Stranded capacity",
                "Share of the free capacity that is on nodes where the typical task does not fit.",
                "percentunit",
                (
                    # Stored runs and the history of a cluster may have only the second name.
                    "max by (resource) "
                    "(swarmlab_placement_stranded_ratio{@} or swarmlab_placement_fragmentation_ratio{@})",
                    "{{resource}}",
                ),
            )
        )
    )
