"""The definition of each metric in a line, for readers of a report. docs/reference/metrics.md has the details."""

from swarmlab.laboratory.experiment.meters.measures import MetricInfo

#: {metric, or its kind: definition}. A load is the reserved share of a node.
_DEFINITIONS = {
    "overloaded_time": "share of the node time in which demand exceeds the node's capacity",
    "unserved_time": "share of the run time that tasks lose through late starts",
    "unserved_waiting": "share of the CPU demand whose task is not running",
    "unserved_excess_cpu": "share of the CPU demand that exceeds its node's capacity",
    "unserved_excess_memory": "share of the memory demand that exceeds its node's capacity",
    "unserved": "share of the demand that exceeds its node's capacity, or whose task is not running",
    "pending": "time from a task's creation to its placement",
    "unfinished": "share of the jobs that are unfinished when the run ends",
    "unfinished_work": "share of the run time that remains at the end, weighted by task size",
    "unplaced": "share of the tasks that never start",
    "rejected": "share of the tasks that fit on no node, even an empty one",
    "unmet": "expectations of the scenario that failed",
    "hard_violations": "mean number of tasks that violate a hard affinity rule",
    "allocation": "reserved share of the whole cluster",
    "fragmentation": "free capacity that a typical task cannot use, as a share of the cluster",
    "goal_cost": "sum of the cost function over the nodes",
    "restarts": "running tasks that had to start again after they or their node failed",
    "moves": "running tasks that the rebalancer moved to another node",
    "disruption": "moves and restarts per placement",
    "completion": "time from a job's arrival to the end of its last task",
    "preemptions": "times that the queue stopped a job",
    "resizes": "times that an elastic job was resized",
    "size_efficiency": "task hours that elastic jobs need at their default size / those that they took",
    "size_mean": "mean task count of a running elastic job",
    "wait": "time from a job's arrival to its first start",
    "queued": "a job's total time in the queue, also after a preemption or failure",
    "slowdown": "a job's completion time / its run time",
    "slowdown_user_max": "highest mean of any user's completion time / run time",
    "share_user_min": "smallest share of the cluster that any user got",
    "lost": "time that stops added to the jobs, relative to their time without stops",
    "node_hours": "hours in which nodes are on or booting",
    "node_cost": "price of the hours in which nodes are on or booting",
    "off_share": "share of the node time that is spent powered off",
    "boots": "times that a node was powered on",
    "energy_kwh": "energy of the nodes and their tasks",
    "power_cost": "price of the energy of the nodes and their tasks",
    "makespan": "time from the first arrival to the last completion",
    "use": "share of the cluster's capacity that jobs used during the makespan",
    "stranded": "share of the free capacity that is on nodes where no typical task fits",
    "packing": "reserved share of the nodes in use, for the fullest resource",
    "imbalance": "standard deviation / mean of the nodes' reserved shares",
    "imbalance_tasks": "standard deviation / mean of the nodes' task counts",
    "imbalance_density": "standard deviation / mean of the nodes' tasks per unit of capacity",
    "imbalance_measured_cpu": "standard deviation / mean of the nodes' CPU utilization",
    "imbalance_measured_memory": "standard deviation / mean of the nodes' memory utilization",
    "headroom": "unused share of the busiest node",
    "exposed_node": "share of the replicated services that one node failure would stop",
    "exposed_zone": "share of the replicated services that one zone failure would stop",
    "outages": "times that a replicated service lost its last running replica",
    "broken_affinity": "weighted share of the soft affinity terms that are violated",
    "peak": "highest reserved share of a node / mean of all nodes",
    "fairness": "Jain's index of the nodes' reserved shares, which is 1 if they are equal",
    "waiting": "mean number of tasks without a node",
    "compaction": "smallest share of the nodes on which the tasks of the peak load fit",
    "inflation": "factor by which the task count of the peak load can grow and still fit",
    "regret": "excess cost of a plan, as a share of the best cost found",
    "decision": "real time of a scheduling round",
    "run": "real time of the simulation",
    "nodes": "mean number of nodes with tasks",
    "tasks": "mean number of tasks that have a node",
    "placed": "placements, including repeated ones",
}


def define_metric(metric: str, info: MetricInfo) -> str:
    """Return what a metric measures, and its better direction if it has one."""
    # The name of a custom metric means nothing, and its kind is its own.
    is_custom = info.kind == f"own {metric}"
    known = "" if is_custom else _DEFINITIONS.get(metric) or _DEFINITIONS.get(info.kind)
    text = known or "custom metric of a plugin"
    return f"{text}; {info.better} is better" if info.better else text
