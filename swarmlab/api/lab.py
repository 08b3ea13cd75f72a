"""Messages of the lab service: explanations, forecasts, strategies, events and rebalancing."""

import shlex
from collections.abc import Mapping

from msgspec import field

from swarmlab.api.enums import TaskState
from swarmlab.api.resources import GenericResource
from swarmlab.api.specs import NetworkSpec, ServiceSpec
from swarmlab.api.value import Duration, Instant, NodeId, ServiceId, TaskId, Value


class Shortage(Value, frozen=True):
    """A reason why nodes were refused."""

    #: Name of the filter or plugin.
    filter: str
    #: Text for one or several nodes: "insufficient resources on 3 nodes".
    text: str
    #: Number of nodes refused for this reason, perhaps among others.
    nodes: int


class NodeVerdict(Value, frozen=True, kw_only=True):
    """Result of one scheduling decision for one node."""

    node_id: NodeId
    hostname: str
    #: {filter: reason} of all filters that refused the node; empty if it was suitable.
    refusals: Mapping[str, str] = field(default_factory=dict)
    #: {scorer: weighted score}; empty if the node was refused or the strategy has no scores.
    scores: Mapping[str, float] = field(default_factory=dict)
    #: Tasks of the group that the decision placed on the node.
    placed: int = 0
    #: Free places for the group, and active tasks of the service and of all services before the decision.
    room: int = 0
    own: int = 0
    tasks: int = 0
    failures: int = 0


class RefusedNodes(Value, frozen=True):
    """Number of nodes that were refused by the same filters."""

    filters: tuple[str, ...]
    nodes: int


class Explanation(Value, frozen=True, kw_only=True):
    """Why a task is on its node, or why it has none."""

    task_id: TaskId
    service_id: ServiceId
    service_name: str
    state: TaskState
    desired_state: TaskState
    #: "forbidden": no node is allowed; "throttled": it waits for a time, a budget or a limit; "pending": it waits for
    #: the scheduler; "placed" or "ended".
    verdict: str
    #: One sentence for users.
    summary: str
    strategy: str = ""
    node_id: NodeId = NodeId("")
    hostname: str = ""
    #: Version of the store that the decision used, and its time; None if the record is older than the last restart.
    version: int = 0
    decided_at: Instant | None = None
    #: The most frequent first.
    shortages: tuple[Shortage, ...] = ()
    #: The chosen node, then suitable ones by score, then refused ones by id. At most 50; `nodes_left_out` counts the
    #: others.
    nodes: tuple[NodeVerdict, ...] = ()
    nodes_left_out: int = 0
    #: Refused nodes by filters; the largest group first.
    refused: tuple[RefusedNodes, ...] = ()
    #: {scorer: its weight}
    weights: Mapping[str, float] = field(default_factory=dict)
    #: How nodes were chosen. "order": each task got the first node in the strategy's order; "whole": the strategy
    #: planned all tasks together; "deep": too many tasks on one node to store each step; "steps": each task had its own
    #: scores, and these are the first one's; empty: no node was chosen.
    how: str = ""
    #: Formula of the strategy's order or score.
    formula: str = ""
    #: Smallest changes that would help: "fits if the memory reservation is <= 512 MiB (node w2)".
    suggestions: tuple[str, ...] = ()
    #: States of the task so far, the oldest first, one line each.
    story: tuple[str, ...] = ()


class WaitingTasks(Value, frozen=True, kw_only=True):
    """Tasks of one service that wait for the same reason."""

    #: As in `Explanation`.
    verdict: str
    summary: str
    tasks: int
    #: Id of one of them.
    task_id: TaskId
    suggestions: tuple[str, ...] = ()


class TasksOnNode(Value, frozen=True, kw_only=True):
    """Number of tasks of a service on a node."""

    node_id: NodeId
    hostname: str
    tasks: int


