"""Dashboard that compares the arms of one run: of `ab`, of `sim run`, or the live clusters and their shadows."""

from collections.abc import Mapping, Sequence

from grafana_foundation_sdk.builders import stat, table, timeseries
from grafana_foundation_sdk.builders.dashboard import Dashboard, QueryVariable, Row
from grafana_foundation_sdk.models.dashboard import VariableHide
from panels import (
    annotation,
    board,
    collapsed,
    label_variable,
    matrix,
    named_variable,
    repeated,
    sentences,
    setting,
    steps_by_arm,
    text_matrix,
    value_texts,
    with_all,
)
from promql import (
    ALWAYS,
    COLOURS,
    Colour,
    any_of,
    by_label,
    final,
    first_of,
    fresh,
    sampled,
    sentence,
    stored,
    unless_any,
    with_label,
)

from boards.arms import (
    CHOSEN,
    ENDED,
    THIS,
    arm_variable,
    empty_nodes,
    final_node_tasks,
    node_tasks,
    picture_variables,
    placements,
)
from swarmlab.laboratory.experiment.meters.measures import OVERLOAD, metric_info

RUN = "run=${run:doublequote}"
ARMS = f"{RUN},{CHOSEN}"
_POSITIONS = final("swarmlab_arm_position", ARMS)
_STORED_POSITIONS = stored("swarmlab_arm_position", RUN)
_WAS_LIVE = f'last_over_time(swarmlab_arm_position{{{RUN},run="live"}}[$__range])'
#: Only runs with jobs have this series.
JOB_SHARES = "swarmlab_experiment_jobs_ratio"
_INFO, _LINES = "swarmlab_experiment_info", "swarmlab_experiment_line_position"
#: Verdicts on a candidate, the worst first.
_VERDICTS: dict[str, Colour] = {
    "failed": "red",
    "worse": "red",
    "inconclusive": "yellow",
    "same": "blue",
    "better": "green",
}
_RANKS = {verdict: rank for rank, verdict in enumerate(_VERDICTS)}
#: Cells of the scorecard's column "Verdict", by their value: (judged, verdict, text, colour).
_CELLS: list[tuple[str, str, str, Colour]] = [
    ("yes", "kept", "passed", "green"),
    *(("yes", verdict, verdict, colour) for verdict, colour in _VERDICTS.items()),
    *(("no", verdict, f"{verdict}, does not count", "text") for verdict in _VERDICTS if verdict != "failed"),
]
#: The cell after these, for further moves that do not decide.
_PRICE: tuple[str, Colour] = ("disruption", "text")
_MEASURE_POSITION = "swarmlab_experiment_measure_position"
#: Columns of the scorecard: a mean, and the ends of its interval.
_CHANGE = ("Relative change", "Interval from", "Interval to")
_DIFFERENCE = ("Difference", "Diff. from", "Diff. to")
_VALUE = ("Candidate", "Cand. from", "Cand. to")
_WRAPPED = setting("custom.cellOptions", {"type": "auto", "wrapText": True})
#: Measures in per cent that a run without a verdict may draw.
_SHARES = ("packing", "imbalance_tasks", "imbalance_cpu", "imbalance_memory", "broken_affinity", *OVERLOAD)
#: {measure that all arms have: its meaning}
_MEASURES = {
    "imbalance_tasks": "0 is even",
    "nodes_empty": "ready nodes without a task",
    "nodes_used": "ready nodes with tasks",
    "moves": "tasks moved so far",
    "waiting": "pending tasks",
    "packing": "the reserved share of the nodes in use",
}


def create_board() -> Dashboard:
    """Return the dashboard."""
    variables = [run_variable("swarmlab_arm_position"), arm_variable(RUN), _judged_variable(), *picture_variables(RUN)]
    about = "Which strategy places better, and where are the tasks? It shows A/B tests, simulations and live clusters."
    graphs = (
        over_time("imbalance_tasks", "Coefficient of variation of the nodes' tasks.", "Imbalance").unit("percentunit"),
        over_time("nodes_empty", "Ready nodes without a task.", "Empty nodes"),
        over_time("waiting", "Tasks that wait for a node.", "Pending tasks"),
        over_time("moves", "Tasks moved since the start of the run, or of the leader's term.", "Moves"),
    )
    return (
        board("compare", "Compare placements", about, variables, "")
        .annotation(annotation("Nodes that leave", _node_events(leave=True), "red"))
        .annotation(annotation("Nodes that join", _node_events(leave=False), "blue"))
        .with_panel(verdict(*_unjudged_sentences()))
        .with_panel(runs("compare"))
        .with_panel(placements(RUN))
        .with_row(Row("Run $run"))
        .with_panel(results())
        .with_panel(notes())
        .with_row(collapsed("Metrics over time", repeated(_judged_over_time(), "measure"), *graphs))
        .with_row(collapsed("Nodes at the end", empty_nodes(RUN), repeated(_services(), "arm").max_per_row(1)))
        .with_row(collapsed("Details", conditions(), scorecard(*_unjudged_cells()), all_verdicts()))
    )


