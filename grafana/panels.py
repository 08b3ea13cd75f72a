"""Builders for dashboards: queries, panels and variables.

In a query, `@` stands for the matcher of the selected cluster: `swarmlab_nodes{@,state="ready"}`.
"""

import json
import re
from collections.abc import Mapping, Sequence
from functools import reduce
from typing import Any, Literal

from grafana_foundation_sdk.builders import bargauge, heatmap, stat, table, timeseries
from grafana_foundation_sdk.builders.common import (
    ReduceDataOptions,
    StackingConfig,
    VizLegendOptions,
    VizTextDisplayOptions,
    VizTooltipOptions,
)
from grafana_foundation_sdk.builders.dashboard import (
    AnnotationQuery,
    CustomVariable,
    Dashboard,
    DashboardLink,
    DatasourceVariable,
    FieldColor,
    QueryVariable,
    Row,
    ThresholdsConfig,
)
from grafana_foundation_sdk.builders.prometheus import Dataquery
from grafana_foundation_sdk.cog.builder import Builder
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.models.common import (
    BarGaugeDisplayMode,
    BigValueColorMode,
    BigValueGraphMode,
    BigValueTextMode,
    HeatmapCellLayout,
    LegendDisplayMode,
    LegendPlacement,
    LineInterpolation,
    SortOrder,
    StackingMode,
    TooltipDisplayMode,
    VisibilityMode,
    VizOrientation,
)
from grafana_foundation_sdk.models.dashboard import (
    DashboardCursorSync,
    DashboardLinkType,
    DashboardSpecialValueMapOptions,
    DataSourceRef,
    DataTransformerConfig,
    DynamicConfigValue,
    FieldColorModeId,
    Panel,
    SpecialValueMap,
    SpecialValueMatch,
    Threshold,
    ThresholdsMode,
    ValueMap,
    ValueMappingResult,
    VariableOption,
    VariableRefresh,
    VariableSort,
)
from grafana_foundation_sdk.models.heatmap import HeatmapColorMode
from grafana_foundation_sdk.models.prometheus import PromQueryFormat
from promql import COLOURS, IS_SCRAPED, SCOPE

from swarmlab.laboratory.reports.chart import ARMS

#: Tag of the dashboards that show one cluster.
CLUSTER_TAG = "swarmlab-cluster"
#: Text of a panel without a value, unless it has one of its own.
NO_VALUE = "Nothing in this time range; the line at the top says why."
SOURCE = DataSourceRef(type_val="prometheus", uid="${datasource}")
#: Colours with their lower bounds; the first one has none.
Steps = Sequence[tuple[float | None, str]]
PLAIN: Steps = ((None, "text"),)
GOOD_AT_ZERO: Steps = ((None, "green"), (1, "red"))

#: Most steps of a picture of arms. A stored run has more samples, so that each step has one.
_COLUMNS = 100
#: Shortest step of such a picture. It replaces that of the data source, by default 15 s.
_STEP = "5s"
_NO_COLOUR = ValueMappingResult(color="transparent")


def query(expr: str, legend: str = "", *, instant: bool = False, as_table: bool = False) -> Dataquery:
    """Return a query; `@` in `expr` becomes the matcher of the cluster, unless a word follows."""
    dataquery = (
        Dataquery().datasource(SOURCE).expr(re.sub(r"@(?! start| end)", SCOPE, expr)).legend_format(legend or "__auto")
    )
    if as_table:
        dataquery = dataquery.format(PromQueryFormat.TABLE)
    return dataquery.instant() if instant else dataquery.range()


def lines(
    title: str,
    about: str,
    unit: str,
    *queries: tuple[str, str],
    stacked: bool = False,
    width: int = 12,
    low: float | None = 0,
    empty: str = NO_VALUE,
) -> timeseries.Panel:
    """Return a graph over time. Each of `queries` is an expression with the legend of its series.

    `empty` is its text if they have no value.
    """
    # A quantile or a mean of nothing is NaN. Without it, Grafana shows the text in place of an empty graph.
    numbers = [(f"({expr}) >= {'-Inf' if low is None else 0}", legend) for expr, legend in queries]
    panel = (
        _panel(timeseries.Panel(), title, about, unit, numbers, width, 8)
        .line_width(1)
        .fill_opacity(30 if stacked else 6)
        .no_value(empty)
        # Without it, the axis of a line at 0 goes up to 100.
        .axis_soft_max({"percentunit": 0.01, "s": 0.001}.get(unit, 1))
        .legend(_legend(LegendDisplayMode.LIST, "max"))
        .tooltip(VizTooltipOptions().mode(TooltipDisplayMode.MULTI).sort(SortOrder.DESCENDING))
    )
    if low is not None:
        panel = panel.min(low)
    return panel.stacking(StackingConfig().mode(StackingMode.NORMAL)) if stacked else panel


