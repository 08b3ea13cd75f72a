"""Panels of the arms of a comparison, for the dashboards "Compare placements" and "Shadow"."""

from grafana_foundation_sdk.builders import heatmap, stat
from grafana_foundation_sdk.builders.dashboard import QueryVariable
from grafana_foundation_sdk.models.dashboard import VariableHide
from panels import named_variable, node_picture, ordered_variable, repeated, sentences, with_all
from promql import ALWAYS, any_of, by_label, final, first_of, number_sentence, peak, sampled, sentence, with_label

from swarmlab.control_plane.manager.meter.node_loads import ARM_NODES
from swarmlab.laboratory.reports.placement_charts import VISIBLE_SHARE

#: Matchers of the selected arms, and of the arm of a repeated panel.
CHOSEN, THIS = 'title=~"$arm"', "title=${arm:doublequote}"
#: Most empty nodes that are named.
_NAMED = 5
_LOADS, _TASKS, _MEASURE = "swarmlab_arm_node_load_ratio", "swarmlab_arm_node_tasks", "swarmlab_arm_measure"
#: Matcher of the measures whose sum is the number of ready nodes.
_READY = 'measure=~"nodes_empty|nodes_used"'
ENDED = "This arm has ended"


def arm_variable(scope: str) -> QueryVariable:
    """Return the variable `arm`, the baseline first. Arms that have ended are left out, unless all have."""
    earlier = f"last_over_time(swarmlab_arm_position{{{scope}}}[$__range])"
    present = first_of(final("swarmlab_arm_position", scope), earlier)
    return with_all(ordered_variable("arm", "Arm", f"sort(max by (title) ({present}))", "title"))


def picture_variables(scope: str) -> tuple[QueryVariable, ...]:
    """Return the variables of `placements`. `step` is a hundredth of the time range."""
    seconds = 'count_values("step", count_over_time(vector(1)[$__range:100s]) or vector(1))'
    step = ordered_variable("step", "Step", with_label(seconds, "step", "${1}s", "step"), "step")
    return step.hide(VariableHide.HIDE_VARIABLE), _load_variable(scope), _nodes_variable(scope)


def _load_variable(scope: str) -> QueryVariable:
    """Return the variable `load`. Its order follows `distinguishes_nodes`."""
    names = {"usage": "% used", "reservation": "% reserved", "tasks": "tasks"}
    usage, reservation, counts = (with_label(ALWAYS, "load", load) for load in names)
    shares = f"({sampled(_LOADS, scope, step='$step')} and ignoring (load) {sampled(_TASKS, scope, step='$step')} >= 0)"
    differs = f"max_over_time((max by (load) {shares} - min by (load) {shares})[$__range:$step]) >= {VISIBLE_SHARE}"
    overloaded = f"max_over_time({_LOADS}{{{scope}}}[$__range]) > 1"
    present = f"group by (load) (last_over_time({_LOADS}{{{scope}}}[$__range]))"
    signs = any_of(f"-group by (load) ({differs} or {overloaded})", present)
    # On each side of the tasks, usage comes before reservation.
    choices = any_of(f"{signs} + ({usage} - 0.5 or {reservation})", counts)
    choices = by_label(choices, "name", "load", names)
    choices = by_label(choices, "load", "load", {load: load.title() for load in names})
    return named_variable("load", "Load", choices)


def _nodes_variable(scope: str) -> QueryVariable:
    """Return the variable `nodes`, the end of the pictures' titles. It has the total if all arms have the same."""
    ready = f"sum by (title) (max by (title, measure) {final(_MEASURE, f'{scope},{_READY}')})"
    drawn = f"count by (title) (max by (title, hostname) {final(_TASKS, scope)} >= 0)"
    # The total is 0 if the arms differ, and missing if all nodes are drawn.
    total = f'count_values("total", max({ready} > {drawn}) * (stddev({ready}) == bool 0))'
    sample = with_label(total, "nodes", "on a sample of the $1 nodes", "total")
    sample = by_label(sample, "nodes", "total", {"0": "on a sample of the nodes"})
    text = f"group by (nodes) {first_of(sample, with_label(ALWAYS, 'nodes', 'per node'))}"
    return ordered_variable("nodes", "Nodes", text, "nodes").hide(VariableHide.HIDE_VARIABLE)


