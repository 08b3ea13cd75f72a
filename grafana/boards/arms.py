"""Panels of the arms of a comparison, for the dashboards "Compare placements" and "Shadow"."""

from grafana_foundation_sdk.builders import heatmap, stat
from grafana_foundation_sdk.builders.dashboard import QueryVariable
from panels import BAND, named_variable, node_picture, ordered_variable, repeated, sentences, with_all, without_overload
from promql import ALWAYS, any_of, final, first_of, number_sentence, peak, sampled, sentence, with_label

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
    """Return the variable `load`: usage, reservation and tasks. A load that hardly varies comes last."""
    choices = [with_label(with_label(ALWAYS, "load", "Tasks"), "name", "tasks")]
    for rank, (load, name, limit) in enumerate([("Usage", "% used", "Inf"), ("Reservation", "% reserved", 1)], start=1):
        samples = f'{_LOADS}{{{scope},load="{load.lower()}"}}[$__range]'
        highest = f"clamp_max(max(max_over_time({samples})), {limit})"
        differs = f"({highest} - min(min_over_time({samples})) >= bool {BAND}) + ({highest} > bool 1)"
        ranked = f"{rank} - 3 * sgn({differs})"
        choices.append(with_label(with_label(ranked, "load", load), "name", name))
    return named_variable("load", "Load", any_of(*choices))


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
    """Return a picture of the variable `load` for each arm, all on one scale."""

    def shares(load: str) -> str:
        return "max by (hostname) (" + sampled(_LOADS, f'{scope},{THIS},load=~"(?i)$load",load="{load}"') + " >= 0)"

    tasks = node_tasks(f"{scope},{THIS}")
    if_tasks = f"and on () ({with_label(ALWAYS, 'load', '$load')} and {with_label(ALWAYS, 'load', 'Tasks')})"
    if_reserved = if_tasks.replace("Tasks", "Reservation")
    # A higher value would stretch the scale of its arm.
    loads = any_of(f"clamp_max({shares('usage')}, {1 + BAND})", without_overload(shares("reservation")))
    # While no task reserves anything, there is no such series.
    expr = any_of(f"100 * {loads} and {tasks}", f"0 * {tasks} {if_reserved}", f"{tasks} {if_tasks}")
    full = any_of(peak(f"swarmlab_arm_node_tasks{{{scope}}}") + f" {if_tasks}", "vector(100)")
    exists = peak(f"swarmlab_arm_node_tasks{{{scope},{THIS}}}")
    about = "A row for each of at most 200 nodes. Percentages are of CPU or memory, whichever is fuller, up to 120."
    panel = node_picture("$arm: ${load:text} per node", about, expr, f"{full} and {exists}")
    return repeated(panel.height(10), "arm")
