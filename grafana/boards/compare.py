"""Dashboard that compares the arms of one run: of `ab`, of `sim run`, or the live clusters and their shadows."""

from collections.abc import Mapping

from grafana_foundation_sdk.builders import stat, table, timeseries
from grafana_foundation_sdk.builders.dashboard import Dashboard, QueryVariable, Row
from panels import (
    annotation,
    board,
    label_variable,
    matrix,
    node_histogram,
    ordered_variable,
    repeated,
    sentences,
    setting,
    steps_by_arm,
    value_texts,
    with_all,
)
from promql import ALWAYS, Colour, any_of, final, first_of, number_sentence, sampled, sentence, stored, with_label

from boards.arms import CHOSEN, ENDED, THIS, arm_variable, empty_nodes, final_node_tasks, node_tasks, placements

_RUN = "run=${run:doublequote}"
_ARMS = f"{_RUN},{CHOSEN}"
_POSITIONS = final("swarmlab_arm_position", _ARMS)
_VERDICTS: dict[str, Colour] = {"better": "green", "worse": "red", "inconclusive": "yellow", "same": "blue"}
#: Cells of the scorecard's column "Verdict", by their value: (judged, verdict, text, colour).
_CELLS = [
    *(("yes", verdict, verdict, colour) for verdict, colour in _VERDICTS.items()),
    *(("no", verdict, f"not judged: {verdict}", "text") for verdict in _VERDICTS),
]
_MEASURE_POSITION = "swarmlab_experiment_measure_position"
#: Columns of the scorecard: a mean, and the ends of its interval.
_CHANGE, _DIFFERENCE = ("Change", "Interval from", "Interval to"), ("Difference", "Diff. from", "Diff. to")
#: {measure that all arms have: its meaning}
_MEASURES = {
    "imbalance_tasks": "0 is even",
    "nodes_empty": "ready nodes without a task",
    "nodes_used": "ready nodes with tasks",
    "moves": "tasks moved so far",
    "waiting": "tasks without a node",
    "packing": "the reserved share of the nodes in use",
}


def create_board() -> Dashboard:
    """Return the dashboard."""
    variables = [label_variable("run", "Run", "swarmlab_arm_position", "run"), arm_variable(_RUN), _judged_variable()]
    return (
        board(
            "compare",
            "Compare placements",
            "Which strategy places better, and where do the tasks sit? For `ab`, `sim run`, shadows and live clusters.",
            variables,
            "",
        )
        .annotation(annotation("Nodes that leave", _node_events(leave=True), "red"))
        .annotation(annotation("Nodes that come", _node_events(leave=False), "blue"))
        .with_panel(_verdict())
        .with_panel(_conditions())
        .with_panel(_scorecard())
        .with_panel(empty_nodes(_RUN))
        .with_panel(placements(_RUN))
        .with_row(Row("At the end"))
        .with_panel(repeated(_services(), "arm"))
        .with_panel(
            repeated(
                node_histogram(
                    "Nodes by their number of tasks: $arm",
                    "How many nodes carry how many tasks. One narrow peak: even load. A peak at 0: empty nodes.",
                    final_node_tasks(f"{_RUN},{THIS}"),
                ).no_value(ENDED),
                "arm",
            )
        )
        .with_row(Row("Over time"))
        .with_panel(
            repeated(
                _over_time("$measure", "A judged measure; without one, packing. docs/metrics.md defines them."),
                "measure",
            )
        )
        .with_panel(
            _over_time("imbalance_tasks", "Coefficient of variation of the nodes' tasks: 0 is even.", "Imbalance")
        )
        .with_panel(_over_time("nodes_empty", "Ready nodes without a task.", "Empty nodes"))
        .with_panel(_over_time("waiting", "Tasks that wait for a node.", "Tasks without a node"))
        .with_panel(_over_time("moves", "Tasks moved since the start of the run, or of the leader's term.", "Moves"))
        .with_row(Row("Other runs"))
        .with_panel(_runs())
    )


def _judged_variable() -> QueryVariable:
    judged = stored(_MEASURE_POSITION, f'{_RUN},judged="yes"')
    drawn = f"min by (measure) ({judged} and on (measure) {final('swarmlab_arm_measure', _RUN)})"
    found = first_of(drawn, with_label(ALWAYS, "measure", "packing"))
    return with_all(ordered_variable("measure", "Measure", f"sort({found})", "measure"))


