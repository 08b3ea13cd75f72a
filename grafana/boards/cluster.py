"""Dashboard of the cluster: nodes, tasks, managers, certificates."""

from typing import Any

from grafana_foundation_sdk.builders import heatmap, timeseries
from grafana_foundation_sdk.builders.dashboard import Dashboard, Row
from panels import (
    GOOD_AT_ZERO,
    lines,
    number,
    rows,
    sentences,
    with_colours,
)
from promql import ALWAYS, IS_SCRAPED, Colour, any_of, first_of, fresh, or_zero, sentence

from boards.status import NOT_ATTACHED, TARGETS, cluster_board, gauge_picture

_DAY = 86_400
_NOT_MEASURED = "No task was measured in this time range."
#: `swarmlab attach` counts the commits to its copy of the state, which say nothing about the cluster's consensus.
_OWN_MANAGERS = " unless on () swarmlab_attach_connected{@}"
#: {legend: colour}. On this dashboard only the present state is green, never the past of a graph.
_COLOURS = {
    **dict.fromkeys(("failed", "dropped"), "red"),
    **dict.fromkeys(("rejected", "orphaned"), "dark-red"),
    **dict.fromkeys(("running", "median", "committed", "all", "connect"), "blue"),
    **dict.fromkeys(("pending", "unknown"), "orange"),
    **dict.fromkeys(("95 %", "99 %", "change"), "purple"),
    **dict.fromkeys(("shutdown", "complete", "remove"), "#8e8e8e"),
}


def _lines(title: str, about: str, unit: str, *queries: tuple[str, str], **others: Any) -> timeseries.Panel:
    """Return a graph as `lines` does, in the colours of this dashboard."""
    legends = {legend for _, legend in queries}
    by_value = bool(legends & {"{{state}}", "{{outcome}}"})
    colours = {name: colour for name, colour in _COLOURS.items() if by_value or name in legends}
    return with_colours(lines(title, about, unit, *queries, **others), colours)


def _network_troubles(causes: str, colour: Colour) -> str:
    """Return a sentence such as "blocked w1 w2 front" for each of the first troubles with these causes."""
    present = fresh(f"swarmlab_network_troubles{{@,cause{causes}}}")
    named = f'label_join(topk(4, {present}), "trouble", " ", "cause", "hostname", "peer", "network")'
    return sentence(named, colour, "$1", "trouble")


def _used(resource: str) -> heatmap.Panel:
    shares = f'swarmlab_node_used_ratio{{@,resource="{resource.lower()}"}}'
    about = "Utilization of each node by its measured tasks. Above 100 %, it is overloaded."
    return gauge_picture(f"Node {resource} utilization", about, shares)


def _reserved(resource: str) -> heatmap.Panel:
    shares = f'swarmlab_node_allocated_ratio{{@,resource="{resource.lower()}"}}'
    return gauge_picture(f"Reserved {resource} of each node", "The share of each node that its tasks reserve.", shares)


def _used_by_service(resource: str, name: str, unit: str) -> timeseries.Panel:
    about = "The sum over the measured tasks, for the ten services that use most."
    query = f"topk(10, max by (service) ({name}{{@}}))", "{{service}}"
    return _lines(f"Service {resource} usage", about, unit, query, empty=_NOT_MEASURED)


