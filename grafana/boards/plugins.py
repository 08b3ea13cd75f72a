"""Dashboard for authors of strategies and plugins: time and faults."""

from grafana_foundation_sdk.builders.dashboard import Dashboard, Row
from panels import (
    GOOD_AT_ZERO,
    bars,
    label_variable,
    lines,
    number,
    with_all,
)
from promql import or_zero

from boards.status import cluster_board

_CHOSEN = 'plugin=~"$plugin"'
_NO_CALL = "No strategy or plugin was called in this time range."


def create_board() -> Dashboard:
    """Return the dashboard."""
    return (
        cluster_board(
            "plugins",
            "Plugin author",
            "What does a plugin or strategy cost, and does it fail?",
            "Docker places its tasks; the calls are those of swarmlab's explanations and moves.",
            "The calls are those for the pods that opt in, for explanations and for moves.",
            [with_all(label_variable("plugin", "Plugin", "swarmlab_plugin_call_duration_seconds_count{@}", "plugin"))],
        )
        .with_panel(
            number(
                "Errors",
                "Calls that raised, timed out or returned an invalid result; 'swarmlab plugin ls' names them.",
                "short",
                or_zero(f"round(sum(increase(swarmlab_plugin_errors_total{{@,{_CHOSEN}}}[$__range])))"),
                GOOD_AT_ZERO,
                width=8,
            )
        )
        .with_panel(
            number(
                "Suspended hooks",
                "Hooks with an open circuit breaker: after errors, they are not called for a while.",
                "short",
                or_zero(f"sum(swarmlab_plugin_left_out{{@,{_CHOSEN}}})"),
                GOOD_AT_ZERO,
                width=8,
            )
        )
        .with_panel(
            number(
                "Calls per second",
                "Calls of the scheduler: one for each task, or for each group of equal ones.",
                "ops",
                or_zero(f"sum(rate(swarmlab_plugin_call_duration_seconds_count{{@,{_CHOSEN}}}[$window]))"),
                width=8,
            )
        )
        .with_row(Row("Time"))
        .with_panel(
            lines(
                "Call duration",
                "Average, including calls to other plugins.",
                "s",
                (
                    f"sum by (plugin, hook) "
                    f"(rate(swarmlab_plugin_call_duration_seconds_sum{{@,{_CHOSEN}}}[$window])) "
                    f"/ sum by (plugin, hook) "
                    f"(rate(swarmlab_plugin_call_duration_seconds_count{{@,{_CHOSEN}}}[$window]))",
                    "{{plugin}} {{hook}}",
                ),
                empty=_NO_CALL,
            )
        )
        .with_panel(
            lines(
                "Share of the manager's time",
                "Time in a hook, for placements and for moves, as a share of the time that passed.",
                "percentunit",
                (
                    f"sum by (plugin, hook) (rate(swarmlab_plugin_call_duration_seconds_sum{{@,{_CHOSEN}}}[$window]))",
                    "{{plugin}} {{hook}}",
                ),
                empty=_NO_CALL,
            )
        )
        .with_panel(
            bars(
                "Total time",
                "Seconds in the selected time range, by plugin and hook.",
                "s",
                f"sum by (plugin, hook) (increase(swarmlab_plugin_call_duration_seconds_sum{{@,{_CHOSEN}}}[$__range]))",
                "{{plugin}} {{hook}}",
                ((None, "blue"),),
            ).no_value(_NO_CALL)
        )
        .with_panel(
            lines(
                "Errors by hook",
                "Calls that raised, timed out or returned an invalid result.",
                "cpm",
                (
                    f"60 * sum by (plugin, hook) (rate(swarmlab_plugin_errors_total{{@,{_CHOSEN}}}[$window]))",
                    "{{plugin}} {{hook}}",
                ),
                empty=_NO_CALL,
            )
        )
    )