def run_variable(series: str) -> QueryVariable:
    """Return the variable `run`. It has no menu, which could not set the time range as the links of `runs` do."""
    return label_variable("run", "Run", series, "run").hide(VariableHide.HIDE_VARIABLE)


def _judged_variable() -> QueryVariable:
    """Return the variable `measure`: the metrics that have a graph, under their standard names."""
    sampled_measures = f"last_over_time(swarmlab_arm_measure{{{RUN}}}[$__range])"
    # Runs before 0.9.0 list no charts, and have the name only in a description.
    judged = stored(_MEASURE_POSITION, f'{RUN},judged="yes",verdict!="same"') + f" and on (measure) {sampled_measures}"
    same = stored(_MEASURE_POSITION, f'{RUN},judged="yes"') + f" and on (measure) {sampled_measures} != 0"
    others = f'last_over_time(swarmlab_arm_measure{{{RUN},measure!~"{"|".join(_MEASURES)}"}}[$__range])'
    headline = first_of(f"0 * swarmlab_arm_objective{{{RUN}}}", with_label(ALWAYS, "measure", "imbalance_tasks"))
    unjudged = any_of(headline, unless_any(f"group by (measure) ({others})", stored(_INFO, RUN)))
    named = with_label(first_of(f"({judged})", f"bottomk(1, {same})", unjudged), "name", "$1", "measure")
    named = by_label(named, "name", "measure", {measure: metric_info(measure).text for measure in _SHARES})
    named = by_label(named, "name", "description", {".*, the (.*)": "$1"})
    found = first_of(stored("swarmlab_experiment_chart_position", RUN), named)
    return with_all(named_variable("measure", "Metric", found))


def _node_events(*, leave: bool) -> str:
    """Return the nodes that were there one step ago and are not now, or the other way round."""
    earlier = " offset $__interval"
    now, before = node_tasks(RUN), node_tasks(RUN, earlier)
    changed = f"{before} unless {now}" if leave else f"{now} unless {before}"
    return with_label(f"group by (hostname) ({changed}) and on () {now} and on () {before}", "text", "$1", "hostname")


def _to_values(expr: str, values: Mapping[str, int]) -> str:
    """Return the series with new values. `values` is {verdict: value}."""
    known = any_of(*(with_label(f"vector({value})", "verdict", verdict) for verdict, value in values.items()))
    return f"(0 * {expr} + on (verdict) group_left () {known})"


def _unjudged_sentences() -> list[str]:
    """Return the headlines of `sim run`. It cannot export them, since several files may make up one run."""
    imbalances = "max by (title) (" + stored("swarmlab_arm_measure", f'{ARMS},measure="imbalance_tasks"') + ")"
    least = f"({imbalances} == scalar(min({imbalances})))"
    return [
        sentence(
            f"{imbalances} and on () count({imbalances}) == 1",
            "blue",
            "$1 is the only arm. 'swarmlab ab' and --shadow compare it with another strategy.",
            "title",
        ),
        sentence(f"count({least}) > 1", "blue", "No arm spreads the tasks more evenly than all others at the end."),
        sentence(least, "blue", "$1 spreads the tasks most evenly at the end.", "title"),
    ]


def verdict(*unjudged: str) -> stat.Panel:
    """Return the headline of `ab` or of the live clusters; for `sim run`, the first of `unjudged` with a value."""
    colours = {verdict: COLOURS.index(colour) for verdict, colour in _VERDICTS.items()}
    colours["none"] = COLOURS.index("blue")
    # Runs of earlier versions have no headline, but a sentence for each candidate. The worst three fit.
    summaries = with_label(stored(_INFO, RUN), "text", "$1", "summary")
    headlines = first_of(stored(_LINES, f'{RUN},part="headline"'), summaries)
    live = first_of(
        sentence(fresh(f"swarmlab_arm_headline_info{{{RUN}}}"), "blue", "$1", "text"),
        sentence(fresh(f"swarmlab_arm_position{{{RUN}}}"), "blue", "Clusters before 0.9.0 export no headline."),
        sentence(
            _WAS_LIVE, "yellow", "No live cluster answers at the end of this time range. The graphs show the past."
        ),
        sentence(
            ALWAYS,
            "yellow",
            "No run at the end of this time range. Open the link that --grafana prints, or one under 'Runs'.",
        ),
    )
    return sentences(
        "Verdict",
        "The headline of 'swarmlab ab'. Red: worse, or a run failed. Yellow: inconclusive, or a trade-off. "
        "Blue: as good, within the thresholds, or several candidates. Green: better. "
        "'Details' below lists each candidate.",
        f"topk(3, max by (text) {_to_values(headlines, colours)})",
        unless_any(first_of(*unjudged), stored(_INFO, RUN)),
        unless_any(live, _STORED_POSITIONS, stored(_INFO, RUN)),
        height=5,
        size=16,
    ).span(18)


