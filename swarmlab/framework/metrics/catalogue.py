"""Catalogue of all metric series: their meaning, labels, and the processes that export them.

Names begin with `swarmlab_`, except the usual ones of a process and two of SwarmKit. The exporter,
docs/reference/prometheus-metrics.md, the dashboards and the alerts use this list. A series that is missing here cannot
be exported. Label values form closed sets, or grow with the nodes and services of the cluster. No label is a task.

A series with labels appears with its first value and then stays, also with the value 0. So `rate()` and `> 0` work, and
an idle cluster has few series.
"""

from collections.abc import Callable
from typing import Any, Literal, get_args

from swarmlab import api

Kind = Literal["counter", "gauge", "histogram", "summary"]
#: Processes that export a series. "node": every process. "manager": every manager. "leader": only the leader, so that a
#: sum over all managers is right. "run": files of simulated runs, and a live cluster with `--shadow`. "attach": the
#: process of `swarmlab attach`. "arm": the leader, for its cluster and each shadow, and files of simulated runs.
ExportedBy = Literal["node", "manager", "leader", "run", "attach", "arm"]


class Label(api.Value, frozen=True):
    """A label and its possible values."""

    name: str
    #: All possible values. Empty if there is one value for each object that `of` describes.
    values: tuple[str, ...] = ()
    of: str = ""


class Series(api.Value, frozen=True, kw_only=True):
    """Definition of one metric series."""

    name: str
    kind: Kind
    #: Base unit, or the objects that are counted.
    unit: str
    #: One sentence without a full stop.
    help: str
    labels: tuple[Label, ...] = ()
    shown_by: ExportedBy = "leader"
    #: SwarmKit's name of the same series, which is exported too. A histogram has no buckets under that name.
    swarmkit: str = ""
    #: Upper bounds of a histogram's buckets, in `unit`, without the infinite one.
    buckets: tuple[float, ...] = ()


def _state_names(states: type[api.TaskState] | type[api.NodeState]) -> tuple[str, ...]:
    return tuple(state.name.lower() for state in states)


#: Causes of a rebalance plan.
TRIGGERS = ("return", "join", "labels", "capacity", "schedule", "drift", "manual", "repair")
#: Hooks of plugins and methods of strategies. Some methods have their old names here, since the label is public.
HOOKS = (
    "filter",
    "limit",
    "gang",
    "score",
    "cost",
    "affinity",
    "usage",
    "measure",
    "observe",
    "schedule",
    "think",
    "place",
    "standing",
    "order",
    "rebalance",
    "judge",
    "judging",
    "describe_placement",
    "scale_down",
    "score_removals",
    "import",
)
#: Series of `swarmlab_network_troubles` that name a network. Pairs of nodes grow faster than the cluster.
MAX_NETWORK_TROUBLES = 100

TASK_STATE = Label("state", _state_names(api.TaskState))
NODE_STATE = Label("state", _state_names(api.NodeState))
SERVICE = Label("service", of="names of the services")
NODE = Label("node", of="ids of the nodes")
HOSTNAME = Label("hostname", of="names of the nodes")
RESOURCE = Label("resource", ("cpu", "memory"))
LOAD = Label("resource", ("cpu", "memory", "tasks"))
PLUGIN = Label("plugin", of="strategies and plugins in use")
HOOK = Label("hook", HOOKS)
STRATEGY = Label("strategy", of="installed strategies")
#: Added to each series in files of simulated runs.
RUN = Label("run", of="names of the runs; `live` for a live cluster")
ARM = Label("arm", of="the strategies or queues that are compared, which are called arms")
TITLE = Label("title", of="names of the arms on the dashboards")
MEASURE = Label("measure", of="names of the [placement metrics](metrics.md)")
BOUND = Label("bound", ("low", "mean", "high"))
VERDICT = Label("verdict", ("better", "worse", "same", "inconclusive", "kept", "failed", "none"))
GATE = Label("gate", of="the thresholds of `ab --gate`")
#: {range of the waits of jobs: its longest wait in seconds}
WAIT_RANGES = {
    "no wait": 0,
    "up to 1 min": 60,
    "1 to 10 min": 600,
    "10 min to 1 h": 3600,
    "1 to 6 h": 21_600,
    "6 h to 1 day": 86_400,
    "1 to 7 days": 604_800,
    "over 7 days": float("inf"),
}
NEVER_STARTED = "never started"
WAIT_QUANTILES = {"median": 0.5, "90th percentile": 0.9, "99th percentile": 0.99, "longest": 1.0}


