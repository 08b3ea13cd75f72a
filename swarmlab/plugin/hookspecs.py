"""Hook specifications of plugins, for pluggy.

An implementation may leave out any argument that it does not need:

    group     Equal tasks to place; `group.reservation` is in nano-CPUs and bytes, integers.
    nodes     All n nodes sorted by id, as columns of length n; free amounts include this batch's earlier placements.
    view      View of the cluster; the whole batch has the same `view.version`.
    options   {"plugin.option": value}

These are the forms over columns. An implementation that takes `task`, `node`, `service` or `cluster` is in the plain
form; see `hosting.plain_form`.

No exception is expected. Any becomes PluginError(plugin, hook): a simulated run fails; a live cluster reports it and
continues without this plugin's result.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import pluggy

from swarmlab import api
from swarmlab.plugin.decisions import Decision, Floats, Limit, Move, Moves, Refusals, Scores, Terms, Trigger
from swarmlab.plugin.groups import Group
from swarmlab.plugin.node_contents import NodeContents
from swarmlab.plugin.nodes import NodeTable, Samples
from swarmlab.plugin.power import NodePeriod, NodePower, PowerPlan
from swarmlab.plugin.simulated_jobs import JobPeriod, JobResult, PlacedJob
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin.turn import Turn
from swarmlab.plugin.views import ClusterView


class Option(api.Value, frozen=True):
    """An option of a plugin; users write it as "plugin.name"."""

    name: str
    #: Its type is the type of the option: bool, int, float or str.
    default: bool | int | float | str
    #: One sentence.
    help: str = ""


hookspec = pluggy.HookspecMarker("swarmlab")
#: Marks a function of a plugin as the implementation of the hook with its name.
hookimpl = pluggy.HookimplMarker("swarmlab")


@hookspec
def swarmlab_register_strategies() -> Sequence[type[Strategy]] | Mapping[str, str] | None:
    """Return the strategy classes of this module, or {name: "module:Class"}, which is imported at first use.

    Called once, when strategies are loaded. Two strategies with the same name are an error that names both sources.
    """


@hookspec
def swarmlab_register_plugins() -> Mapping[str, object] | None:
    """Return the plugins of this module: {name: a module or an object with hook implementations}.

    A text "module" or "module:object" is imported at first use. The hook is called once, when plugins are loaded. A
    plugin is called only if the user selected it by name.
    """


@hookspec
def swarmlab_add_options() -> Sequence[Option] | None:
    """Return the options that users can set for this plugin. Called once, when the plugin is loaded."""


@hookspec
def swarmlab_filter(
    group: Group, nodes: NodeTable, view: ClusterView, options: Mapping[str, Any]
) -> Refusals | Sequence[Refusals] | None:
    """Return the nodes that must not run tasks of `group`, with the reason; None to refuse no node.

    Return several refusals for several reasons. All of them are stored, counted, and shown to users. Called before
    each task, with those that are left as `group.count`; once for a job, or if the plugin has `is_static = True`. All
    plugins are called, unless the task fits on no node. Source: SwarmKit `scheduler/filter.go` (Check and Explain).
    """


@hookspec
def swarmlab_limit(
    group: Group, nodes: NodeTable, view: ClusterView, options: Mapping[str, Any]
) -> Limit | Sequence[Limit] | None:
    """Return how many more tasks of `group` fit in each place, or in the cluster: one limit, several, or None.

    A filter refuses single nodes; a limit applies to several nodes together, even if many tasks are placed at once.
    Before the strategy runs, the room of a place is divided among its nodes: those with the fewest tasks of the service
    get it first, or the fullest ones if the strategy packs. All limits apply.
    Nodes of a full place are refused with the limit's reason.

    Do not call the `capacity`, `refusals` or scores of `view`: they call this hook.
    """


@hookspec
def swarmlab_gang(group: Group, options: Mapping[str, Any]) -> str | None:
    """Return the name of the gang of `group`, which services may share; "" or None: no gang.

    The pending tasks of a gang are placed all or none. Called for pending groups, and for services, because a gang
    waits until all tasks of its replicated services exist. So the result must depend on `group` and `options` only. The
    first plugin that returns a name decides.
    """


@hookspec
def swarmlab_schedule(turn: Turn, options: Mapping[str, Any]) -> None:
    """Start, reserve for and preempt jobs; the strategy places those that start.

    A plugin with this hook is a queue, and a cluster has at most one. It is called while jobs wait: after arrivals,
    ends, changes of nodes, and its timers; also while elastic jobs run.
    A package registers the queue NAME as the plugin "queue-NAME".
    """


@hookspec
def swarmlab_power(
    power: NodePower, nodes: NodeTable, view: ClusterView, options: Mapping[str, Any]
) -> PowerPlan | None:
    """Return the machines to switch on and off; None: no change.

    Called only in simulations: at the start, after the changes of each instant, and at `retry_at` of the last result.
    A run has at most one plugin with this hook, which may be its queue.
    """


@hookspec
def swarmlab_speed(job: PlacedJob, options: Mapping[str, Any]) -> float | None:
    """Return the speed of a job on its nodes: at 0.5, it needs twice its lifetime; None: no opinion.

    Called only in simulations: at each start and resize, and to estimate an elastic job at other sizes. The speeds of
    several plugins are multiplied. Without any, the speed is `job.size / job.count`.
    """


@hookspec
def swarmlab_metrics(
    jobs: Sequence[JobResult],
    periods: Sequence[JobPeriod],
    options: Mapping[str, Any],
    node_periods: Sequence[NodePeriod],
    view: ClusterView,
) -> Mapping[str, float] | None:
    """Return further metrics of a run, {name: value}.

    Called once at the end of a simulation. `node_periods` need machines with a boot time or watts. `view` is the
    cluster at the end, since plugin API 1.1. A name must differ from those of all other metrics.
    """


@hookspec
def swarmlab_measure(view: ClusterView, nodes: NodeTable, options: Mapping[str, Any]) -> Mapping[str, Any] | None:
    """Return numbers about the present cluster: {name: (value, "lower" or "higher")}. Since plugin API 1.1.

    The word is the better direction; a plain number has none. Leave out a name while it has no value. A simulation
    calls the hook with each of its samples, and reports the means. A live cluster and its shadows export gauges.
    """


@hookspec
def swarmlab_score(group: Group, nodes: NodeTable, view: ClusterView, options: Mapping[str, Any]) -> Scores | None:
    """Return the score of each node for the next task of `group`, and a weight; None: no opinion.

    Scores are floats in [0.0, 1.0] unless they decide; higher is better. The host adds up the weighted scores.
    """


@hookspec
def swarmlab_cost(
    contents: NodeContents, nodes: NodeTable, view: ClusterView, options: Mapping[str, Any]
) -> Floats | None:
    """Return the cost of each candidate in `contents`, a node with what it would hold. Since plugin API 1.1.

    `optimal` and `optimal-moves` minimise the sum over all nodes and plugins, which is the metric `goal_cost`.
    A search calls it thousands of times. A cost must depend only on its candidate and on fixed facts, such as labels:
    the tasks and free amounts in `nodes` and `view` are not those of the candidates.
    """


@hookspec
def swarmlab_usage(now: api.Instant, options: Mapping[str, Any]) -> Samples | None:
    """Return the measured usage of nodes, and of tasks of services, in the last minutes; None: no data.

    Called before decisions that need it, at most once a second. It may read a local file, but must not wait for a
    network, because the decision waits for it. Return the samples of the window that strategies use, five minutes by
    default, and the interval between samples. Samples after `now` are ignored. The host combines those of several
    plugins. They replace the samples of workers and of a workload.
    """


@hookspec
def swarmlab_affinity(group: Group, view: ClusterView, options: Mapping[str, Any]) -> Terms | None:
    """Return the affinity terms of `group`: which tasks it stays with or avoids, and which nodes it uses.

    Hard terms refuse nodes, weighted ones score them. Called for the group to place, and, for symmetric terms, for the
    running services. So the result must depend on `group` and `options` only, never on the nodes of tasks.
    """


@hookspec
def swarmlab_rebalance(
    view: ClusterView, trigger: Trigger, nodes: NodeTable, options: Mapping[str, Any]
) -> Moves | Move | Iterable[Move] | None:
    """Return or yield moves of running tasks to other nodes; None: no move. Since plugin API 1.1.

    Called for each plan of the rebalancer, after `Strategy.rebalance` and under the same guards. `view` includes the
    accepted moves of the strategy and of earlier plugins. A plugin with `rebalance_every = 10 * MINUTE` in its module
    or class is also called at this interval.
    """


@hookspec
def swarmlab_observe(decision: Decision, options: Mapping[str, Any]) -> None:
    """Receive a decision about one group after its commit. A fault is reported and changes no decision."""
