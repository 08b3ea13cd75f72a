"""Panels of the arms of a comparison, for the dashboards "Compare placements" and "Shadow"."""

from grafana_foundation_sdk.builders import heatmap, stat
from grafana_foundation_sdk.builders.dashboard import QueryVariable
from grafana_foundation_sdk.models.dashboard import VariableHide
from panels import MOST_USED, named_variable, node_picture, ordered_variable, repeated, sentences, with_all
from promql import ALWAYS, any_of, by_label, final, first_of, number_sentence, peak, sampled, sentence, with_label

from swarmlab.laboratory.reports.placement_charts import FAINT_SHARE, MOST_FAINT, VISIBLE_SHARE

#: Matchers of the selected arms, and of the arm of a repeated panel.
CHOSEN, THIS = 'title=~"$arm"', "title=${arm:doublequote}"
#: Most empty nodes that are named.
_NAMED = 5
#: A smaller share is drawn as this one, two colours above idle.
_LEAST_DRAWN = 0.12
_LOADS = "swarmlab_arm_node_load_ratio"
ENDED = "This arm has ended"


def arm_variable(scope: str) -> QueryVariable:
    """Return the variable `arm`, the baseline first. Arms that have ended are left out, unless all have."""
    earlier = f"last_over_time(swarmlab_arm_position{{{scope}}}[$__range])"
    present = first_of(final("swarmlab_arm_position", scope), earlier)
    return with_all(ordered_variable("arm", "Arm", f"sort(max by (title) ({present}))", "title"))


def load_variables(scope: str) -> tuple[QueryVariable, QueryVariable]:
    """Return `step`, a hundredth of the time range, and `load`. Its order follows `distinguishes_nodes`."""
    seconds = 'count_values("step", count_over_time(vector(1)[$__range:100s]) or vector(1))'
    step = ordered_variable("step", "Step", with_label(seconds, "step", "${1}s", "step"), "step")
    names = {"usage": "% used", "reservation": "% reserved", "tasks": "tasks"}
    usage, reservation, counts = (with_label(ALWAYS, "load", load) for load in names)
    loads, tasks = (
        sampled(name, scope).replace("$__interval", "$step") for name in (_LOADS, "swarmlab_arm_node_tasks")
    )
    shares = f"(clamp_max({loads}, 1) and ignoring (load) {tasks} >= 0)"
    differs = f"max_over_time((max by (load) {shares} - min by (load) {shares})[$__range:$step]) >= {VISIBLE_SHARE}"
    faint = f"avg by (load) ({loads} < bool {FAINT_SHARE} and ignoring (load) {tasks} > 0)"
    differs += f" unless (avg_over_time({faint}[$__range:$step]) > {MOST_FAINT} and {reservation})"
    overloaded = f'max_over_time({_LOADS}{{{scope},load="usage"}}[$__range]) > 1'
    present = f"group by (load) (last_over_time({_LOADS}{{{scope}}}[$__range]))"
    signs = any_of(f"-group by (load) ({differs} or {overloaded})", present)
    # On each side of the tasks, usage comes before reservation.
    choices = any_of(f"{signs} + ({usage} - 0.5 or {reservation})", counts)
    choices = by_label(choices, "name", "load", names)
    choices = by_label(choices, "load", "load", {load: load.title() for load in names})
    return step.hide(VariableHide.HIDE_VARIABLE), named_variable("load", "Load", choices)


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

    def shares(matcher: str = "") -> str:
        return "max by (hostname) (" + sampled(_LOADS, f'{scope},{THIS},load=~"(?i)$load"{matcher}') + " >= 0)"

    tasks = node_tasks(f"{scope},{THIS}")
    if_tasks = f"and on () ({with_label(ALWAYS, 'load', '$load')} and {with_label(ALWAYS, 'load', 'Tasks')})"
    if_reserved = if_tasks.replace("Tasks", "Reservation")
    exact, usage = shares(), shares(',load="usage"')
    overloaded = f"{MOST_USED} * sgn({usage} > 1.000001)"  # A rounding error is no overload.
    loads = any_of(overloaded, f"clamp({exact} > 0, {_LEAST_DRAWN}, 1)", exact)
    # While no task reserves anything, there is no such series.
    expr = any_of(f"100 * {loads} and {tasks}", f"0 * {tasks} {if_reserved}", f"{tasks} {if_tasks}")
    most_tasks = peak(f"swarmlab_arm_node_tasks{{{scope}}}")
    top = any_of(f"{most_tasks} {if_tasks}", f"vector(100) {if_reserved}", f"vector({100 * MOST_USED})")
    exists = peak(f"swarmlab_arm_node_tasks{{{scope},{THIS}}}")
    about = "A row for each of at most 200 nodes. Percentages are of CPU or memory, whichever is fuller."
    about += f" To stand out, loads below {_LEAST_DRAWN:.0%} are raised to that, and any overload is {MOST_USED:.0%}."
    panel = node_picture("$arm: ${load:text} per node", about, expr, f"{top} and {exists}")
    return repeated(panel.height(10), "arm")
