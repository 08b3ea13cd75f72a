"""Default values of missing spec fields. Source: SwarmKit `api/defaults`, and constants of its components."""

from collections.abc import Mapping

from msgspec.structs import replace

from swarmlab.api.certificates import CAConfig
from swarmlab.api.containers import ContainerSpec, DNSConfig, PullOptions
from swarmlab.api.enums import FailureAction, RestartCondition, UpdateOrder
from swarmlab.api.errors import InvalidSpec
from swarmlab.api.objects import Cluster, Task
from swarmlab.api.policies import DispatcherConfig, OrchestrationConfig, RaftConfig, RestartPolicy, UpdateConfig
from swarmlab.api.quantities import parse_duration
from swarmlab.api.resources import Placement, ResourceRequirements
from swarmlab.api.specs import ClusterSpec, EndpointSpec, ServiceSpec, TaskSpec
from swarmlab.api.value import HOUR, MINUTE, SECOND, Annotations, Duration

#: The only name that a cluster may have.
CLUSTER_NAME = "default"

STOP_GRACE_PERIOD = Duration(10 * SECOND)
RESTART_DELAY = Duration(5 * SECOND)
UPDATE_MONITOR = Duration(5 * SECOND)
HEARTBEAT_PERIOD = Duration(5 * SECOND)
TASK_HISTORY_RETENTION_LIMIT = 5
NODE_CERT_EXPIRY = Duration(2160 * HOUR)
ADDRESS_POOL = ("10.0.0.0/8",)
SUBNET_SIZE = 24
VXLAN_UDP_PORT = 4789

RESTART = RestartPolicy(condition=RestartCondition.ANY, delay=RESTART_DELAY)
UPDATE = UpdateConfig(
    parallelism=1, failure_action=FailureAction.PAUSE, monitor=UPDATE_MONITOR, order=UpdateOrder.STOP_FIRST
)
CLUSTER = ClusterSpec(
    annotations=Annotations(CLUSTER_NAME),
    orchestration=OrchestrationConfig(TASK_HISTORY_RETENTION_LIMIT),
    raft=RaftConfig(
        snapshot_interval=10_000,
        keep_old_snapshots=0,
        log_entries_for_slow_followers=500,
        heartbeat_tick=1,
        election_tick=10,
    ),
    dispatcher=DispatcherConfig(HEARTBEAT_PERIOD),
    ca_config=CAConfig(node_cert_expiry=NODE_CERT_EXPIRY),
)


#: Label of the new task of an update or a drain: the task that runs until this one can take over.
REPLACES = "swarmlab.replaces"
#: Label of a task, "true" or "false": whether earlier versions have shown that its service is one-shot.
ONE_SHOT = "swarmlab.one-shot"
#: Time for a new task to run, in addition to the monitor time, before it counts as failed.
UPDATE_TIMEOUT = Duration(10 * MINUTE)
#: Service label that replaces `UPDATE_TIMEOUT`: "90s", "1h".
TIMEOUT_LABEL = "swarmlab.update.timeout"


def is_one_shot(task: Task) -> bool:
    """Return whether there is evidence that the task is meant to end."""
    return task.job_iteration is not None or task.annotations.labels.get(ONE_SHOT) == "true"


def is_known_server(task: Task) -> bool:
    """Return whether the task follows a version that was not one-shot, although its own spec would allow that."""
    return task.annotations.labels.get(ONE_SHOT) == "false"


def may_finish(task: Task) -> bool:
    """Return whether the task may exit with 0 before it is healthy: no port, restart or running task depends on it."""
    if is_one_shot(task):
        return True
    has_ports = task.endpoint is not None and task.endpoint.spec is not None and task.endpoint.spec.ports
    if has_ports or REPLACES in task.annotations.labels:
        return False
    return restart_policy(task.spec).condition is not RestartCondition.ANY


def monitor_time(config: UpdateConfig) -> Duration:
    """Return how long a new task is monitored.

    It is longer than the delay between slots, so a failure can stop the next one.
    """
    monitor = config.monitor if config.monitor is not None else Duration(0)
    return Duration(config.delay + SECOND) if config.delay >= monitor else monitor


def start_timeout(labels: Mapping[str, str]) -> Duration:
    """Return the time for a new task of a service with these labels to run, in addition to the monitor time."""
    if TIMEOUT_LABEL not in labels:
        return UPDATE_TIMEOUT
    try:
        timeout = parse_duration(labels[TIMEOUT_LABEL])
    except InvalidSpec:
        return UPDATE_TIMEOUT
    return timeout if timeout > 0 else UPDATE_TIMEOUT


def restart_policy(spec: TaskSpec) -> RestartPolicy:
    """Return the restart policy of tasks with this spec. Its delay is always set."""
    if spec.restart is None:
        return RESTART
    return spec.restart if spec.restart.delay is not None else replace(spec.restart, delay=RESTART_DELAY)


def update_config(spec: ServiceSpec) -> UpdateConfig:
    """Return the update settings of a service. `monitor` is always set."""
    return _monitored(spec.update)


def rollback_config(spec: ServiceSpec) -> UpdateConfig:
    """Return the rollback settings of a service. `monitor` is always set."""
    return _monitored(spec.rollback)


def stop_grace_period(spec: TaskSpec) -> Duration:
    """Return the time that a task gets between its stop signal and the kill."""
    if spec.container is None or spec.container.stop_grace_period is None:
        return STOP_GRACE_PERIOD
    return spec.container.stop_grace_period


def heartbeat_period(cluster: Cluster | None) -> Duration:
    """Return the interval between heartbeats of the cluster's nodes."""
    period = cluster.spec.dispatcher.heartbeat_period if cluster is not None else None
    return period or HEARTBEAT_PERIOD


def task_history_limit(cluster: Cluster | None) -> int:
    """Return how many dead tasks per slot are kept; negative: all."""
    return TASK_HISTORY_RETENTION_LIMIT if cluster is None else cluster.spec.orchestration.task_history_retention_limit


def with_defaults(spec: ServiceSpec) -> ServiceSpec:
    """Return the spec with defaults for missing parts. Existing parts stay, also with zero values."""
    task = spec.task
    return replace(
        spec,
        task=replace(
            task,
            container=None if task.container is None else _complete(task.container),
            resources=task.resources or ResourceRequirements(),
            restart=restart_policy(task),
            placement=task.placement or Placement(),
        ),
        update=update_config(spec),
        rollback=rollback_config(spec),
        endpoint=spec.endpoint or EndpointSpec(),
    )


def _monitored(config: UpdateConfig | None) -> UpdateConfig:
    if config is None:
        return UPDATE
    return config if config.monitor is not None else replace(config, monitor=UPDATE_MONITOR)


def _complete(container: ContainerSpec) -> ContainerSpec:
    grace = container.stop_grace_period
    return replace(
        container,
        stop_grace_period=STOP_GRACE_PERIOD if grace is None else grace,
        pull_options=container.pull_options or PullOptions(),
        dns_config=container.dns_config or DNSConfig(),
    )