def results() -> table.Panel:
    """Return the table of the report. Without one, it has the arms' measures at the end."""
    shares = "packing|(imbalance|broken|overloaded|unserved|allocation)_.*"
    percents = "100 * " + final("swarmlab_arm_measure", f'{RUN},measure=~"{shares}"')
    ends = any_of(f"round({percents}, 0.1)", f"round({final('swarmlab_arm_measure', RUN)}, 0.001)")
    texts = f'count_values by (measure, title) ("number", {ends} >= -Inf)'
    units = by_label(texts, "unit", "measure", {shares: " %"})
    cells = f'label_join({units}, "cell", "", "number", "unit")'
    # The arms have the order of their pictures, and their objectives come first.
    cells = f"2 * {cells} * on (title) group_left () max by (title) {_POSITIONS}"
    measures = any_of(f"swarmlab_arm_measure{{{RUN}}}", stored("swarmlab_arm_measure", RUN))
    ranks = f"0 * group by (measure) (swarmlab_arm_objective{{{RUN}}}) or group by (measure) {measures}"
    ordered = f"{cells} + on (measure) group_left () ({ranks})"
    unjudged = with_label(with_label(ordered, "row", "$1 at the end", "measure"), "column", "$1", "title")
    names = {name: metric_info(name).text for name in (*_SHARES, *_MEASURES)} | {"nodes_empty": "empty node count"}
    rows = value_texts({f"{name} at the end": (f"{text} at the end", "text") for name, text in names.items()})
    about = "Each arm's mean over all seeds, and a candidate's change from the baseline with its confidence interval."
    about += " With more than four arms, the changes are only in the scorecard."
    return (
        text_matrix("Results", about, first_of(stored("swarmlab_experiment_cell_position", RUN), unjudged), "Metric")
        .height(9)
        .override_by_name("Metric", [setting("mappings", [rows])])
        .override_by_field_type("string", [setting("noValue", " ")])
    )


def notes() -> stat.Panel:
    """Return the notes of the report, and what was run."""
    lines = "sort(max by (text) (" + stored(_LINES, f'{RUN},part="note"') + f")) * 0 + {COLOURS.index('text')}"
    nothing = sentence(ALWAYS, "text", "This run has no notes. See the details below.")
    return sentences(
        "Notes",
        "Likely bugs come first. The curves show the first seed.",
        first_of(f"({lines})", nothing),
        height=5,
        size=13,
    )


def conditions() -> stat.Panel:
    """Return the panel that names the aim, and says what was run."""
    return sentences(
        "How it was judged",
        "The objective, unless you named it; the confidence of the verdict and of the intervals; and what was run.",
        first_of(
            sentence(stored(_INFO, RUN), "text", "$1", "conditions"),
            sentence(
                any_of(_POSITIONS, _WAS_LIVE),
                "text",
                "One run of each arm has no interval. 'swarmlab ab' runs many seeds.",
            ),
            sentence(ALWAYS, "text", "A stored run appears a few seconds after its command has ended."),
        ),
        height=5,
        size=14,
    )


def all_verdicts() -> table.Panel:
    """Return the table of all candidates."""
    ranks = _to_values(stored(_INFO, ARMS), _RANKS)
    cells = any_of(with_label(ranks, "column", "Position"), with_label(ranks, "column", "Verdict"))
    no_verdict = with_label(with_label(ALWAYS, "summary", "Only 'swarmlab ab' gives verdicts."), "column", "Position")
    panel = matrix(
        "All verdicts",
        "The sentence of 'swarmlab ab' for each candidate, the worst first.",
        with_label(first_of(cells, no_verdict), "row", "$1", "summary"),
        "Candidate",
        ["Position", "Verdict"],
    )
    return _with_verdicts(panel.height(8), list(_VERDICTS.items()), 110).override_by_name("Candidate", [_WRAPPED])


