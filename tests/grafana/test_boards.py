"""Dashboards in the repository: up to date, complete, and only with existing series."""

import json
import re
import subprocess
import sys

import pytest
from board_files import BOARDS, GRAFANA, panels
from board_reader import to_left_open
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.models.dashboard import Dashboard

from swarmlab.framework.metrics.catalogue import CATALOGUE, Series

#: Suffixes of the series of a histogram or a summary.
PARTS = {"histogram": ("_bucket", "_sum", "_count"), "summary": ("_sum", "_count")}
#: Labels that scraping and backfilling add to every series.
ADDED = {"cluster", "instance", "job", "run", "arm", "le"}

each_board = pytest.mark.parametrize("name", BOARDS)


def test_they_are_what_the_generator_writes() -> None:
    done = subprocess.run(
        [sys.executable, GRAFANA / "generate.py", "--check"], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, f"{done.stdout}{done.stderr}run: python grafana/generate.py"
    assert len(BOARDS) == 8


@each_board
def test_a_board_is_of_grafanas_schema(name: str) -> None:
    """The builder's classes are generated from the schema. Decoding and encoding changes nothing."""
    board = json.loads(json.dumps(BOARDS[name]))
    for mark in board["annotations"].get("list", []):  # fields of the data source, which the schema leaves open
        for field in ("titleFormat", "textFormat", "step"):
            del mark[field]
    again = json.loads(JSONEncoder().encode(Dashboard.from_json(board)))
    assert again == board


@each_board
def test_each_panel_has_a_title_and_a_description(name: str) -> None:
    """Some rules of Grafana's public linter."""
    board = BOARDS[name]
    assert board["uid"] == f"swarmlab-{name}"
    assert board["description"]
    assert not board["editable"]
    assert "${DS_" not in json.dumps(board)
    variables = {one["name"]: one for one in board["templating"]["list"]}
    assert variables["datasource"]["type"] == "datasource"
    assert all(one["refresh"] == 2 for one in variables.values() if one["type"] == "query")
    titles = [panel["title"] for panel in panels(board)]
    assert len(titles) == len(set(titles)) >= 5
    for panel in panels(board):
        assert panel["title"], panel
        assert panel["description"].endswith("."), panel["title"]
        assert panel["fieldConfig"]["defaults"]["unit"], panel["title"]
        assert panel["datasource"]["uid"] == "${datasource}", panel["title"]
        assert panel["targets"], panel["title"]
        assert panel["fieldConfig"]["defaults"]["noValue"], panel["title"]
        if panel["type"] == "stat":
            assert all(target["instant"] for target in panel["targets"]), f"{panel['title']} would show an old value"
        if panel["type"] == "stat" and "thresholds" in panel["fieldConfig"]["defaults"]:
            assert panel["fieldConfig"]["defaults"]["thresholds"]["steps"][0]["value"] is None
        for target in panel["targets"]:
            assert not re.search(r"\[\d+[smh]\]", target["expr"]), f"{panel['title']}: a fixed range does not zoom"
            assert set(re.findall(r"\$\{?([a-z]\w*)", target["expr"])) <= variables.keys(), panel["title"]


@pytest.mark.parametrize("name", ["compare", "queues"])
def test_no_legend_has_figures_of_one_seed_beside_those_of_the_verdict(name: str) -> None:
    legends = [panel["options"]["legend"] for panel in panels(BOARDS[name]) if panel["type"] == "timeseries"]
    assert legends
    assert not any(legend["calcs"] for legend in legends)


def known(name: str) -> Series | None:
    """Return the catalogue's series with that name."""
    if name in CATALOGUE:
        return CATALOGUE[name] if CATALOGUE[name].kind in ("counter", "gauge") else None
    base = re.sub(r"_(bucket|sum|count)$", "", name)
    series = CATALOGUE.get(base)
    return series if series is not None and name.removeprefix(base) in PARTS.get(series.kind, ()) else None


def test_queries_name_series_and_labels_of_the_catalogue() -> None:
    """In panels, variables, annotations and alerts."""
    rules = (GRAFANA / "prometheus" / "rules.yml").read_text()
    texts = [json.dumps(board, ensure_ascii=False).replace('\\"', '"') for board in BOARDS.values()]
    used = set()
    for text in [*texts, rules]:
        for name, matchers in re.findall(r"\b(swarmlab_\w+|process_\w+)(?:\{([^}]*)\})?", text):
            series = known(name)
            assert series is not None, f"{name} is not in the catalogue"
            used.add(series.name)
            labels = set(re.findall(r"(\w+)\s*(?:=~|!=|=)", matchers))
            assert labels <= {label.name for label in series.labels} | ADDED, f"{name}{{{matchers}}}"
            for label in series.labels:
                for value in re.findall(rf'\b{label.name}="(\w+)"', matchers):
                    assert not label.values or value in label.values, f"{name}{{{matchers}}}"
    rare = {"swarmlab_services", "swarmlab_networks", "swarmlab_secrets", "swarmlab_configs"}
    assert len(used) >= 0.7 * len(CATALOGUE.keys() - rare), f"no board shows {sorted(CATALOGUE.keys() - used)}"


@pytest.mark.parametrize("name", sorted(BOARDS.keys() - {"compare", "queues"}))
def test_a_board_of_a_cluster_adds_no_other_cluster(name: str) -> None:
    """Exactly one cluster is selected, and each selector has it."""
    [variable] = [one for one in BOARDS[name]["templating"]["list"] if one["name"] == "cluster"]
    assert not variable.get("multi")
    assert not variable.get("includeAll")
    assert "[10y]" not in json.dumps(BOARDS[name]), "some servers limit the range of a query"
    for panel in panels(BOARDS[name]):
        for target in panel["targets"]:
            for selector in re.findall(r"\b(?:swarmlab_\w+|process_\w+|up(?=\{))(?:\{[^}]*\})?", target["expr"]):
                assert 'cluster="$cluster"' in selector, f"{panel['title']}: {selector}"


def test_a_left_open_range_is_one_millisecond_shorter() -> None:
    closed = 'rate(a{b=~"[5]"}[2m]) + max_over_time(c[1h:10s]) + last_over_time(d[10y] offset -5y)'
    assert to_left_open(closed) == (
        'rate(a{b=~"[5]"}[119999ms]) + max_over_time(c[3599999ms:10s]) + last_over_time(d[315359999999ms] offset -5y)'
    )


@each_board
def test_no_query_has_more_than_2000_characters(name: str) -> None:
    board = BOARDS[name]
    queries = [target["expr"] for panel in panels(board) for target in panel["targets"]]
    queries += [one["query"]["query"] for one in board["templating"]["list"] if one["type"] == "query"]
    queries += [one["expr"] for one in board["annotations"].get("list", [])]
    assert max(map(len, queries)) <= 2000


@pytest.mark.parametrize("name", ["compare", "queues", "shadow"])
def test_one_picture_of_four_arms_is_directly_under_the_first_panel(name: str) -> None:
    first, *others = panels(BOARDS[name])
    [picture] = [panel for panel in others if panel["type"] == "heatmap"]
    assert (picture["gridPos"]["y"], picture["maxPerRow"]) == (first["gridPos"]["h"], 4)


def test_each_heat_map_has_the_same_colours_in_both_themes_and_drops_empty_results() -> None:
    """Grafana 11.6 reverses its sequential schemes in one theme, and fails on a result without fields."""
    pictures = [panel for board in BOARDS.values() for panel in panels(board) if panel["type"] == "heatmap"]
    assert pictures
    for picture in pictures:
        assert picture["options"]["color"]["scheme"] == "RdYlBu"
        assert picture["options"]["color"]["steps"] >= 100, "a load of 1 % has a colour of its own"
        assert picture["transformations"] == [{"id": "filterFieldsByName", "options": {"include": {"pattern": ".*"}}}]


@pytest.mark.parametrize(
    ("name", "title", "unit"),
    [
        ("cluster", "Node CPU utilization", "percentunit"),
        ("scheduler", "Reserved on each node", "percentunit"),
        ("scheduler", "Tasks on each node", "short"),
        ("compare", "$arm: ${load:text} $nodes", "short"),
    ],
)
def test_the_cells_of_a_heat_map_have_the_unit_of_its_query(name: str, title: str, unit: str) -> None:
    [picture] = [panel for panel in panels(BOARDS[name]) if panel["title"] == title]
    assert picture["options"]["cellValues"]["unit"] == unit


def test_the_variables_that_offer_no_choice_are_hidden() -> None:
    hidden = {one["name"] for one in BOARDS["compare"]["templating"]["list"] if one.get("hide")}
    assert hidden == {"run", "step", "nodes"}


@pytest.mark.parametrize("name", ["compare", "queues"])
def test_opening_four_arms_sends_at_most_40_queries(name: str) -> None:
    board, copies = BOARDS[name], {None: 1, "arm": 4}
    queries = sum(len(panel.get("targets", ())) * copies[panel.get("repeat")] for panel in board["panels"])
    assert queries + len(board["templating"]["list"]) + len(board["annotations"].get("list", ())) <= 40