def _node_events(*, leave: bool) -> str:
    """Return the nodes that were there one step ago and are not now, or the other way round."""
    earlier = " offset $__interval"
    now, before = node_tasks(_RUN), node_tasks(_RUN, earlier)
    changed = f"{before} unless {now}" if leave else f"{now} unless {before}"
    return with_label(f"group by (hostname) ({changed}) and on () {now} and on () {before}", "text", "$1", "hostname")


def _verdict() -> stat.Panel:
    verdicts = any_of(
        *(
            sentence(stored("swarmlab_experiment_info", f'{_ARMS},verdict="{verdict}"'), colour, "$1", "summary")
            for verdict, colour in _VERDICTS.items()
        )
    )
    # Three lines fit.
    more = f"count({stored('swarmlab_experiment_info', _ARMS)}) - 2 > 1"
    rest = number_sentence(more, "text", "There are $1 more candidates. Choose them under 'Arm', or see the scorecard.")
    imbalances = "max by (title) (" + final("swarmlab_arm_measure", f'{_ARMS},measure="imbalance_tasks"') + ")"
    least = f"({imbalances} == scalar(min({imbalances})))"
    return sentences(
        "Verdict",
        "The sentence of 'swarmlab ab' for each candidate. Green: better. Red: worse. Yellow: more seeds are needed.",
        first_of(
            any_of(f"bottomk(2, {verdicts}) and on () {more}", rest),
            verdicts,
            sentence(
                f"{imbalances} and on () count({imbalances}) == 1",
                "blue",
                "$1 is the only arm. 'swarmlab ab' and --shadow compare it with another strategy.",
                "title",
            ),
            sentence(f"count({least}) > 1", "blue", "No arm spreads the tasks more evenly than all others at the end."),
            sentence(least, "blue", "$1 spreads the tasks most evenly at the end.", "title"),
            sentence(
                ALWAYS,
                "yellow",
                "No run at the end of this time range. Open the link that --grafana prints, or one under 'Other runs'.",
            ),
        ),
        height=4,
        size=18,
    )


def _conditions() -> stat.Panel:
    return sentences(
        "How sure",
        "The confidence of the verdict and of the intervals, and what was run.",
        first_of(
            sentence(stored("swarmlab_experiment_info", _RUN), "text", "$1", "conditions"),
            sentence(_POSITIONS, "text", "One run of each arm has no interval. 'swarmlab ab' runs many seeds."),
            sentence(ALWAYS, "text", "A stored run appears a few seconds after its command has ended."),
        ),
    )


def _judged_cells() -> str:
    """Return the cells of a run of `ab`: a row for each candidate and measure."""

    def column(expr: str, name: str) -> str:
        return with_label(expr, "column", name)

    def bounds(expr: str, *names: str) -> str:
        return _by_label(expr, "column", "bound", dict(zip(("mean", "low", "high"), names, strict=True)))

    positions, outcomes = stored(_MEASURE_POSITION, _ARMS), stored("swarmlab_experiment_outcome", _RUN)
    baseline = f"({outcomes} and on (arm) {stored('swarmlab_arm_position', _RUN)} == 0)"
    ratios, differences = (stored(f"swarmlab_experiment_difference{end}", _RUN) for end in ("_ratio", ""))
    # From a baseline of 0, there is no relative change.
    judged = stored(_MEASURE_POSITION, f'{_RUN},judged="yes"')
    differs = f"({differences} != 0 and on (arm, measure) {judged} unless on (arm, measure) {ratios})"
    from_zero = f"{differences} and on (arm, measure) {differs}"
    verdicts = (
        "0 * " + stored(_MEASURE_POSITION, f'{_RUN},judged="{counts}",verdict="{verdict}"') + f" + {value}"
        for value, (counts, verdict, _, _) in enumerate(_CELLS)
    )
    values = any_of(
        column(positions, "Position"),
        column(any_of(*verdicts), "Verdict"),
        column(f"0 * {positions} + on (measure) group_left () {baseline}", "Baseline"),
        column(outcomes, "Candidate"),
        bounds(ratios, *_CHANGE),
        bounds(from_zero, *_DIFFERENCE),
    )
    rows = f'label_join({positions}, "row", ": ", "title", "description")'
    return f"({values} + on (arm, measure) group_left (row) 0 * {rows})"