class ServiceExplanation(Value, frozen=True, kw_only=True):
    """Where the tasks of a service run, and why some have no node."""

    service_id: ServiceId
    service_name: str
    #: Docker's names: "replicated", "global", "replicated-job", "global-job".
    mode: str
    #: Desired number of tasks; for global services and jobs, the number of suitable nodes.
    wanted: int
    running: int
    #: One sentence for users.
    summary: str
    strategy: str = ""
    formula: str = ""
    #: {score plugin: its weight}
    weights: Mapping[str, float] = field(default_factory=dict)
    #: Nodes with tasks of the service; the most tasks first.
    placement: tuple[TasksOnNode, ...] = ()
    #: The largest group first.
    waiting: tuple[WaitingTasks, ...] = ()
    #: Nodes that could take one more task now, and all nodes.
    open_nodes: int = 0
    nodes: int = 0
    refused: tuple[RefusedNodes, ...] = ()


class Violation(Value, frozen=True, kw_only=True):
    """A task that violates a hard affinity term, or a plugin's rule without which it was placed."""

    service_id: ServiceId
    service_name: str
    task_id: TaskId
    #: 0 for global services and jobs.
    slot: int
    node_id: NodeId
    hostname: str
    #: In the syntax of affinity terms: "service!=db domain=rack".
    term: str
    #: "2 tasks there, at most 1".
    reason: str
    #: "constraint", "affinity", "plugin", or "spread" for the hard spread of a pod.
    kind: str = ""


class NodeTemplate(Value, frozen=True, kw_only=True):
    """Equal nodes to add in a what-if simulation."""

    count: int
    #: Template for values that are not given; empty: the ready node with the first id.
    like: NodeId = NodeId("")
    #: 0: as the template.
    nano_cpus: int = 0
    memory_bytes: int = 0
    #: Replace the template's labels, if there are any.
    labels: Mapping[str, str] = field(default_factory=dict)
    generic: tuple[GenericResource, ...] = ()


class WhatIf(Value, frozen=True, kw_only=True):
    """Assumed changes of a what-if simulation, applied together."""

    #: Services to create, or to update if the name exists.
    specs: tuple[ServiceSpec, ...] = ()
    #: Names of secrets and configs to create first. Their ids are `new:` and the name.
    secrets: tuple[str, ...] = ()
    configs: tuple[str, ...] = ()
    #: Networks to create first. Their ids are formed in the same way.
    networks: tuple[NetworkSpec, ...] = ()
    #: {service: replicas, or completions of a replicated job}
    replicas: Mapping[str, int] = field(default_factory=dict)
    drained: tuple[NodeId, ...] = ()
    #: Nodes to mark as lost.
    failed: tuple[NodeId, ...] = ()
    #: Simulate the loss of each node in `failed` separately. If `failed` is empty: of every node that is not down.
    each: bool = False
    added: tuple[NodeTemplate, ...] = ()
    #: Another strategy, with its parameters; empty: the current one.
    strategy: str = ""
    parameters: Mapping[str, str] = field(default_factory=dict)


class Shift(Value, frozen=True, kw_only=True):
    """Tasks of one service that are added, removed, moved or replaced."""

    service_id: ServiceId
    service_name: str
    #: Empty: the tasks are new. Equal to `to_node`: they are replaced on the same node.
    from_node: NodeId = NodeId("")
    from_hostname: str = ""
    #: Empty: the tasks are removed.
    to_node: NodeId = NodeId("")
    to_hostname: str = ""
    tasks: int = 0


class Unplaced(Value, frozen=True, kw_only=True):
    """Tasks of one service without a suitable node."""

    service_id: ServiceId
    service_name: str
    tasks: int
    #: Number of the service's pending tasks without the change.
    before: int = 0
    #: Reason of most of them.
    reason: str = ""
    #: The most frequent first.
    shortages: tuple[Shortage, ...] = ()


#: Beginning of `Forecast.about` for the loss of nodes.
LOSE = "lose "


class Forecast(Value, frozen=True, kw_only=True):
    """Result of a what-if simulation."""

    #: Description of the change.
    about: str
    #: Version of the store that the simulation started from.
    version: int
    strategy: str
    #: Sorted by service, then by node.
    shifts: tuple[Shift, ...] = ()
    #: Services that have more pending tasks than without the change, sorted by name.
    unplaced: tuple[Unplaced, ...] = ()
    #: False if the simulation ended before the cluster had converged.
    settled: bool = True
    #: Time until the cluster has converged, if tasks start and stop within a second.
    seconds: float = 0.0
    #: Remarks on the result.
    notes: tuple[str, ...] = ()
    #: Whether the remaining managers have no quorum, so that no task restarts.
    loses_quorum: bool = False