def _with_verdicts(panel: table.Panel, texts: Sequence[tuple[str, Colour]], width: int = 230) -> table.Panel:
    """Return the table with texts in its column "Verdict", whose values are their positions."""
    coloured = [
        setting("mappings", [value_texts(dict(enumerate(texts)))]),
        setting("custom.cellOptions", {"type": "color-text"}),
    ]
    return panel.override_by_name(
        "Verdict", [*coloured, setting("custom.width", width), setting("custom.align", "left")]
    )


def _judged_cells() -> list[str]:
    """Return the queries for the cells of a run of `ab`: a row for each candidate and each measure or gate."""

    def column(expr: str, name: str) -> str:
        return with_label(expr, "column", name)

    def bounds(expr: str, *names: str) -> str:
        return by_label(expr, "column", "bound", dict(zip(("mean", "low", "high"), names, strict=True)))

    def figures(of: str) -> str:
        return stored("swarmlab_experiment_gate_figure", f'{RUN},of="{of}"')

    positions, outcomes = stored(_MEASURE_POSITION, ARMS), stored("swarmlab_experiment_outcome", RUN)
    baseline = f"({outcomes} and on (arm) {_STORED_POSITIONS} == 0)"
    ratios, differences = (stored(f"swarmlab_experiment_difference{end}", RUN) for end in ("_ratio", ""))
    # From a baseline of 0, there is no relative change, and from one near 0 it says nothing.
    huge = stored("swarmlab_experiment_difference_ratio", f'{RUN},bound="mean"') + " >= 10"
    ratios = f"({ratios} unless on (arm, measure) {huge})"
    judged = stored(_MEASURE_POSITION, f'{RUN},judged="yes"')
    differs = f"({differences} != 0 and on (arm, measure) {judged} unless on (arm, measure) {ratios})"
    from_zero = f"{differences} and on (arm, measure) {differs}"
    verdicts = []
    for counts in "yes", "no":
        numbers = {verdict: value for value, (own, verdict, _, _) in enumerate(_CELLS) if own == counts}
        verdicts.append(_to_values(stored(_MEASURE_POSITION, f'{RUN},judged="{counts}"'), numbers))
    price = (
        "0 * " + stored(_MEASURE_POSITION, f'{RUN},measure="moves",judged="no",verdict="worse"') + f" + {len(_CELLS)}"
    )
    amounts = (
        column(f"0 * {positions} + on (measure) group_left () {baseline}", "Baseline"),
        column(f"0 * {positions} + on (arm, measure) group_left () {outcomes}", "Candidate"),
        bounds(any_of(from_zero, figures("difference")), *_DIFFERENCE),
        bounds(figures("value"), *_VALUE),
    )
    row = "on (arm, measure, gate)"
    # Shares are in per cent, as in the sentence of the verdict.
    factors = any_of("0 * " + stored(_MEASURE_POSITION, f'{RUN},percent="yes"') + " + 100", f"0 * {positions} + 1")
    values = (
        column(positions, "Position"),
        column(any_of(price, *verdicts), "Verdict"),
        *(f"{amount} * {row} group_left () {factors}" for amount in amounts),
        bounds(any_of(ratios, figures("share")), *_CHANGE),
    )
    rows = f'label_join({positions}, "row", ": ", "title", "description")'
    # With the metric in words, the name would not fit in its column.
    rows = f'label_replace({rows}, "row", "$1", "row", "(.*?), the .*")'
    return [f"({value} + {row} group_left (row) 0 * {rows})" for value in values]


def _unjudged_cells() -> list[str]:
    """Return the queries for the cells of a run without a verdict: a column for each arm."""
    rows = {name: f"{name} at the end ({meaning})" for name, meaning in _MEASURES.items()}
    ends = by_label(
        with_label(final("swarmlab_arm_measure", ARMS), "row", "$1 at the end", "measure"), "row", "measure", rows
    )
    # The columns have the order of their first cells.
    moves = final("swarmlab_arm_measure", f'{ARMS},measure="moves"')
    first = with_label(f"0 * sort(max by (title) ({_POSITIONS})) + max by (title) ({moves})", "row", rows["moves"])
    whole = f"{stored('swarmlab_experiment_outcome', RUN)} + on (arm) group_left (title) 0 * {_POSITIONS}"
    cells = (first, ends, with_label(whole, "row", "$1 of the whole run", "measure"))
    return [with_label(one, "column", "$1", "title") for one in cells]