def steps_by_arm(
    title: str, about: str, expr: str, positions: str = "", soft_max: float = 1, low: float | None = 0
) -> timeseries.Panel:
    """Return a graph with a line for each arm.

    Arms with a value in `positions` have the colours of the HTML report. Grafana colours the others by their order.
    The legend has no figures: those of one seed would look like the verdict's, and differ from them.
    """
    colours = ARMS if positions else ()
    exprs = [f"{expr} and on (title) {positions} == {place}" for place in range(len(colours))]
    exprs.append(f"{expr} unless on (title) {positions} < {len(colours)}" if positions else expr)
    panel = lines(title, about, "short", *((one, "{{title}}{{suffix}}") for one in exprs), low=low)
    for place, colour in enumerate(colours):
        panel = panel.override_by_query(_to_query_id(place), [fixed_colour(colour)])
    return (
        panel.line_width(2)
        .fill_opacity(0)
        .axis_soft_max(soft_max)
        .line_interpolation(LineInterpolation.STEP_AFTER)
        .show_points(VisibilityMode.NEVER)
        .max_data_points(_COLUMNS)
        .interval(_STEP)
        .legend(_legend(LegendDisplayMode.LIST))
    )


def with_means(panel: timeseries.Panel) -> timeseries.Panel:
    """Return the graph with the mean and the last value of each line in its legend."""
    return panel.legend(_legend(LegendDisplayMode.TABLE, "mean", "lastNotNull"))


def number(
    title: str,
    about: str,
    unit: str,
    expr: str,
    steps: Steps = PLAIN,
    legend: str = "",
    width: int = 4,
    *,
    empty: str = "",
    needs_leader: bool = True,
) -> stat.Panel:
    """Return a panel with one number: the value at the end of the time range, never an earlier one.

    Without a value it shows `empty`, or else a red "unknown". With `needs_leader`, it has a value only while the leader
    is scraped, also if `expr` reads the whole time range.
    """
    shown = f"({expr}) and on () {IS_SCRAPED}" if needs_leader else expr
    missing = ValueMappingResult(text=empty or "unknown", color="text" if empty else "red")
    return (
        _stat(title, about, unit, [shown], legend, width, 4, steps)
        .no_value(empty or "unknown")
        .mappings([SpecialValueMap(DashboardSpecialValueMapOptions(SpecialValueMatch.NULL_AND_NAN, missing))])
    )


def sentences(
    title: str, about: str, *exprs: str, height: int = 3, size: int = 15, side_by_side: bool = False
) -> stat.Panel:
    """Return a panel with the sentences of `promql.sentence`, each in its colour, with letters of `size` pixels."""
    shades = {"text": "transparent", "yellow": "yellow"}  # On dark yellow, Grafana would write in white.
    steps = [(value or None, shades.get(colour, f"dark-{colour}")) for value, colour in enumerate(COLOURS)]
    return (
        _stat(title, about, "none", exprs, "{{text}}", 24, height, steps)
        .text_mode(BigValueTextMode.NAME)
        .text(VizTextDisplayOptions().value_size(size))
        .color_mode(BigValueColorMode.BACKGROUND_SOLID)
        .orientation(VizOrientation.VERTICAL if side_by_side else VizOrientation.HORIZONTAL)
        .no_value("unknown")
        .mappings([SpecialValueMap(DashboardSpecialValueMapOptions(SpecialValueMatch.NULL, _NO_COLOUR))])
    )


def _stat(
    title: str, about: str, unit: str, exprs: Sequence[str], legend: str, width: int, height: int, steps: Steps
) -> stat.Panel:
    return (
        _panel(stat.Panel(), title, about, unit, [(expr, legend) for expr in exprs], width, height, instant=True)
        .thresholds(_thresholds(steps))
        .color_mode(BigValueColorMode.VALUE)
        .graph_mode(BigValueGraphMode.NONE)
        .reduce_options(ReduceDataOptions().calcs(["lastNotNull"]))
    )