def short_cluster_id(cluster_id: str) -> str:
    """Return a cluster's name in labels: the first characters of its id."""
    return cluster_id[:8]


def _series(text: str, *labels: Label, unit: str | None = None, **others: Any) -> Callable[[str], Series]:
    """Return a function that returns the series for a name. Its suffix determines the kind, and the unit by default."""

    def create(name: str) -> Series:
        kind: Kind = "summary" if name.endswith("_duration_seconds") else "gauge"
        if name.endswith("_total"):
            kind = "counter"
        elif "buckets" in others:
            kind = "histogram"
        last_word = name.removesuffix("_total").rpartition("_")[2]
        unit_ = last_word if unit is None else unit
        return Series(name=name, kind=kind, unit=unit_, help=text, labels=labels, **others)

    return create


#: {heading: {name: its series}}
_DEFINITIONS = {
    "Cluster": {
        "swarmlab_nodes": _series("Nodes of the cluster", NODE_STATE, swarmkit="swarm_manager_nodes"),
        "swarmlab_tasks": _series(
            "Tasks by observed state, including finished tasks in the history",
            TASK_STATE,
            swarmkit="swarm_manager_tasks_total",
        ),
        "swarmlab_services": _series("Services of the cluster", swarmkit="swarm_manager_services_total"),
        "swarmlab_networks": _series("Networks of the cluster", swarmkit="swarm_manager_networks_total"),
        "swarmlab_network_troubles": _series(
            "Current problems of overlay networks. "
            f"The first {MAX_NETWORK_TROUBLES} have all labels, and further ones are counted only by cause",
            Label("cause", get_args(api.NetworkCause)),
            Label("network", of="names of the networks"),
            HOSTNAME,
            Label("peer", of="the other node, if the problem is between two nodes"),
        ),
        "swarmlab_secrets": _series("Secrets of the cluster", swarmkit="swarm_manager_secrets_total"),
        "swarmlab_configs": _series("Configs of the cluster", swarmkit="swarm_manager_configs_total"),
        "swarmlab_node_tasks": _series(
            "Tasks on the node, except those that have ended or are to stop", NODE, HOSTNAME
        ),
        "swarmlab_node_down": _series("1 for each node that is down; others are left out", NODE, HOSTNAME, unit=""),
        "swarmlab_node_allocated_ratio": _series(
            "Share of the node's resource that is reserved by tasks", NODE, HOSTNAME, RESOURCE
        ),
        "swarmlab_node_used_ratio": _series(
            "Utilization of the node's resource by its tasks; absent if none has a recent sample",
            NODE,
            HOSTNAME,
            RESOURCE,
        ),
        "swarmlab_service_used_cpus": _series("CPU usage of the service's measured tasks", SERVICE),
        "swarmlab_service_used_memory_bytes": _series("Memory usage of the service's measured tasks", SERVICE),
        "swarmlab_service_replicas_desired": _series(
            "Desired number of tasks; for a global service or a job, the number that should run now",
            SERVICE,
            unit="tasks",
        ),
        "swarmlab_service_replicas_running": _series(
            "Tasks of the service that are running and should run", SERVICE, unit="tasks"
        ),
        "swarmlab_service_skew_tasks": _series(
            "Skew: the largest difference in the service's task count between two ready nodes", SERVICE
        ),
        "swarmlab_service_failures_total": _series(
            "Tasks of the service that failed or were rejected", SERVICE, unit="tasks"
        ),
        "swarmlab_task_start_duration_seconds": _series(
            "Time from the creation of a task until its state RUNNING reaches the managers",
            swarmkit="swarm_dispatcher_scheduling_delay_seconds",
            buckets=(1.0, 5.0, 30.0, 120.0),
        ),
    },
    "Scheduler and plugins": {
        "swarmlab_scheduler_attempts_total": _series(
            "Attempts to place a task. If the store refuses a placement, the scheduler tries again",
            Label("result", ("placed", "pending", "refused")),
            unit="tasks",
        ),
        "swarmlab_scheduler_round_duration_seconds": _series(
            "Duration of a scheduling round, without the commit", buckets=(0.001, 0.01, 0.1, 1.0)
        ),
        "swarmlab_scheduler_wait_duration_seconds": _series(
            "Scheduling latency: time from the creation of a task until it has a node", buckets=(0.1, 1.0, 10.0, 60.0)
        ),
        "swarmlab_scheduler_pending_tasks": _series(
            "Pending tasks, by reason", Label("reason", get_args(api.PendingCode))
        ),
        "swarmlab_service_replicas_awaiting_data": _series(
            "Replicas that wait for the node with their volume or bind mount",
            SERVICE,
            Label("data", of="names of volumes, and paths of bind mounts"),
            HOSTNAME,
        ),
        "swarmlab_strategy_info": _series(
            "1 for the strategy that places tasks and for the strategy that moves them",
            STRATEGY,
            Label("role", ("places", "moves")),
            unit="",
        ),
        "swarmlab_plugin_call_duration_seconds": _series(
            "Duration of calls to a strategy or plugin, including the time of plugins that it calls", PLUGIN, HOOK
        ),
        "swarmlab_plugin_errors_total": _series(
            "Calls to a strategy or plugin that raised an error, timed out or returned an invalid result",
            PLUGIN,
            HOOK,
            unit="calls",
        ),
        "swarmlab_manager_policy_differs": _series(
            "1 for a manager whose flags, files or version differ from the policy of the cluster", HOSTNAME, unit=""
        ),
        "swarmlab_plugin_process_memory_bytes": _series("Resident memory of a manager's plugin process"),
        "swarmlab_plugin_left_out": _series(
            "1 while a strategy or plugin is suspended after errors (open circuit breaker)", PLUGIN, HOOK, unit=""
        ),
    },
    "Placement": {
        "swarmlab_placement_imbalance_ratio": _series(
            "Coefficient of variation of the load of the ready nodes; 0 if all loads are equal", LOAD
        ),
        "swarmlab_placement_allocated_ratio": _series("Reserved share of the ready nodes' resource", RESOURCE),
        "swarmlab_placement_stranded_ratio": _series(
            "Stranded capacity: share of the free resource that is on nodes where a typical task does not fit", RESOURCE
        ),
        "swarmlab_placement_fragmentation_ratio": _series(
            "Older name of `swarmlab_placement_stranded_ratio`; it is not the metric `fragmentation` of `ab`", RESOURCE
        ),
        "swarmlab_placement_nodes_used": _series("Ready nodes with a task that is not global", unit="nodes"),
        "swarmlab_placement_regret_ratio": _series("Relative distance of the last evaluated plan from the optimum"),
    },
    "Rebalancing": {
        "swarmlab_rebalance_plans_total": _series("Rebalance plans that were started", Label("trigger", TRIGGERS)),
        "swarmlab_rebalance_moves_total": _series(
            "Moves of rebalance plans. `failed` counts moves that failed after their start, and `left` those not made",
            Label("trigger", TRIGGERS),
            Label("outcome", ("moved", "failed", "left")),
            unit="tasks",
        ),
        "swarmlab_rebalance_move_duration_seconds": _series(
            "Time from the creation of the new task to the end of the move"
        ),
        "swarmlab_rebalance_score": _series(
            "Imbalance before and after the last plan, as computed by the rebalance strategy",
            Label("when", ("before", "after")),
            unit="the strategy's unit",
        ),
        "swarmlab_rebalance_blocked_moves": _series(
            "Moves that the strategy requested in the last plan but that were not made, by reason",
            Label("reason", get_args(api.MoveCode)),
            unit="tasks",
        ),
        "swarmlab_rebalance_short_nodes": _series(
            "Nodes far below their target load, which a setting of the rebalancer would refill", unit="nodes"
        ),
        "swarmlab_rebalance_budget_left_moves": _series(
            "Moves that the rebalancer may still make before it reaches the cluster's budget", unit="tasks"
        ),
        "swarmlab_rebalance_pingpong_total": _series(
            "Moves that returned a slot to a node that it had been moved away from", unit="tasks"
        ),
        "swarmlab_rebalance_stopped": _series(
            "1 while the rebalancer is stopped",
            Label("by", ("operator", "itself")),
            unit="",
        ),
    },
    "Consensus": {
        "swarmlab_raft_leader": _series(
            "1 on the leader, 0 on the other managers", unit="", shown_by="manager", swarmkit="swarm_manager_leader"
        ),
        "swarmlab_raft_term": _series(
            "Current Raft term of this manager; it increases with each election", unit="terms", shown_by="manager"
        ),
        "swarmlab_raft_applied_index": _series(
            "Index of the last log entry that this manager has applied", unit="entries", shown_by="manager"
        ),
        "swarmlab_raft_log_size_bytes": _series("Size of the Raft log and the snapshots on disk", shown_by="manager"),
        "swarmlab_raft_snapshot_duration_seconds": _series(
            "Time to write a snapshot of the store", shown_by="manager", swarmkit="swarm_raft_snapshot_latency_seconds"
        ),
        "swarmlab_raft_managers": _series(
            "Managers with a vote, by reachability from the leader", Label("reachability", ("reachable", "unreachable"))
        ),
        "swarmlab_raft_proposals_total": _series(
            "Changes that were proposed to Raft",
            Label("outcome", ("committed", "dropped", "unknown")),
        ),
        "swarmlab_raft_commit_duration_seconds": _series(
            "Time from a proposal to its commit",
            swarmkit="swarm_raft_transaction_latency_seconds",
            buckets=(0.005, 0.025, 0.1, 1.0),
        ),
    },
    "Dispatcher": {
        "swarmlab_dispatcher_sessions": _series("Nodes with a session at the leader"),
        "swarmlab_dispatcher_heartbeat_lateness_seconds": _series(
            "Delay of heartbeats after their expected time", buckets=(0.1, 1.0, 5.0)
        ),
    },
    "Published ports": {
        "swarmlab_route_update_duration_seconds": _series(
            "Time from a committed change of a published port's tasks until a node's relay uses the new tasks",
            buckets=(0.01, 0.1, 1.0),
        ),
        "swarmlab_relay_connections_total": _series(
            "Connections and UDP flows of clients to published ports", shown_by="node"
        ),
        "swarmlab_relay_failures_total": _series(
            "Connections to published ports that no task accepted", unit="connections", shown_by="node"
        ),
        "swarmlab_relay_failing_ports": _series(
            "Published ports that refuse or delay clients on this node, by cause",
            Label("cause", get_args(api.PortCode)),
            shown_by="node",
        ),
        "swarmlab_relay_open_connections": _series("Open connections to published ports", shown_by="node"),
        "swarmlab_relay_connect_duration_seconds": _series(
            "Time until a task accepted a connection of a client", shown_by="node"
        ),
    },
    "Certificates": {
        "swarmlab_certificate_expiry_timestamp_seconds": _series(
            "Expiry time of this node's certificate, in seconds since 1970", shown_by="node"
        ),
        "swarmlab_ca_root_expiry_timestamp_seconds": _series(
            "Expiry time of the cluster's root certificate, in seconds since 1970"
        ),
        "swarmlab_ca_certificates_total": _series("Requests for certificates", Label("outcome", ("issued", "failed"))),
    },
    "Agent and executor": {
        "swarmlab_agent_connected": _series(
            "1 while the agent of this node has a session with a manager", unit="", shown_by="node"
        ),
        "swarmlab_agent_session_losses_total": _series(
            "Sessions that the agent of this node has lost", unit="sessions", shown_by="node"
        ),
        "swarmlab_executor_step_duration_seconds": _series(
            "Duration of steps such as preparing, starting and stopping a task on this node", shown_by="node"
        ),
        "swarmlab_executor_errors_total": _series(
            "Failed steps of tasks on this node, including tasks that exit with a code other than 0",
            Label("step", ("prepare", "start", "wait", "shutdown", "terminate", "remove")),
            unit="steps",
            shown_by="node",
        ),
    },
    "Process": {
        "swarm_node_info": _series(
            "Always 1",
            Label("swarm_id", of="id of this cluster"),
            Label("node_id", of="id of this node"),
            unit="",
            shown_by="node",
        ),
        "swarm_node_manager": _series("1 if this node is a manager, 0 if it is a worker", unit="", shown_by="node"),
        "swarmlab_attach_connected": _series(
            "1 while the attached cluster answers. Otherwise 0, and the series about that cluster are left out",
            unit="",
            shown_by="attach",
        ),
        "process_cpu_seconds_total": _series("CPU time of this process", shown_by="node"),
        "process_resident_memory_bytes": _series("Resident memory of this process", shown_by="node"),
        "process_start_time_seconds": _series("Start time of this process, in seconds since 1970", shown_by="node"),
    },
    "Kubernetes": {
        "swarmlab_kubernetes_acting": _series(
            "1 while this process holds the Lease and places pods", unit="", shown_by="attach"
        ),
        "swarmlab_kubernetes_hints_total": _series(
            "Hints, by whether kube-scheduler put the pod on the hinted node",
            Label("result", ("followed", "not-followed")),
            shown_by="attach",
        ),
        "swarmlab_kubernetes_bindings_total": _series("Pods that swarmlab has bound to a node", shown_by="attach"),
        "swarmlab_kubernetes_unhinted_pods_total": _series(
            "Pods whose scheduling gate was removed without a hint",
            Label("reason", ("no-room", "deadline", "error")),
            shown_by="attach",
        ),
        "swarmlab_kubernetes_waiting_pods": _series(
            "Pods that wait for swarmlab to choose their node", Label("for", ("hint", "binding")), shown_by="attach"
        ),
    },
    "Shadow": {
        "swarmlab_shadow_decisions_total": _series(
            "Placements of the live strategy, by whether the shadow strategy chose the same node",
            RUN,
            ARM,
            Label("verdict", ("same", "other")),
            unit="tasks",
            shown_by="run",
        ),
        "swarmlab_shadow_imbalance_ratio": _series(
            "Imbalance of the shadow strategy's own simulated cluster; compare swarmlab_placement_imbalance_ratio",
            RUN,
            ARM,
            LOAD,
            shown_by="run",
        ),
        "swarmlab_shadow_regret_ratio": _series(
            "Mean relative distance of the shadow strategy's plans from the optimum", RUN, ARM, shown_by="run"
        ),
        "swarmlab_shadow_decision_duration_seconds": _series(
            "CPU time of the shadow strategy's plans; `_count` is the number of tasks in these plans",
            RUN,
            ARM,
            shown_by="run",
        ),
    },
    "Arms of an A/B test": {
        "swarmlab_arm_position": _series(
            "Position of the arm in its A/B test: 0 for the baseline and for a live cluster",
            RUN,
            ARM,
            TITLE,
            unit="",
            shown_by="arm",
        ),
        "swarmlab_arm_measure": _series(
            "Current value of the metrics that `ab` judges, of custom metrics, and of `broken_affinity`, "
            "`imbalance_tasks`, `packing`, `nodes_used`, "
            "`nodes_empty`, `waiting` and `moves`. A run with jobs adds `jobs_waiting`, `jobs_running`, "
            "`wait_seconds_mean`, `wait_seconds_oldest` and `allocation_*`. In an empty cluster, `packing` is "
            "absent or NaN",
            RUN,
            ARM,
            TITLE,
            MEASURE,
            unit="the metric's unit",
            shown_by="arm",
        ),
        "swarmlab_arm_objective": _series(
            "The metric is an objective of a live arm: 1 if higher is better, -1 if lower is",
            RUN,
            ARM,
            TITLE,
            MEASURE,
            unit="",
            shown_by="arm",
        ),
        "swarmlab_arm_headline_info": _series(
            "Always 1; the label names the best arm of a live cluster and its shadows. Simulations do not export it",
            RUN,
            Label("text", of="sentences of the dashboard's headline"),
            unit="",
            shown_by="arm",
        ),
        "swarmlab_arm_node_tasks": _series(
            "Tasks on the node, for at most 200 nodes. Empty nodes that accept no tasks are left out",
            RUN,
            ARM,
            TITLE,
            HOSTNAME,
            shown_by="arm",
        ),
        "swarmlab_arm_node_load_ratio": _series(
            "Reserved share or utilization of these nodes, for CPU or memory, whichever is larger",
            RUN,
            ARM,
            TITLE,
            HOSTNAME,
            Label("load", ("reservation", "usage")),
            shown_by="arm",
        ),
        "swarmlab_arm_service_tasks": _series(
            "Tasks of the service on the node, for the 12 largest services. A simulated run has only the final value",
            RUN,
            ARM,
            TITLE,
            SERVICE,
            HOSTNAME,
            shown_by="arm",
        ),
    },
    "Experiments": {
        "swarmlab_experiment_info": _series(
            "Always 1; the labels hold the verdict on a candidate",
            RUN,
            ARM,
            TITLE,
            VERDICT,
            Label("summary", of="the verdict as a sentence"),
            Label("conditions", of="objective, seeds, confidence and workload of the runs"),
            unit="",
            shown_by="run",
        ),
        "swarmlab_experiment_line_position": _series(
            "Position of the headline or of a note in the report of `ab`",
            RUN,
            VERDICT,
            Label("part", ("headline", "note")),
            Label("text", of="sentences of the report"),
            unit="",
            shown_by="run",
        ),
        "swarmlab_experiment_cell_position": _series(
            "Position of a cell in the table of that report",
            RUN,
            Label("row", of="names of metrics and thresholds"),
            Label("column", of="titles of the arms"),
            Label("cell", of="mean, change and verdict as text"),
            unit="",
            shown_by="run",
        ),
        "swarmlab_experiment_chart_position": _series(
            "Position of a metric's graph on the dashboard",
            RUN,
            MEASURE,
            Label("name", of="standard names of the metrics"),
            unit="",
            shown_by="run",
        ),
        "swarmlab_experiment_measure_position": _series(
            "Number by which the dashboard sorts its results, so that those which decided the verdict come first",
            RUN,
            ARM,
            TITLE,
            MEASURE,
            Label("judged", ("yes", "no")),
            VERDICT,
            Label("description", of="descriptions of the metrics"),
            Label("percent", ("yes", "no")),
            GATE,
            unit="",
            shown_by="run",
        ),
        "swarmlab_experiment_wait_seconds": _series(
            "Time that jobs waited for their first start, in the simulation or according to the workload's log",
            RUN,
            ARM,
            TITLE,
            Label("origin", ("simulated", "recorded")),
            Label("statistic", ("mean", *WAIT_QUANTILES)),
            shown_by="run",
        ),
        "swarmlab_experiment_jobs_ratio": _series(
            "Share of the jobs in each range of waits",
            RUN,
            ARM,
            TITLE,
            Label("wait", (*WAIT_RANGES, NEVER_STARTED)),
            shown_by="run",
        ),
        "swarmlab_experiment_start_timestamp_seconds": _series(
            "Time of the first sample of the run, in seconds since 1970", RUN, shown_by="run"
        ),
        "swarmlab_experiment_end_timestamp_seconds": _series(
            "Time of the last sample of the run, in seconds since 1970", RUN, shown_by="run"
        ),
        "swarmlab_experiment_outcome": _series(
            "Result of a whole run, by metric", RUN, ARM, MEASURE, unit="the metric's unit", shown_by="run"
        ),
        "swarmlab_experiment_difference_ratio": _series(
            "Relative difference of the candidate from the baseline, with its confidence interval",
            RUN,
            ARM,
            MEASURE,
            BOUND,
            shown_by="run",
        ),
        "swarmlab_experiment_difference": _series(
            "Difference of the candidate from the baseline in the metric's unit; it exists even if the baseline is 0",
            RUN,
            ARM,
            MEASURE,
            BOUND,
            unit="the metric's unit",
            shown_by="run",
        ),
        "swarmlab_experiment_gate_figure": _series(
            "Value that is compared with the threshold, with its confidence interval",
            RUN,
            ARM,
            MEASURE,
            GATE,
            Label("of", ("share", "difference", "value")),
            BOUND,
            unit="the threshold's unit",
            shown_by="run",
        ),
    },
}
#: {heading: its series}, in the order of the documentation.
GROUPS = {
    heading: tuple(create(name) for name, create in definitions.items())
    for heading, definitions in _DEFINITIONS.items()
}
#: {name: series}
CATALOGUE = {series.name: series for group in GROUPS.values() for series in group}