def create_board() -> Dashboard:
    """Return the dashboard."""
    return (
        cluster_board(
            "cluster",
            "Cluster and control plane",
            "Is the cluster healthy, and if not, which part is failing?",
            "Docker does not export its consensus, ports, sessions and certificates, so their panels are empty.",
            "The panels about consensus, ports, sessions and certificates do not apply to it.",
        )
        .with_panel(
            sentences(
                "Targets that are down",
                "Processes of this cluster that Prometheus cannot scrape; at most twelve are named.",
                first_of(
                    sentence(f"topk(12, {TARGETS} == 0)", "red", "$1", "instance"),
                    sentence(TARGETS, "green", "none"),
                    sentence(ALWAYS, "text", "no target is known"),
                ),
                side_by_side=True,
            )
        )
        .with_panel(
            number(
                "Nodes not ready",
                "Nodes that send no heartbeats, or that are not admitted.",
                "short",
                'sum(swarmlab_nodes{@}) - sum(swarmlab_nodes{@,state="ready"} or on () vector(0))',
                GOOD_AT_ZERO,
            )
        )
        .with_panel(
            number(
                "Running tasks",
                "Tasks of services that run and should run, so without those of a lost node.",
                "short",
                'sum(swarmlab_service_replicas_running{@}) or sum(swarmlab_tasks{@,state="running"})',
            )
        )
        .with_panel(
            number(
                "Replicas missing",
                "Tasks that services should have, but that do not run.",
                "short",
                or_zero(
                    "sum(clamp_min(swarmlab_service_replicas_desired{@} - swarmlab_service_replicas_running{@}, 0))"
                ),
                GOOD_AT_ZERO,
            )
        )
        .with_panel(
            number(
                "Leading managers",
                "Has to be 1. With 0, the state cannot change until a leader is elected; running tasks continue.",
                "short",
                "sum(" + fresh("swarmlab_raft_leader{@}") + ' or swarmlab_raft_leader{@,run!=""})'
                " or max(swarmlab_attach_connected{@} == 1)",
                ((None, "red"), (1, "green"), (2, "red")),
                needs_leader=False,
            )
        )
        .with_panel(
            number(
                "Tolerated manager failures",
                "How many more managers can fail before the cluster loses its quorum.",
                "short",
                'sum(swarmlab_raft_managers{@,reachability="reachable"}) - '
                "floor(sum(swarmlab_raft_managers{@}) / 2) - 1",
                ((None, "red"), (0, "yellow"), (1, "green")),
            )
        )
        .with_panel(
            number(
                "First certificate to expire",
                "Time until the first node certificate expires. Nodes renew them at 50 to 80 % of their validity.",
                "s",
                "min(swarmlab_certificate_expiry_timestamp_seconds{@}) - time()",
                ((None, "red"), (3 * _DAY, "yellow"), (14 * _DAY, "green")),
                empty="unknown",
            )
        )
        .with_row(Row("Utilization and reservations"))
        .with_panel(_used("CPU"))
        .with_panel(_reserved("CPU"))
        .with_panel(_used("memory"))
        .with_panel(_reserved("memory"))
        .with_panel(_used_by_service("CPU", "swarmlab_service_used_cpus", "suffix: CPUs"))
        .with_panel(_used_by_service("memory", "swarmlab_service_used_memory_bytes", "bytes"))
        .with_row(Row("Tasks and services"))
        .with_panel(
            _lines(
                "Tasks by state",
                "Tasks by their last reported state, also those of lost nodes. Some that ended are kept as history.",
                "short",
                ("sum by (state) (swarmlab_tasks{@}) > 0", "{{state}}"),
                stacked=True,
                empty="No task in this time range.",
            )
        )
        .with_panel(
            _lines(
                "Replicas missing by service",
                "Services with fewer running tasks than they should have.",
                "short",
                (
                    "sum by (service) (clamp_min(swarmlab_service_replicas_desired{@} - "
                    "swarmlab_service_replicas_running{@}, 0))",
                    "{{service}}",
                ),
                empty="No service in this time range.",
            )
        )
        .with_panel(
            _lines(
                "Task startup latency",
                "From the creation of a task until it runs: the median, and the 95th percentile.",
                "s",
                (
                    "histogram_quantile(0.5, sum by (le) "
                    "(rate(swarmlab_task_start_duration_seconds_bucket{@}[$window])))",
                    "median",
                ),
                (
                    "histogram_quantile(0.95, sum by (le) "
                    "(rate(swarmlab_task_start_duration_seconds_bucket{@}[$window])))",
                    "95 %",
                ),
                empty="No task started in this time range.",
            )
        )
        .with_panel(
            _lines(
                "Failed tasks",
                "Tasks that failed or were rejected, by service.",
                "cpm",
                ("60 * sum by (service) (rate(swarmlab_service_failures_total{@}[$window]))", "{{service}}"),
                empty="No service in this time range.",
            )
        )
        .with_row(Row("Consensus"))
        .with_panel(
            _lines(
                "Commit latency",
                "From a proposal until a majority of managers has it on its disk: the median and the 99th percentile.",
                "s",
                (
                    "histogram_quantile(0.5, sum by (le) "
                    "(rate(swarmlab_raft_commit_duration_seconds_bucket{@}[$window])))" + _OWN_MANAGERS,
                    "median",
                ),
                (
                    "histogram_quantile(0.99, sum by (le) "
                    "(rate(swarmlab_raft_commit_duration_seconds_bucket{@}[$window])))" + _OWN_MANAGERS,
                    "99 %",
                ),
                empty=NOT_ATTACHED,
            )
        )
        .with_panel(
            _lines(
                "Proposals",
                "Changes to the cluster's state. Dropped ones were not committed; unknown ones may have been.",
                "ops",
                ("sum by (outcome) (rate(swarmlab_raft_proposals_total{@}[$window]))" + _OWN_MANAGERS, "{{outcome}}"),
                empty=NOT_ATTACHED,
            )
        )
        .with_panel(
            _lines(
                "Term",
                "Each election begins a new term. Steps without a known cause: the network or a disk is too slow.",
                "short",
                ("max(swarmlab_raft_term{@})", "term"),
                width=8,
                low=None,
                empty=NOT_ATTACHED,
            )
        )
        .with_panel(
            _lines(
                "Entries behind the leader",
                "How far each manager's log is behind the longest one.",
                "short",
                ("scalar(max(swarmlab_raft_applied_index{@})) - swarmlab_raft_applied_index{@}", "{{instance}}"),
                width=8,
                empty=NOT_ATTACHED,
            )
        )
        .with_panel(
            _lines(
                "Raft log size",
                "Size of log and snapshots of each manager; it falls with each snapshot.",
                "bytes",
                ("swarmlab_raft_log_size_bytes{@}", "{{instance}}"),
                width=8,
                empty=NOT_ATTACHED,
            )
        )
        .with_row(Row("Networks"))
        .with_panel(
            sentences(
                "Network problems",
                "Cause, nodes and network of up to four broken networks and four subnets that are nearly full. "
                "'swarmlab doctor' shows all, with their remedies.",
                first_of(
                    any_of(_network_troubles('!="nearly-full"', "red"), _network_troubles('="nearly-full"', "yellow")),
                    sentence(IS_SCRAPED, "green", "none"),
                    sentence(ALWAYS, "text", "unknown"),
                ),
                side_by_side=True,
            )
        )
        .with_row(Row("Published ports"))
        .with_panel(
            _lines(
                "New connections",
                "Connections of clients to published ports, and those that no task accepted.",
                "ops",
                ("sum(rate(swarmlab_relay_connections_total{@}[$window]))", "all"),
                ("sum(rate(swarmlab_relay_failures_total{@}[$window]))", "failed"),
                width=8,
                empty="No published port of swarmlab was used in this time range.",
            )
        )
        .with_panel(
            _lines(
                "Open connections",
                "Open connections of clients, by the process with the relay.",
                "short",
                ("swarmlab_relay_open_connections{@}", "{{instance}}"),
                width=8,
                empty="No published port of swarmlab was used in this time range.",
            )
        )
        .with_panel(
            _lines(
                "Connect and propagation latency",
                "Mean time until a task accepts a connection, and 99th percentile of the time until the relays use a "
                "change of the tasks behind a port.",
                "s",
                (
                    "sum(rate(swarmlab_relay_connect_duration_seconds_sum{@}[$window])) / "
                    "sum(rate(swarmlab_relay_connect_duration_seconds_count{@}[$window]))",
                    "connect",
                ),
                (
                    "histogram_quantile(0.99, sum by (le) "
                    "(rate(swarmlab_route_update_duration_seconds_bucket{@}[$window])))",
                    "change",
                ),
                width=8,
                empty="No published port of swarmlab was used in this time range.",
            )
        )
        .with_row(Row("Nodes and processes"))
        .with_panel(
            _lines(
                "Sessions",
                "Nodes that are connected to the leader.",
                "short",
                ("sum(swarmlab_dispatcher_sessions{@})", "sessions"),
                width=8,
                empty=NOT_ATTACHED,
            )
        )
        .with_panel(
            _lines(
                "Heartbeat delay",
                "Delay of heartbeats, 99th percentile. If it reaches their period, nodes count as down.",
                "s",
                (
                    "histogram_quantile(0.99, sum by (le) "
                    "(rate(swarmlab_dispatcher_heartbeat_lateness_seconds_bucket{@}[$window])))",
                    "99 %",
                ),
                width=8,
                empty=NOT_ATTACHED,
            )
        )
        .with_panel(
            _lines(
                "Failed operations on nodes",
                "Errors of executors, by node and operation.",
                "cpm",
                (
                    "60 * sum by (instance, step) (rate(swarmlab_executor_errors_total{@}[$window]))",
                    "{{instance}} {{step}}",
                ),
                width=8,
                empty="No executor of swarmlab reported an error.",
            )
        )
        .with_panel(
            _lines(
                "Process CPU",
                "Cores that each process of the cluster uses.",
                "short",
                ("rate(process_cpu_seconds_total{@}[$window])", "{{instance}}"),
                empty="No process was scraped in this time range.",
            )
        )
        .with_panel(
            _lines(
                "Memory",
                "Memory of each process of the cluster.",
                "bytes",
                ("process_resident_memory_bytes{@}", "{{instance}}"),
                empty="No process was scraped in this time range.",
            )
        )
        .with_panel(
            rows(
                "Certificates",
                "When the certificate of each node expires.",
                "dateTimeFromNow",
                "1000 * swarmlab_certificate_expiry_timestamp_seconds{@}",
                {"instance": "Node", "Value": "Expires"},
            ).no_value(NOT_ATTACHED)
        )
    )