class StrategyInfo(Value, frozen=True, kw_only=True):
    """An installed strategy."""

    name: str
    #: Origin: a distribution or a file.
    origin: str
    summary: str
    #: {parameter: default, as text}
    parameters: Mapping[str, str] = field(default_factory=dict)
    rebalances: bool = False
    active: bool = False
    #: Formula of a node's score or order, with the current weights; empty if the strategy does not define one.
    formula: str = ""


class HookFaults(Value, frozen=True, kw_only=True):
    """Errors of one hook of a plugin, or of one method of a strategy."""

    hook: str
    #: State of the circuit breaker. "closed": it is called; "open": it is not called; "half-open": one call is tried.
    state: str
    faults: int
    #: The last error, and its time.
    error: str = ""
    at: Instant | None = None
    #: If open: time of the next attempt.
    until: Instant | None = None


class PluginInfo(Value, frozen=True, kw_only=True):
    """A strategy or plugin, or an entry point without either."""

    name: str
    #: "strategy", "plugin", "broken" or "left out".
    kind: str
    hooks: tuple[str, ...] = ()
    #: Version of the plugin API that it requires.
    api: str = ""
    origin: str = ""
    #: Why it is not loaded.
    error: str = ""
    #: Whether it is active.
    in_use: bool = False
    #: Hooks that had errors.
    faults: tuple[HookFaults, ...] = ()
    #: What it has done without an error, but probably not as it was meant.
    notes: tuple[str, ...] = ()
    #: Who has run `plugin disable`; empty if it is enabled.
    disabled_by: str = ""
    #: Where its filters can end without True or False.
    missing_results: tuple[str, ...] = ()


class ChosenStrategy(Value, frozen=True, kw_only=True):
    """A strategy in use, with its settings."""

    #: Origin of the selection. "start": the option of the manager; "cluster", "pool NAME" or "service".
    source: str
    name: str
    #: {parameter: value, as text}, only those that were set.
    parameters: Mapping[str, str] = field(default_factory=dict)
    #: Formula of the strategy with its weights, and the score plugins.
    formula: str = ""
    #: User and time of the selection; empty if unknown.
    by: str = ""


class LabEvent(Value, frozen=True, kw_only=True):
    """An event of the cluster, as recorded by a component."""

    #: Number of the event in this process, increasing by one.
    index: int
    at: Instant
    component: str
    name: str
    #: Fields as a JSON object.
    fields: str


class NodeClock(Value, frozen=True, kw_only=True):
    """Difference between the clock of a node and that of the leader."""

    node_id: NodeId
    #: Negative if the node's clock is behind.
    ahead: Duration = Duration(0)


class ShadowSummary(Value, frozen=True, kw_only=True):
    """Comparison of a shadow strategy with the live one, since its start."""

    #: As given by the user: "NAME", "NAME KEY=VALUE ..." or "./file.py:Class".
    strategy: str
    #: Tasks placed by the cluster, and how many of them the shadow strategy places on the same node, or on none.
    tasks: int = 0
    same: int = 0
    unplaced: int = 0
    #: {"cpu", "memory", "tasks": coefficient of variation of the nodes' loads} in the shadow's own cluster and in the
    #: live one. In a replay, after the last placement: if the shadow strategy had made it, and in reality.
    imbalance: Mapping[str, float] = field(default_factory=dict)
    live_imbalance: Mapping[str, float] = field(default_factory=dict)
    #: Number of evaluated plans, and the mean relative distance of both strategies from the optimum.
    judged: int = 0
    regret: float = 0.0
    live_regret: float = 0.0
    #: CPU time of the shadow strategy.
    seconds: float = 0.0
    #: Commits that it skipped because it was too slow.
    missed: int = 0
    #: The last error.
    error: str = ""


class WorkerInfo(Value, frozen=True, kw_only=True):
    """A worker inside this process."""

    name: str
    node_id: NodeId
    executor: str
    running: bool