def _unjudged_cells() -> str:
    """Return the cells of a run without a verdict: a column for each arm."""
    rows = {name: f"{name} at the end ({meaning})" for name, meaning in _MEASURES.items()}
    ends = _by_label(final("swarmlab_arm_measure", _ARMS), "row", "measure", rows)
    whole = f"{stored('swarmlab_experiment_outcome', _RUN)} + on (arm) group_left (title) 0 * {_POSITIONS}"
    return with_label(any_of(ends, with_label(whole, "row", "$1 of the whole run", "measure")), "column", "$1", "title")


def _by_label(expr: str, name: str, source: str, texts: Mapping[str, str]) -> str:
    """Return the series with a further label. `texts` is {value of the label `source`: its value}."""
    for value, text in texts.items():
        expr = f'label_replace({expr}, "{name}", "{text}", "{source}", "{value}")'
    return expr


def _scorecard() -> table.Panel:
    panel = matrix(
        "Scorecard",
        "For 'ab': means over all seeds, judged measures first. The change is a share of the baseline, and its true "
        "value lies in the interval; from a baseline of 0, a judged measure has a difference. Otherwise: each arm.",
        first_of(_judged_cells(), _unjudged_cells()),
        "Measure",
        ["Position", "Verdict", "Baseline", "Candidate", *_CHANGE, *_DIFFERENCE],
    ).height(6)
    texts = value_texts({value: (text, colour) for value, (_, _, text, colour) in enumerate(_CELLS)})
    coloured = [setting("mappings", [texts]), setting("custom.cellOptions", {"type": "color-text"})]
    return (
        panel.override_by_name("Verdict", [*coloured, setting("custom.width", 190), setting("custom.align", "left")])
        .override_by_name("Measure", [setting("custom.minWidth", 480)])
        .override_by_regexp("Baseline|Candidate|Change|Interval .*|Diff.*", [setting("custom.width", 104)])
        .override_by_regexp("Change|Interval .*", [setting("unit", "percentunit"), setting("decimals", 1)])
    )


def _services() -> table.Panel:
    own = f"{_RUN},{THIS}"
    services = f"max by (hostname, service) ({final('swarmlab_arm_service_tasks', own)})"
    cells = any_of(
        with_label(final_node_tasks(own), "column", "all tasks"), with_label(services, "column", "$1", "service")
    )
    return matrix(
        "Services on each node: $arm",
        "Tasks of the largest services. The first column also counts other services, and tasks without one.",
        with_label(cells, "row", "$1", "hostname"),
        "Node",
        ["all tasks"],
        absent="zero",
    ).no_value(ENDED)


def _over_time(measure: str, about: str, title: str = "") -> timeseries.Panel:
    values = sampled("swarmlab_arm_measure", f'{_ARMS},measure="{measure}"')
    return steps_by_arm(title or measure, about, f"max by (title) ({values})", 1 if title else 0.01)


def _runs() -> table.Panel:
    live = 'group by (run) (swarmlab_arm_position{run="live"}) * time()'
    ends = {
        "From": any_of(stored("swarmlab_experiment_start_timestamp_seconds", 'run!=""'), f"{live} - 1800"),
        "To": any_of(stored("swarmlab_experiment_end_timestamp_seconds", 'run!=""'), live),
    }
    cells = any_of(*(with_label(f"1000 * max by (run) ({expr})", "column", name) for name, expr in ends.items()))
    url = (
        "/d/swarmlab-compare?var-run=${__data.fields.Run:percentencode}"
        "&from=${__data.fields.From.numeric}&to=${__data.fields.To.numeric}"
    )
    return (
        matrix(
            "Runs",
            "All stored runs. A click on a name opens the run with its own time range.",
            with_label(cells, "row", "$1", "run"),
            "Run",
            list(ends),
        )
        .no_value("No run is stored. Add --grafana to 'swarmlab ab' or 'swarmlab sim run'.")
        .override_by_name("Run", [setting("links", [{"title": "Open this run", "url": url}])])
        .override_by_regexp("From|To", [setting("unit", "dateTimeAsIso")])
    )