def bars(
    title: str, about: str, unit: str, expr: str, legend: str, steps: Steps = PLAIN, width: int = 12
) -> bargauge.Panel:
    """Return a panel with one bar for each series: the last value."""
    return (
        _panel(bargauge.Panel(), title, about, unit, [(expr, legend)], width, 8, instant=True)
        .thresholds(_thresholds(steps))
        .min(0)
        .display_mode(BarGaugeDisplayMode.BASIC)
        .text(VizTextDisplayOptions().title_size(14).value_size(16))
        .orientation(VizOrientation.HORIZONTAL)
        .reduce_options(ReduceDataOptions().calcs(["lastNotNull"]))
    )


def node_picture(title: str, about: str, unit: str, expr: str, top: str) -> heatmap.Panel:
    """Return a heat map of series with the label `hostname`: nodes from top to bottom, time from left to right.

    The colours run from 0 to the query `top`, and at least to 1. Grafana takes no limit of colours from a query, so a
    further row has that value in the first step, which is out of view. The row has NaN in all other steps: Grafana
    makes each cell as wide as the first two columns are apart, so no column may be missing.
    """
    step = "max_over_time(vector(time())[$__interval:$__interval]{})".format
    # After the first step, this is the root of a negative number: NaN.
    scale = f"clamp_min({top}, 1) + sqrt({step(' @ start()')} - {step('')})"
    # Grafana reverses its sequential schemes in one theme. This one changes quickly near 0, and suits colour blindness.
    colours = heatmap.HeatmapColorOptions().mode(HeatmapColorMode.SCHEME).scheme("RdYlBu").steps(128).min(0)
    about += " A node that is down has a gap. The row (scale) is no node: it fixes the colors."
    return (
        _panel(heatmap.Panel(), title, about, unit, [(expr, "{{hostname}}"), (scale, "(scale)")], 12, 9)
        # An empty result is a frame without fields, on which the panel of Grafana 11.6 fails. This filter drops it.
        .with_transformation(DataTransformerConfig(id_val="filterFieldsByName", options={"include": {"pattern": ".*"}}))
        .calculate(False)
        .color(colours)
        .cell_gap(0)  # With 200 nodes, a row is hardly higher than the default gap.
        .filter_values(heatmap.FilterValueRange().le(-1e9))  # By default, Grafana hides 0 and less.
        .rows_frame(heatmap.RowsHeatmapOptions().layout(HeatmapCellLayout.UNKNOWN))
        .y_axis(heatmap.YAxisConfig().reverse(True))
        .cell_values(heatmap.CellValues().unit(unit))
        .max_data_points(_COLUMNS)
        .interval(_STEP)
    )


def collapsed(title: str, *panels: Builder[Panel]) -> Row:
    """Return a row whose panels send no queries until it is opened."""
    return reduce(Row.with_panel, panels, Row(title))


def repeated[P: (timeseries.Panel, stat.Panel, heatmap.Panel, table.Panel, bargauge.Panel)](
    panel: P, variable: str
) -> P:
    """Return the panel, repeated side by side for each value of a variable."""
    return panel.span(24).repeat(variable).repeat_direction("h").max_per_row(4)


def rows(title: str, about: str, unit: str, expr: str, columns: Mapping[str, str], width: int = 24) -> table.Panel:
    """Return a table. `columns` are labels, or `Value`, with their headings, in order. `unit` is that of the value."""
    organize = DataTransformerConfig(
        id_val="organize",
        options={
            "renameByName": dict(columns),
            "indexByName": {name: place for place, name in enumerate(columns)},
            "includeByName": dict.fromkeys(columns, True),
        },
    )
    return _table(title, about, [expr], width, organize).override_by_field_type("number", [setting("unit", unit)])