def scorecard(*unjudged: str) -> table.Panel:
    """Return the table of the metrics. `unjudged` are its cells in a run without a verdict."""
    panel = matrix(
        "Scorecard",
        "For 'ab': means over all seeds, thresholds or judged metrics first. The relative change is a share of the "
        "baseline, and its true value lies in the interval; from a baseline near 0, a judged metric has a difference. "
        "A threshold has the interval that decides it. Otherwise: each arm.",
        [*_judged_cells(), *(unless_any(cells, stored(_MEASURE_POSITION, ARMS)) for cells in unjudged)],
        "Metric",
        ["Position", "Verdict", "Baseline", *_VALUE, *_CHANGE, *_DIFFERENCE],
    ).height(12)
    return (
        _with_verdicts(panel, [*((text, colour) for _, _, text, colour in _CELLS), _PRICE])
        .override_by_name("Metric", [setting("custom.minWidth", 260), _WRAPPED])
        .override_by_regexp("Baseline|Candidate|Cand[.] .*|Diff.*", [setting("custom.width", 94)])
        .override_by_regexp("Interval .*", [setting("custom.width", 108)])
        .override_by_name(_CHANGE[0], [setting("custom.width", 136)])
        .override_by_regexp("|".join(_CHANGE), [setting("unit", "percentunit"), setting("decimals", 1)])
    )


def _services() -> table.Panel:
    own = f"{RUN},{THIS}"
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
        sorts_columns=True,
    ).no_value(ENDED)


def _by_arm(measure: str) -> str:
    return "max by (title) (" + sampled("swarmlab_arm_measure", f'{ARMS},measure="{measure}"') + ")"


def over_time(measure: str, about: str, title: str) -> timeseries.Panel:
    """Return the graph of a measure, with a line for each arm."""
    return steps_by_arm(title, about, _by_arm(measure), _STORED_POSITIONS)


def _judged_over_time() -> timeseries.Panel:
    """Return the graph of the variable `measure`. Shares are in per cent, as in the sentence of the verdict."""
    is_share = any_of(
        stored(_MEASURE_POSITION, f'{RUN},measure="$measure",percent="yes"'),
        sampled("swarmlab_arm_measure", f'{RUN},measure="$measure",measure=~"{"|".join(_SHARES)}"'),
    )
    values = _by_arm("$measure")
    shares = with_label(f"{values} and on () {is_share}", "suffix", ", in %")
    about = (
        "A judged metric at the first seed, beginning with those of the headline. Totals of a whole run are only in "
        "the tables. Without a verdict: the metric of the headline, overload and custom metrics."
    )
    panel = steps_by_arm("${measure:text}", about, first_of(shares, values), _STORED_POSITIONS, 0.01, None)
    panel = panel.axis_soft_min(0)
    return panel.override_by_regexp(".*, in %", [setting("unit", "percentunit")])


def runs(uid: str) -> table.Panel:
    """Return the table of the runs that the dashboard "compare" or "queues" is for."""
    with_jobs = stored(JOB_SHARES, 'run!=""')
    live = 'group by (run) (swarmlab_arm_position{run="live"}) * time()'
    start, end = (stored(f"swarmlab_experiment_{side}_timestamp_seconds", 'run!=""') for side in ("start", "end"))
    # Before 0.10.0, the range of tasks that arrive together ended with their placement.
    ends = {"From": any_of(start, f"{live} - 1800"), "To": any_of(f"{start} + 120 > {end}", end, live)}
    cells = any_of(*(with_label(f"1000 * max by (run) ({expr})", "column", name) for name, expr in ends.items()))
    cells += f" {'and' if uid == 'queues' else 'unless'} on (run) {with_jobs}"
    # It opens in a new tab, so that the arms and the load of this run do not stay selected.
    url = (
        f"/d/swarmlab-{uid}"
        "?${datasource:queryparam}&var-run=${__data.fields.Run:percentencode}"
        "&from=${__data.fields.From.numeric}&to=${__data.fields.To.numeric}"
    )
    return (
        matrix(
            "Runs",
            "A click on a name opens the run with its own time range. 'Compare queues' lists the runs with jobs.",
            with_label(cells, "row", "$1", "run"),
            "Run",
            list(ends),
        )
        .no_value("None yet. Add --grafana to 'swarmlab ab'.")
        .override_by_name("Run", [setting("links", [{"title": "Open this run", "url": url, "targetBlank": True}])])
        .override_by_regexp("From|To", [setting("custom.hidden", value=True)])
        .show_header(False)
        .span(6)
        .height(5)
    )
