"""Panels of the arms of a comparison, for the dashboards "Compare placements" and "Shadow"."""

from grafana_foundation_sdk.builders import heatmap, stat, statetimeline
from grafana_foundation_sdk.builders.dashboard import QueryVariable
from panels import node_heatmap, node_loads, ordered_variable, repeated, sentences, with_all, without_overload
from promql import ALWAYS, any_of, final, first_of, number_sentence, sampled, sentence, with_label

#: Matchers of the selected arms, and of the arm of a repeated panel.
CHOSEN, THIS = 'title=~"$arm"', "title=${arm:doublequote}"
#: Most empty nodes that are named.
_NAMED = 5
_LOADS = "swarmlab_arm_node_load_ratio"
ENDED = "This arm has ended"


def arm_variable(scope: str) -> QueryVariable:
    """Return the variable `arm`, the baseline first. Arms that have ended are left out, unless all have."""
    earlier = f"last_over_time(swarmlab_arm_position{{{scope}}}[$__range])"
    present = first_of(final("swarmlab_arm_position", scope), earlier)
    return with_all(ordered_variable("arm", "Arm", f"sort(max by (title) ({present}))", "title"))


def load_variable(scope: str) -> QueryVariable:
    """Return the variable `load`: the usage if there is any, and the reservation."""
    usage = f'-group(last_over_time({_LOADS}{{{scope},load="usage"}}[$__range]))'
    choices = any_of(with_label(usage, "load", "Usage"), with_label(ALWAYS, "load", "Reservation"))
    return ordered_variable("load", "Load", f"sort({choices})", "load")


def node_tasks(matchers: str, offset: str = "") -> str:
    """Return the tasks of each node over time. In a stored run, a node that is away has NaN."""
    return f"max by (hostname) ({sampled('swarmlab_arm_node_tasks', matchers, offset)} >= 0)"


def final_node_tasks(matchers: str) -> str:
    """Return the tasks of each node at the end."""
    return f"max by (hostname) ({final('swarmlab_arm_node_tasks', matchers)} >= 0)"


def empty_nodes(scope: str) -> stat.Panel:
    """Return a panel for each arm with the number and the names of its empty nodes."""
    own = f"{scope},{THIS}"
    count = "max(" + final("swarmlab_arm_measure", f'{own},measure="nodes_empty"') + ")"
    # Each leader of a live cluster has a series of its own, for its part of the time.
    samples = f'swarmlab_arm_measure{{{own},measure="nodes_empty"}}[$__range]'
    mean = f"sum(sum_over_time({samples})) / sum(count_over_time({samples}))"
    empty = f"({final_node_tasks(own)} == 0)"
    ready = "sum(max by (measure) (" + final("swarmlab_arm_measure", f'{own},measure=~"nodes_empty|nodes_used"') + "))"
    drawn = f"count({final_node_tasks(own)})"
    part = f'count_values("drawn", {drawn}) * on () group_left (ready) count_values("ready", {ready} > {drawn})'
    # Of a part of the nodes, the names would be arbitrary.
    is_part = f"{ready} > {drawn}"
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
            sentence(f'label_join({part}, "of", " of ", "drawn", "ready")', "yellow", "$1 nodes are drawn", "of"),
            height=6,
            size=13,
        ).no_value(ENDED),
        "arm",
    )


def placements(scope: str) -> heatmap.Panel:
    """Return a heat map for each arm. They share a cell with the maximum, and with it one scale of colours."""
    highest = f"max(max_over_time(swarmlab_arm_node_tasks{{{scope}}}[$__range] @ end()) >= 0)"
    is_last_step = "vector(time()) >= max_over_time(vector(time())[$__interval:$__interval] @ end())"
    # The further label puts this row first, and keeps it apart from a node of the same name.
    most = with_label(with_label(f"{highest} and on () {is_last_step}", "hostname", "(max)"), "all", "arms")
    return repeated(
        node_heatmap(
            "Tasks on each node: $arm",
            "A row for each node, time from left to right. An empty node has the color of 0, and one that is down has "
            "a gap. The single cell (max) has the highest value of all arms, so all heatmaps share one scale. "
            "Of a larger cluster, a sample of 200 nodes is drawn.",
            "suffix: tasks",
            any_of(most, node_tasks(f"{scope},{THIS}")),
        ),
        "arm",
    )


def loads(scope: str) -> statetimeline.Panel:
    """Return a picture of the variable `load` for each arm."""

    def shares(load: str) -> str:
        return "max by (hostname) (" + sampled(_LOADS, f'{scope},{THIS},load=~"(?i)$load",load="{load}"') + " >= 0)"

    # A cluster in which no task reserves anything has no such series.
    nothing = f"(0 * {node_tasks(f'{scope},{THIS}')} unless on () {sampled(_LOADS, scope)})"
    is_reservation = f"({with_label(ALWAYS, 'load', '$load')} and {with_label(ALWAYS, 'load', 'Reservation')})"
    expr = any_of(shares("usage"), without_overload(shares("reservation")), f"{nothing} and on () {is_reservation}")
    about = (
        "A row for each node, in percent of its CPU or its memory, whichever is fuller. Red is overload: utilization "
        "above 100 %. A node that is down, or has no sample, has a gap."
    )
    panel = node_loads("$load on each node: $arm", about, f"{expr} and {node_tasks(f'{scope},{THIS}')}")
    return repeated(panel.no_value("This arm has no such samples. Choose another load at the top."), "arm")