def node_tasks(matchers: str, offset: str = "") -> str:
    """Return the tasks of each node over time. In a stored run, a node that is away has NaN."""
    return f"max by (hostname) ({sampled(_TASKS, matchers, offset)} >= 0)"


def final_node_tasks(matchers: str) -> str:
    """Return the tasks of each node at the end."""
    return f"max by (hostname) ({final(_TASKS, matchers)} >= 0)"


def empty_nodes(scope: str) -> stat.Panel:
    """Return a panel for each arm with the number and the names of its empty nodes."""
    own = f"{scope},{THIS}"
    count = "max(" + final(_MEASURE, f'{own},measure="nodes_empty"') + ")"
    # Each leader of a live cluster has a series of its own, for its part of the time.
    # A run's first sample precedes its first task. The offset leaves it out on Prometheus 2, as Prometheus 3 does.
    samples = f'{_MEASURE}{{{own},measure="nodes_empty"}}[$__range] offset -1ms'
    mean = f"sum(sum_over_time({samples})) / sum(count_over_time({samples}))"
    empty = f"({final_node_tasks(own)} == 0)"
    ready = f"sum(max by (measure) ({final(_MEASURE, f'{own},{_READY}')}))"
    # Of a part of the nodes, the names would be arbitrary.
    is_part = f"{ready} > count({final_node_tasks(own)})"
    whole = f"unless on () {is_part}"
    return repeated(
        sentences(
            "Empty nodes: $arm",
            f"Nodes that could run tasks, and have none. At most {_NAMED} are named. The average is over time.",
            any_of(
                sentence(f"{count} == 0", "text", "none at the end"),
                number_sentence(f"{count} > 0 {whole}", "blue", "$1 at the end:"),
            ),
            number_sentence(f"{count} > 0 and on () {is_part}", "blue", "$1 at the end"),
            sentence(f"topk({_NAMED}, {empty}) {whole}", "blue", "$1", "hostname"),
            sentence(f"{count} > {_NAMED} {whole}", "blue", "and more"),
            number_sentence(f"round({mean}, 0.1)", "text", "$1 on average"),
            height=6,
            size=13,
        ).no_value(ENDED),
        "arm",
    )


def placements(scope: str) -> heatmap.Panel:
    """Return a picture of the variable `load` for each arm, all on one scale."""
    chosen = f'{scope},load=~"(?i)$load"'
    loads = f"max by (hostname) ({sampled(_LOADS, f'{chosen},{THIS}')} >= 0)"
    tasks = node_tasks(f"{scope},{THIS}")
    if_tasks = f"and on () ({with_label(ALWAYS, 'load', '$load')} and {with_label(ALWAYS, 'load', 'Tasks')})"
    if_reserved = if_tasks.replace("Tasks", "Reservation")
    # While no task reserves anything, there is no such series.
    expr = any_of(f"100 * {loads} and {tasks}", f"0 * {tasks} {if_reserved}", f"{tasks} {if_tasks}")
    top = any_of("100 * " + peak(f"{_LOADS}{{{chosen}}}"), peak(f"{_TASKS}{{{scope}}}"))
    exists = peak(f"{_TASKS}{{{scope},{THIS}}}")
    about = f"A row for each of at most {ARM_NODES} nodes. Percentages are of CPU or memory, whichever is fuller."
    panel = node_picture("$arm: ${load:text} $nodes", about, "short", expr, f"{top} and {exists}")
    # At this height, the names that Grafana shows for 200 nodes are a line apart.
    return repeated(panel.height(11), "arm")