def matrix(
    title: str,
    about: str,
    cells: str | Sequence[str],
    heading: str,
    first: Sequence[str],
    absent: Literal["null", "zero"] = "null",
    *,
    sorts_columns: bool = False,
) -> table.Panel:
    """Return a table with a cell for each series, by its labels `row` and `column`.

    Args:
        title: Its title.
        about: Its description.
        cells: One query or several. A hidden column "Position" orders the rows; without it, their names do.
        heading: Heading of the names of the rows.
        first: Columns that come before the others, in this order.
        absent: Value of a cell without a series.
        sorts_columns: Order the other columns by their names, not by their first cells.
    """
    names = "row\\column"
    steps = {
        "groupingToMatrix": {"rowField": "row", "columnField": "column", "valueField": "Value", "emptyValue": absent},
        "sortBy": {"sort": [{"field": "Position" if "Position" in first else names}]},
        "organize": {
            "renameByName": {names: heading},
            "indexByName": {name: place for place, name in enumerate([names, *first])},
            "excludeByName": {"Position": "Position" in first},
        },
    }
    transformations = [DataTransformerConfig(id_val=name, options=options) for name, options in steps.items()]
    if sorts_columns:
        transformations.insert(0, _sort_by("column"))
    exprs = [cells] if isinstance(cells, str) else cells
    panel = _table(title, about, [f"max by (row, column) ({expr})" for expr in exprs], 24, *transformations).min_width(
        70
    )
    return panel.override_by_field_type("number", [setting("unit", "short"), setting("noValue", " ")])


def text_matrix(title: str, about: str, expr: str, heading: str) -> table.Panel:
    """Return a table of the labels `cell`, by `row` and `column`. They are ordered by value, then by name."""
    sorts = map(_sort_by, ("row", "column", "Value"))
    steps = {
        "groupingToMatrix": {"rowField": "row", "columnField": "column", "valueField": "cell", "emptyValue": "empty"},
        "organize": {"renameByName": {"row\\column": heading}},
    }
    transformations = (DataTransformerConfig(id_val=name, options=options) for name, options in steps.items())
    return _table(title, about, [f"max by (row, column, cell) ({expr})"], 24, *sorts, *transformations)


def _sort_by(field: str) -> DataTransformerConfig:
    return DataTransformerConfig(id_val="sortBy", options={"sort": [{"field": field}]})


def _table(
    title: str, about: str, exprs: Sequence[str], width: int, *transformations: DataTransformerConfig
) -> table.Panel:
    if len(exprs) == 1:
        panel = _panel(table.Panel(), title, about, "string", [], width, 8).transformations(list(transformations))
        return panel.with_target(query(exprs[0], instant=True, as_table=True).ref_id("A"))
    # In the format "table", each query would have its own column of values.
    joins = [DataTransformerConfig(id_val=name, options={}) for name in ("labelsToFields", "merge")]
    panel = _panel(table.Panel(), title, about, "string", [(expr, "") for expr in exprs], width, 8, instant=True)
    return panel.transformations([*joins, *transformations])


def setting(name: str, value: object) -> DynamicConfigValue:
    """Return a setting for some fields of a panel."""
    return DynamicConfigValue(id_val=name, value=value)


def fixed_colour(colour: str) -> DynamicConfigValue:
    """Return the setting of a line's colour."""
    return setting("color", {"mode": "fixed", "fixedColor": colour})


def with_colours(panel: timeseries.Panel, colours: Mapping[str, str]) -> timeseries.Panel:
    """Return the graph with {legend: colour}, and its other lines in shades of blue."""
    for name, colour in colours.items():
        panel = panel.override_by_name(name, [fixed_colour(colour)])
    return panel.color_scheme(FieldColor().mode(FieldColorModeId.SHADES).fixed_color("blue"))


def value_texts(texts: Mapping[Any, tuple[str, str]]) -> ValueMap:
    """Return the mapping {value: (text, colour)}."""
    return ValueMap({str(value): ValueMappingResult(text, colour) for value, (text, colour) in texts.items()})


def board(uid: str, title: str, about: str, variables: Sequence[QueryVariable | CustomVariable], tag: str) -> Dashboard:
    """Return an empty dashboard with its variables, and links to the others.

    Dashboards with `CLUSTER_TAG` pass their time range and variables to each other. A stored run has other ones.
    """
    of_cluster = tag == CLUSTER_TAG
    clusters = DashboardLink("Cluster").type(DashboardLinkType.DASHBOARDS).tags([CLUSTER_TAG]).as_dropdown(False)
    dashboard = (
        Dashboard(title)
        .uid(f"swarmlab-{uid}")
        .description(about)
        .tags(["swarmlab", *([tag] if tag else [])])
        .refresh("10s")
        .time("now-30m", "now")
        .timezone("browser")
        .tooltip(DashboardCursorSync.CROSSHAIR)
        .readonly()
        .link(clusters.keep_time(of_cluster).include_vars(of_cluster))
        .with_variable(DatasourceVariable("datasource").label("Data source").type("prometheus"))
    )
    for other, name in {"compare": "Compare placements", "queues": "Compare queues"}.items():
        if other != uid and (other == "compare" or not of_cluster):
            dashboard = dashboard.link(DashboardLink(name).type(DashboardLinkType.LINK).url(f"/d/swarmlab-{other}"))
    for variable in variables:
        dashboard = dashboard.with_variable(variable)
    return dashboard


