"""Dashboard of the rebalancer: moves, their effect, and their limits."""

from grafana_foundation_sdk.builders.dashboard import Dashboard, Row
from panels import (
    GOOD_AT_ZERO,
    annotation,
    label_variable,
    lines,
    number,
    with_all,
)
from promql import or_zero, with_label

from boards.status import cluster_board, task_picture


def create_board() -> Dashboard:
    """Return the dashboard."""
    return (
        cluster_board(
            "rebalancing",
            "Rebalancing",
            "What did the rebalancer do, what did it improve, and what limits it?",
            "All panels apply: swarmlab moves its tasks.",
            "All panels apply: swarmlab moves the pods of Deployments that opt in.",
            [with_all(label_variable("service", "Service", "swarmlab_service_skew_tasks{@}", "service"))],
        )
        .annotation(
            annotation(
                "Moves",
                with_label(
                    'sum by (trigger) (increase(swarmlab_rebalance_moves_total{@,outcome="moved"}[30s])) > 0',
                    "text",
                    "$1",
                    "trigger",
                ),
                "purple",
            )
        )
        .with_panel(
            number(
                "Moves in the time range",
                "Tasks that were moved to another node.",
                "short",
                or_zero('round(sum(increase(swarmlab_rebalance_moves_total{@,outcome="moved"}[$__range])))'),
                width=6,
            )
        )
        .with_panel(
            number(
                "Reverted moves",
                "Moves back to the previous node. More than 0: strategies conflict, or a node is flapping.",
                "short",
                or_zero("round(sum(increase(swarmlab_rebalance_pingpong_total{@}[$__range])))"),
                GOOD_AT_ZERO,
                width=6,
            )
        )
        .with_panel(
            number(
                "Moves left in the budget",
                "How many more tasks may be moved within the window of the budget.",
                "short",
                "min(swarmlab_rebalance_budget_left_moves{@})",
                ((None, "red"), (1, "yellow"), (10, "green")),
                width=6,
            )
        )
        .with_panel(
            number(
                "Stopped",
                "1 while an operator paused the rebalancer, or it halted itself; 'swarmlab rebalance status' says why.",
                "short",
                "max(swarmlab_rebalance_stopped{@})",
                GOOD_AT_ZERO,
                width=6,
            )
        )
        .with_row(Row("Moves"))
        .with_panel(
            lines(
                "Moves by trigger",
                "Moves within the time of 'Rates over', by the trigger of their plan and by their outcome.",
                "short",
                (
                    "round(sum by (trigger, outcome) (increase(swarmlab_rebalance_moves_total{@}[$window]))) > 0",
                    "{{trigger}}: {{outcome}}",
                ),
                stacked=True,
                empty="No task was moved in this time range.",
            )
        )
        .with_panel(
            lines(
                "Imbalance before and after the last plan",
                "As the rebalance strategy measures it, in its own units.",
                "short",
                ("max by (when) (swarmlab_rebalance_score{@})", "{{when}}"),
                empty="The rebalancer has made no plan.",
            )
        )
        .with_panel(
            lines(
                "Moves that were not allowed",
                "Of the last plan, by the limit that prevented them.",
                "short",
                ("sum by (reason) (swarmlab_rebalance_blocked_moves{@}) > 0", "{{reason}}"),
                stacked=True,
                empty="No limit has prevented a move.",
            )
        )
        .with_panel(
            lines(
                "Move duration",
                "From the new task of a move to its end, on average over all moves so far.",
                "s",
                (
                    "sum(swarmlab_rebalance_move_duration_seconds_sum{@}) / "
                    "sum(swarmlab_rebalance_move_duration_seconds_count{@})",
                    "mean",
                ),
                empty="No task was moved in this time range.",
            )
        )
        .with_row(Row("Effect"))
        .with_panel(
            lines(
                "Skew of services",
                "Tasks of a service on the node with most of them, less those on the node with fewest. 0 or 1 is even.",
                "short",
                ('max by (service) (swarmlab_service_skew_tasks{@,service=~"$service"})', "{{service}}"),
                empty="No service in this time range.",
            ).height(9)
        )
        .with_panel(task_picture())
    )
