"""Hook specifications, for pluggy.

An implementation declares only the arguments that it needs, and returns None if it does not apply. The signatures here
are those of the vectorized API. An implementation that takes `task`, `node`, `service` or `cluster` uses the object
API; `plugin_host.plain.plain_form` lists its arguments. The manual's hook tables are generated from these docstrings.

Any exception becomes PluginError(plugin, hook): a simulation fails, while a live cluster reports it and continues
without this plugin's result.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import pluggy

from swarmlab import api
from swarmlab.plugin.decisions import Decision, Floats, Ints, Limit, Move, Moves, Refusals, Scores, Terms, Trigger
from swarmlab.plugin.groups import Group
from swarmlab.plugin.node_contents import NodeContents
from swarmlab.plugin.nodes import NodeTable, Samples
from swarmlab.plugin.plain_cluster import with_followed_moves
from swarmlab.plugin.power import NodePeriod, NodePower, PowerPlan
from swarmlab.plugin.simulated_jobs import JobPeriod, JobResult, PlacedJob, TaskStart
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin.turn import Turn
from swarmlab.plugin.views import ClusterView


class Option(api.Value, frozen=True):
    """A plugin option, `Option(name, default, help)`, which users set with `--set PLUGIN.NAME=VALUE`."""

    #: Name without the plugin's prefix.
    name: str
    #: Default value. Its type (bool, int, float or str) is the type of the option.
    default: bool | int | float | str
    #: Description in one sentence.
    help: str = ""


hookspec = pluggy.HookspecMarker("swarmlab")


class _FollowingMarker(pluggy.HookimplMarker):  # type: ignore[misc]
    """pluggy's `hookimpl` decorator, which also wraps `swarmlab_rebalance` in `with_followed_moves`.

    With that wrapper, the fake cluster of a unit test reflects each move that the hook yields.
    """

    def __call__(self, function: Any = None, *arguments: Any, **options: Any) -> Any:
        if function is None:
            return lambda given: self(given, *arguments, **options)
        is_rebalancer = (options.get("specname") or getattr(function, "__name__", "")) == "swarmlab_rebalance"
        return super().__call__(with_followed_moves(function) if is_rebalancer else function, *arguments, **options)


#: Decorator that marks a function as the implementation of the hook with the same name.
hookimpl: pluggy.HookimplMarker = _FollowingMarker("swarmlab")


@hookspec
def swarmlab_register_strategies() -> Sequence[type[Strategy]] | Mapping[str, str] | None:
    """Return strategy classes, or `{name: "module:Class"}` for a lazy import. Called once, at load time.

    Two strategies with the same name are an error.
    """


@hookspec
def swarmlab_register_plugins() -> Mapping[str, object] | None:
    """Return `{name: plugin}` to offer several plugins from one package. Called once, at load time.

    A plugin is a module, an object, or a string `"module"` or `"module:object"` for a lazy import. It is called only if
    the user selects it by name.
    """


@hookspec
def swarmlab_add_options() -> Sequence[Option] | None:
    """Return an `Option(name, default, help)` for each option of the plugin. Called once, at load time."""


@hookspec
def swarmlab_filter(
    group: Group, nodes: NodeTable, view: ClusterView, options: Mapping[str, Any]
) -> Refusals | Sequence[Refusals] | None:
    """Reject the nodes that must not run a task. Called before each task is placed.

    Object API: `True` to allow the node, or `False` to reject it. The first line of the docstring is the reason.
    `None` is an error, except in a function whose only other result is `return False`: there it allows the node.

    Vectorized API: One `Refusals` for each reason. `group.count` is the number of tasks that are still to be placed.

    All filters are called, and all reasons are shown to users. The model is SwarmKit's `scheduler/filter.go`.
    """


@hookspec
def swarmlab_limit(
    group: Group, nodes: NodeTable, view: ClusterView, options: Mapping[str, Any]
) -> Limit | Sequence[Limit] | None:
    """Limit the number of tasks on a set of nodes, such as a rack or the whole cluster. Called during placement.

    Vectorized API: One or more `Limit` objects.

    All limits apply, even if many tasks are placed at once. Before the strategy runs, a set's allowance is divided
    among its nodes: first those with the fewest tasks of the service, or the fullest if the strategy packs. Do not call
    `view.capacity`, `view.refusals` or `view.scores`, because they call this hook.
    """


@hookspec
def swarmlab_gang(group: Group, options: Mapping[str, Any]) -> str | None:
    """Return the name of the group's gang, for gang scheduling: its pending tasks are placed all or none.

    Several services may share a name, and an empty name means no gang. The result must depend only on `group` and
    `options`. The hook is also called for services, because a gang waits until all tasks of its replicated services
    exist.
    """


@hookspec
def swarmlab_schedule(turn: Turn, options: Mapping[str, Any]) -> None:
    """Implement a job queue: start jobs, preempt them, and make reservations.

    A cluster has at most one queue. While jobs are pending or elastic jobs run, it is called after arrivals,
    completions, node changes and its own timers. A package registers the queue NAME as the plugin `queue-NAME`.
    """


@hookspec
def swarmlab_power(
    power: NodePower, nodes: NodeTable, view: ClusterView, options: Mapping[str, Any]
) -> PowerPlan | None:
    """Return a `PowerPlan` that switches simulated nodes on and off, for node autoscaling.

    It is called at the start of a simulation, after the changes of each instant, and at the last result's `retry_at`.
    Only one plugin may implement it, which may be the queue.
    """


@hookspec
def swarmlab_speed(job: PlacedJob, options: Mapping[str, Any]) -> float | None:
    """Return the speed of a simulated job on its nodes. At 0.5, it runs twice as long as in the workload.

    It is called at each start and resize, and to estimate a job on other nodes or at other sizes. The speeds of several
    plugins are multiplied. The default is `job.size / job.count`.
    """


@hookspec
def swarmlab_start_delay(start: TaskStart, options: Mapping[str, Any]) -> float | None:
    """Return the seconds for which a simulated task reserves its resources before it runs. Since plugin API 1.6.

    It is called once for each start on a node that is up, also of a replacement or a move. The delays of several
    plugins are added.
    """


@hookspec
def swarmlab_metrics(
    jobs: Sequence[JobResult],
    periods: Sequence[JobPeriod],
    options: Mapping[str, Any],
    node_periods: Sequence[NodePeriod],
    view: ClusterView,
) -> Mapping[str, float] | None:
    """Return custom metrics of a whole run as `{name: value}`. Called at the end of a simulation.

    Names must differ from those of all other metrics. `node_periods` needs nodes with a boot time or a power draw.
    `view` is the final cluster, and needs API 1.1.
    """


@hookspec
def swarmlab_measure(view: ClusterView, nodes: NodeTable, options: Mapping[str, Any]) -> Mapping[str, Any] | None:
    """Return custom metrics of the current cluster state. Called for each sample or scrape. Since plugin API 1.1.

    Object API: `{"name": (value, "lower")}`, or `"higher"` if higher is better.

    Vectorized API: `{"name": (value, "lower")}`, or `"higher"` if higher is better.

    A bare number has no direction. Omit a name while it has no value, or raise `MetricUnavailable` if the run must not
    end that way. A simulation reports the means, and a live cluster and its shadows export gauges.
    """


@hookspec
def swarmlab_score(group: Group, nodes: NodeTable, view: ClusterView, options: Mapping[str, Any]) -> Scores | None:
    """Score the nodes for a task; higher is better. Called before each task is placed.

    Object API: A number or a tuple of numbers, which takes precedence over the strategy. `None` counts as 0.

    Vectorized API: `Scores`. The weighted scores of all plugins are summed.
    """


@hookspec
def swarmlab_cost(
    contents: NodeContents, nodes: NodeTable, view: ClusterView, options: Mapping[str, Any]
) -> Floats | None:
    """Define a cost function for `optimal` and `optimal-moves` to minimize. Since plugin API 1.1.

    Object API: The cost of the node with its proposed tasks.

    Vectorized API: An array with the cost of each candidate in `contents`. `nodes` and `view` do not reflect the
    candidates.

    The sum over all nodes and plugins is the metric `goal_cost`. A search calls the hook thousands of times. A cost
    must depend only on the node's proposed tasks and on fixed facts, such as labels.
    """


@hookspec
def swarmlab_usage(now: api.Instant, options: Mapping[str, Any]) -> Samples | None:
    """Return `Samples` of measured CPU and memory usage. Called when a decision needs them, at most once a second.

    The hook blocks the decision, so it may read a local file but must not wait for the network. Cover the window that
    strategies use, five minutes by default; samples after `now` are ignored. The samples of all plugins are combined,
    and replace those from workers or a workload.
    """


@hookspec
def swarmlab_affinity(group: Group, view: ClusterView, options: Mapping[str, Any]) -> Terms | None:
    """Return the affinity and anti-affinity terms of a service. Called during placement.

    Object API: One or more terms, such as `apart("web", "db")` or `together("web", "cache", by="zone", hard=False)`.

    Vectorized API: `Terms`, a tuple of `Term` objects. `parse_term` creates a term from its label syntax.

    Hard terms reject nodes, and soft terms score them. Because terms are symmetric, the hook is also called for running
    services. The result must depend only on the service or group and on `options`, never on where tasks run.
    If all terms are soft, set `has_only_soft_terms = True` in the plugin's module or class (since API 1.8). Tasks then
    start even if the hook fails, and a hard term is an error.
    """


@hookspec
def swarmlab_rebalance(
    view: ClusterView, trigger: Trigger, nodes: NodeTable, options: Mapping[str, Any]
) -> Moves | Move | Iterable[Move] | None:
    """Move running tasks to other nodes. Called for each plan of the rebalancer. Since plugin API 1.1.

    Object API: One or more `task.move_to(node)`. After each `yield`, the nodes reflect that move.

    Vectorized API: One or more `Move(task, to, reason)`, returned or yielded, or a `Moves` object.

    It runs after `Strategy.rebalance`, under the same guards. Set `rebalance_every` in the plugin's module or class for
    periodic calls.
    """


@hookspec
def swarmlab_scale_down(
    group: Group, tasks: Sequence[api.TaskId], node_indexes: Ints, view: ClusterView, options: Mapping[str, Any]
) -> Scores | None:
    """Score running replicas for a scale-down; the highest is removed. Called for each removal. Since plugin API 1.5.

    Object API: A number, a tuple of numbers or a boolean, which takes precedence over the strategy. `None` counts as 0.

    Vectorized API: An array with a number for each of `tasks`. `node_indexes` has their nodes.

    The cluster lacks the replicas that were removed before. Data, health, hard affinity, spread preferences and
    exceeded limits take precedence. Scores, the strategy and Docker's rule break ties.
    """


@hookspec
def swarmlab_observe(decision: Decision, options: Mapping[str, Any]) -> None:
    """Receive a `Decision` after it is committed. An error here ends a simulation, but changes no live decision."""