def label_variable(name: str, label: str, series: str, of: str) -> QueryVariable:
    """Return a variable with the values of a label, of which one is selected."""
    return _variable(name, label, f"label_values({series}, {of})").sort(VariableSort.ALPHABETICAL_ASC)


def ordered_variable(name: str, label: str, expr: str, of: str) -> QueryVariable:
    """Return a variable with the values of the only label of an expression, in the order of its result."""
    return _variable(name, label, f"query_result({expr})").regex(f'/{of}="(.*)"/').sort(VariableSort.DISABLED)


def named_variable(name: str, label: str, expr: str) -> QueryVariable:
    """Return a variable with the values of the label of its name, the least series first. It shows the label "name"."""
    variable = ordered_variable(name, label, f"sort(min by ({name}, name) ({expr}))", name)
    return variable.regex(f'/{name}="(?<value>[^"]*)", ?name="(?<text>[^"]*)"/')


def with_all(variable: QueryVariable) -> QueryVariable:
    """Return the variable with any number of selected values; at first, all."""
    everything = VariableOption(selected=True, text="All", value="$__all")
    return variable.multi(True).include_all(True).all_value(".*").current(everything)


def window_variable() -> CustomVariable:
    """Return the variable `window`: the time that rates cover."""
    usual = VariableOption(selected=True, text="2m", value="2m")
    return CustomVariable("window").label("Rates over").values("30s,2m,10m,1h").current(usual)


def _variable(name: str, label: str, text: str) -> QueryVariable:
    return (
        QueryVariable(name)
        .label(label)
        .datasource(SOURCE)
        .query({"query": text.replace("@", SCOPE), "refId": name})
        .refresh(VariableRefresh.ON_TIME_RANGE_CHANGED)
    )


def annotation(name: str, expr: str, colour: str) -> AnnotationQuery:
    """Return an annotation: it marks the times at which `expr` is above 0, with the label `text` of its series."""
    return (
        AnnotationQuery().name(name).datasource(SOURCE).expr(expr.replace("@", SCOPE)).icon_color(colour).enable(True)
    )


def _legend(mode: LegendDisplayMode, *values: str) -> VizLegendOptions:
    return VizLegendOptions().display_mode(mode).placement(LegendPlacement.BOTTOM).show_legend(True).calcs(list(values))


def _panel[P: (timeseries.Panel, stat.Panel, heatmap.Panel, table.Panel, bargauge.Panel)](
    panel: P,
    title: str,
    about: str,
    unit: str,
    queries: Sequence[tuple[str, str]],
    width: int,
    height: int,
    *,
    instant: bool = False,
) -> P:
    panel = panel.title(title).description(about).datasource(SOURCE).unit(unit).span(width).height(height)
    panel = panel.no_value(NO_VALUE)
    for place, (expr, legend) in enumerate(queries):
        panel = panel.with_target(query(expr, legend, instant=instant).ref_id(_to_query_id(place)))
    return panel


def _to_query_id(place: int) -> str:
    return chr(ord("A") + place)


def _thresholds(steps: Steps) -> ThresholdsConfig:
    found = [Threshold(value=value, color=colour) for value, colour in steps]
    return ThresholdsConfig().mode(ThresholdsMode.ABSOLUTE).steps(found)


def to_json(dashboard: Dashboard) -> dict[str, Any]:
    """Return the dashboard as JSON for Grafana."""
    dashboard_json: dict[str, Any] = json.loads(JSONEncoder(sort_keys=True).encode(dashboard.build()))
    for entry in dashboard_json.get("annotations", {}).get("list", []):
        # The builder has no methods for these fields of the data source.
        entry |= {"titleFormat": entry["name"], "textFormat": "{{text}}", "step": _STEP}
    # The builder gives all rows the id 0, and other panels none.
    panels = [panel for outer in dashboard_json["panels"] for panel in (outer, *outer.get("panels", ()))]
    for place, panel in enumerate(panels, start=1):
        panel["id"] = place
    return dashboard_json