class KubernetesStatus(Value, frozen=True, kw_only=True):
    """What the process beside a Kubernetes cluster does. Pods are named NAMESPACE/POD, at most 20 in each list."""

    #: Of the kubeconfig; the context is empty for a service account.
    context: str = ""
    namespace: str = ""
    #: Version of the API server, such as v1.34.3.
    version: str = ""
    #: It was started to write; and it does so now, since it holds the Lease and its watches are current.
    acts: bool = False
    is_acting: bool = False
    #: NAMESPACE/NAME of the Lease, its holder (empty: none), and why it cannot be read or written.
    lease: str = ""
    lease_holder: str = ""
    lease_error: str = ""
    #: Why nodes or pods cannot be followed, and the last error of a write that has not succeeded since.
    watch_error: str = ""
    write_error: str = ""
    #: Rights that it lacks, such as "patch pods/status".
    missing_rights: tuple[str, ...] = ()
    #: Longest wait of a pod at the gate.
    deadline: Duration = Duration(0)
    #: Since the start: hinted pods that have a node now, and those that have the hinted one.
    hints: int = 0
    followed_hints: int = 0
    #: Since the start: pods that it bound, and gates that it opened because their deadline had come.
    bindings: int = 0
    late_gates: int = 0
    #: Pods that wait at the gate or for a binding, oldest first, and their numbers.
    gated: tuple[str, ...] = ()
    gated_count: int = 0
    unbound: tuple[str, ...] = ()
    unbound_count: int = 0
    #: {pod that waits for a binding: what only kube-scheduler can judge}
    unmodelled: Mapping[str, str] = field(default_factory=dict)
    #: Pods that a move has taken from their ReplicaSet.
    released: tuple[str, ...] = ()
    #: {KIND NAME of an object that is skipped: why it cannot be read}
    unreadable: Mapping[str, str] = field(default_factory=dict)
    #: Pods that have a hint, and no node yet.
    open_hints: tuple[str, ...] = ()
    #: {NAMESPACE/KIND/NAME of a workload whose ReplicaSet cannot create pods: how many it lacks, and why}
    lacking: Mapping[str, str] = field(default_factory=dict)
    #: "ready", "unready" or "missing"; empty if the Deployments cannot be read.
    watchdog: str = ""
    #: NAMESPACE/NAME of the Deployments whose pods are created with the gate.
    gated_deployments: tuple[str, ...] = ()
    #: {extended resource that no node lists: a pod that waits for it}
    unlisted: Mapping[str, str] = field(default_factory=dict)
    #: {gated pod that the watchdog skips: the plugin that refuses nodes for it}, and the number of such pods.
    held: Mapping[str, str] = field(default_factory=dict)
    held_count: int = 0


class UnsafeRollback(Value, frozen=True, kw_only=True):
    """A service of a Docker Swarm whose rollback would restore the temporary settings of a move."""

    service: ServiceId
    name: str
    why: str
    remedy: str

    def format(self) -> str:
        """Return the service, the risk and the remedy in one line."""
        return f"service {self.name}: {self.why}; {self.remedy}"


class LabStatus(Value, frozen=True, kw_only=True):
    """Summary of a cluster."""

    cluster_id: str
    strategy: str
    version: int
    state_dir: str = ""
    workers: tuple[WorkerInfo, ...] = ()
    #: Address of the metrics if the cluster runs in one process; other nodes list it in their labels.
    metrics: str = ""
    #: Address of the Docker Engine whose swarm this is, or of Kubernetes' API server; empty for a cluster of swarmlab.
    attached: str = ""
    #: Address of the page in the browser, with the key for log lines; empty without one.
    page: str = ""
    #: None unless the cluster is Kubernetes.
    kubernetes: KubernetesStatus | None = None
    #: Why the last reading of a Docker Swarm failed; empty if it did not.
    reading_error: str = ""
    #: Rollbacks of a Docker Swarm that can stall, because no `attach` runs.
    unsafe_rollbacks: tuple[UnsafeRollback, ...] = ()


class RebalanceMove(Value, frozen=True, kw_only=True):
    """A move of a rebalance plan: a new task on another node replaces the old one of the slot."""

    task: TaskId
    service: ServiceId
    source: NodeId
    target: NodeId
    reason: str
    #: Benefit and cost of the move, as numbers without a unit.
    gain: float = 0.0
    cost: float = 0.0
    #: "start-first" or "stop-first".
    order: str = ""


