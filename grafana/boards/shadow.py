"""Dashboard of shadow strategies: what another strategy would have done with the same tasks."""

from grafana_foundation_sdk.builders.common import VizTextDisplayOptions
from grafana_foundation_sdk.builders.dashboard import Dashboard, Row
from grafana_foundation_sdk.models.common import BigValueTextMode
from panels import (
    lines,
    number,
    steps_by_arm,
    with_means,
)
from promql import IS_SCRAPED, sentence

from boards.arms import arm_variable, empty_nodes, picture_variables, placements
from boards.status import cluster_board

_LIVE = '@,run="live"'
_IMBALANCE = f'swarmlab_arm_measure{{{_LIVE},measure="imbalance_tasks"}}'
#: A sum has the order of its left side, so this puts the arms in the order of their heat maps.
_ZERO_OF_EACH_ARM = f"0 * sort(max by (title) (swarmlab_arm_position{{{_LIVE}}}))"
#: A former leader keeps its counters.
_OF_LEADER = "and on (instance) (swarmlab_raft_leader{@} == 1 or swarmlab_attach_connected{@})"
_NO_PLACEMENT = "No shadow repeated a placement in this time range."


def create_board() -> Dashboard:
    """Return the dashboard."""
    return (
        cluster_board(
            "shadow",
            "Shadow",
            "Where would another strategy place the same tasks? Start the cluster with --shadow NAME.",
            "The live arm is what Docker and the moves of swarmlab have made.",
            "The live arm is what kube-scheduler and swarmlab have made.",
            [arm_variable(_LIVE), *picture_variables(_LIVE)],
            sentence(
                f"{IS_SCRAPED} unless on () swarmlab_shadow_decisions_total{{@}}",
                "blue",
                "This cluster has no shadow strategy. 'swarmlab shadow set spread' starts one.",
            ),
        )
        .with_panel(placements(_LIVE))
        .with_panel(
            number(
                "Imbalance now",
                "Variation of the number of tasks on nodes; 0 is even. Each shadow has a simulated cluster of its own.",
                "percentunit",
                f"{_ZERO_OF_EACH_ARM} + max by (title) ({_IMBALANCE})",
                legend="{{title}}",
                width=12,
            )
            .decimals(1)
            .wide_layout(False)
            .text(VizTextDisplayOptions().title_size(14))
        )
        .with_panel(
            number(
                "Tasks placed elsewhere",
                "Share of the live placements for which the shadow would have chosen another node, since its start.",
                "percentunit",
                f"""sum by (arm) (swarmlab_shadow_decisions_total{{@,verdict="other"}} {_OF_LEADER}) / """
                f"(sum by (arm) (swarmlab_shadow_decisions_total{{@}} {_OF_LEADER}) > 0)",
                legend="{{arm}}",
                width=6,
                empty="no placement yet",
            ).text_mode(BigValueTextMode.VALUE_AND_NAME)
        )
        .with_panel(
            number(
                "Optimality gap",
                "Mean of the evaluated plans of each shadow.",
                "percentunit",
                "max by (arm) (swarmlab_shadow_regret_ratio{@})",
                legend="{{arm}}",
                width=6,
                empty="no plan evaluated yet",
            ).text_mode(BigValueTextMode.VALUE_AND_NAME)
        )
        .with_panel(empty_nodes(_LIVE))
        .with_row(Row("Over time"))
        .with_panel(
            with_means(
                steps_by_arm(
                    "Imbalance: live and shadow",
                    "Variation of the number of tasks on nodes, in the live cluster and in that of each shadow.",
                    f"max by (title) ({_IMBALANCE})",
                ).unit("percentunit")
            )
        )
        .with_panel(
            lines(
                "Placements elsewhere",
                "Share of the placements, over time.",
                "percentunit",
                (
                    'sum by (arm) (rate(swarmlab_shadow_decisions_total{@,verdict="other"}[$window])) / '
                    "sum by (arm) (rate(swarmlab_shadow_decisions_total{@}[$window]))",
                    "{{arm}}",
                ),
                empty=_NO_PLACEMENT,
            )
        )
        .with_panel(
            lines(
                "Planning time",
                "Average planning time of the shadow strategy; the live one does not wait for it.",
                "s",
                (
                    "sum by (arm) (rate(swarmlab_shadow_decision_duration_seconds_sum{@}[$window])) / "
                    "sum by (arm) (rate(swarmlab_shadow_decision_duration_seconds_count{@}[$window]))",
                    "{{arm}}",
                ),
                width=24,
                empty=_NO_PLACEMENT,
            )
        )
    )