class NotePart(Value, frozen=True):
    """A piece of a note's text."""

    text: str
    #: It is a command that works as typed.
    is_command: bool = False
    #: The parameters of a simulation that have the effect which the text names, each KEY=VALUE.
    settings: tuple[str, ...] = ()

    def format(self, flag: str = "") -> str:
        """Return the text. With a `flag` such as --candidate-set, that flag with each setting replaces it."""
        if flag and self.settings:
            return shlex.join(word for setting in self.settings for word in (flag, setting))
        return f"'{self.text}'" if self.is_command else self.text


class RebalanceNote(Value, frozen=True):
    """Why tasks do not move, and what would let them. `str` returns the text for users."""

    #: "short-node", "overload", "make-room", "hidden-move" or "failure".
    code: str
    #: What is wrong, such as "w1 stays empty"; empty if the parts say it.
    state: str
    parts: tuple[NotePart, ...]
    #: Tasks of the named services that only their labels, specs or data keep from an underloaded node.
    blocked_tasks: int = 0

    @classmethod
    def of(cls, code: str, state: str, *parts: NotePart | str) -> RebalanceNote:
        """Return a note. A string stands for a part that is only text."""
        return cls(code, state, tuple(NotePart(part) if isinstance(part, str) else part for part in parts))

    def format(self, flag: str = "") -> str:
        """Return the text; see `NotePart.format`."""
        text = "".join(part.format(flag) for part in self.parts)
        return f"{self.state}: {text}" if self.state else text

    def __str__(self) -> str:
        return self.format()


class RebalanceKept(Value, frozen=True, kw_only=True):
    """An unbalanced service or task that the plan does not move, and the reason."""

    service: ServiceId
    #: Empty: all tasks of the service.
    task: TaskId = TaskId("")
    #: Node to which the strategy would move it.
    target: NodeId = NodeId("")
    reason: str


class RebalanceNode(Value, frozen=True, kw_only=True):
    """Whether a node can be emptied, together with the others of its plan that can."""

    node: NodeId
    #: Its tasks now, without those that belong to it.
    tasks: int = 0
    can_go: bool = False
    #: What keeps it. An entry without a task is about the node itself.
    kept: tuple[RebalanceKept, ...] = ()
    #: Services whose owners would have to opt in to moves first.
    needs_opt_in: tuple[ServiceId, ...] = ()


#: The `strategy` of plans about nodes. Orders name it, so that a release without such plans refuses them.
EMPTY_NODES = "empty-nodes"


class RebalancePlan(Value, frozen=True, kw_only=True):
    """Moves that a strategy plans now."""

    strategy: str
    #: Version of the store that the plan is based on. It identifies the plan when it is applied.
    check_index: int
    moves: tuple[RebalanceMove, ...] = ()
    kept: tuple[RebalanceKept, ...] = ()
    #: Smallest number of moves with which any plan could reach the same result.
    lower_bound: int = 0
    #: In the strategy's own unit.
    imbalance_before: float = 0.0
    imbalance_after: float = 0.0
    #: Number of the plan if it was started.
    number: int = 0
    #: Whether the strategy still searches for a better plan: request it again soon.
    searching: bool = False
    #: What a user has to know before the moves are made.
    notes: tuple[str, ...] = ()
    #: The nodes of an order with `empty`, or all nodes for `spare`.
    nodes: tuple[RebalanceNode, ...] = ()


class RebalanceOrder(Value, frozen=True, kw_only=True):
    """Request to show or apply a rebalance plan."""

    #: Empty: the active strategy, or `rebalance` if there is none.
    strategy: str = ""
    #: Only tasks of these services, and only moves from or to these nodes; empty: all.
    services: tuple[ServiceId, ...] = ()
    nodes: tuple[NodeId, ...] = ()
    #: Apply the plan only if it is still the one with this number; 0: apply the current one.
    check_index: int = 0
    #: Apply the plan only if it still consists of `moves`.
    given: bool = False
    moves: tuple[RebalanceMove, ...] = ()
    #: Only moves that repair violations of hard terms.
    repair: bool = False
    #: Only moves that make room for the waiting tasks of these services.
    room_for: tuple[ServiceId, ...] = ()
    #: In addition to the settings of these names: exclusions to lift, and storage that all nodes share.
    allow: tuple[str, ...] = ()
    shared: tuple[str, ...] = ()
    #: Only moves that empty these nodes.
    empty: tuple[NodeId, ...] = ()
    #: No moves, only which nodes could go.
    spare: bool = False


class RebalanceResult(Value, frozen=True, kw_only=True):
    """State of one move of a plan."""

    task: TaskId
    service: ServiceId
    slot: int
    source: NodeId
    target: NodeId
    reason: str
    #: "waits", "begun", "moved", "failed" after its start, or "left" without a start.
    outcome: str
    why: str = ""
    #: Empty before the move has begun.
    new_task: TaskId = TaskId("")


class RebalanceReport(Value, frozen=True, kw_only=True):
    """A rebalance plan that was started."""

    number: int
    at: Instant
    #: "join", "return", "labels", "capacity", "drift", "schedule" or "manual".
    trigger: str
    strategy: str
    #: "under way", "done", "stopped" by a pause, a failure or the next plan, or "dropped" by a new leader.
    state: str
    moves: int
    moved: int
    failed: int
    why: str = ""
    #: Results known to this leader. Those of earlier leaders are lost.
    results: tuple[RebalanceResult, ...] = ()


class RebalanceBudget(Value, frozen=True, kw_only=True):
    """Use of one budget in its current window."""

    #: "cluster", "service" or "node".
    of: str
    id: str = ""
    used: int
    most: int


class FlappingNode(Value, frozen=True):
    """A node that was lost several times within a short time. No task moves to it."""

    node: NodeId
    #: When that ends if the node stays ready; None while it is away.
    until: Instant | None = None


class FailedMove(Value, frozen=True, kw_only=True):
    """A move that is not repeated until the spec of its service's tasks changes, or an operator resumes."""

    at: Instant
    service: ServiceId
    #: Empty: moves to any node would fail.
    target: NodeId = NodeId("")
    why: str


class RebalanceStatus(Value, frozen=True, kw_only=True):
    """Status of the rebalancer."""

    #: "auto", "trial" or "plan".
    mode: str
    #: Strategy that plans the moves.
    strategy: str = ""
    #: Why no strategy can plan; empty if one can.
    conflict: str = ""
    #: Reason if an operator paused it, or if it halted itself.
    paused: str = ""
    halted: str = ""
    #: {setting: value}
    settings: Mapping[str, str] = field(default_factory=dict)
    #: Budget of the cluster, and those of services and nodes with moves.
    budgets: tuple[RebalanceBudget, ...] = ()
    #: Flapping nodes, which get no tasks by moves.
    suspects: tuple[NodeId, ...] = ()
    #: The same nodes, with the end of it.
    flapping: tuple[FlappingNode, ...] = ()
    #: Number of the running plan; 0: none.
    under_way: int = 0
    #: Whether the strategy will be called soon: after an event, or again for moves that had to wait.
    pending: bool = False
    #: The last plans, the oldest first.
    plans: tuple[RebalanceReport, ...] = ()
    failures: tuple[FailedMove, ...] = ()
    #: Services whose tasks do not move, because their image cannot be read.
    unknown_images: tuple[ServiceId, ...] = ()
    #: Whether a move, or a repair after one, is under way. None: another instance moves.
    moving: bool | None = None
    #: Those that hold a pause of their own, oldest first.
    holders: tuple[str, ...] = ()
    #: Until then, single replicas wait, since nodes go and return in turn; None if they do not.
    turns_end: Instant | None = None
    #: Which nodes stay far below their target load, and the command that would refill them; or empty.
    advice: str = ""
    #: The same in parts.
    advice_note: RebalanceNote | None = None
    #: Why an attached cluster does not store the settings and pauses; empty if it does.
    storage_error: str = ""
    #: {node that has just joined or returned: when automatic moves may use it}
    arrived: Mapping[NodeId, Instant] = field(default_factory=dict)
