"""Reads a dashboard from a real Prometheus as Grafana does: with its variables, repeated panels and steps."""

import json
import math
import re
import shutil
import subprocess
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from http.client import HTTPException
from pathlib import Path
from string import Template
from typing import Any, NamedTuple

import pytest
import yaml
from board_files import BOARDS, GRAFANA, panels
from support.free_ports import free_port
from support.waiting import PATIENCE_SECONDS

from swarmlab.studies.bench import polling

#: Endings of the titles of the panels that need measured tasks.
_MEASURED = (" utilization", " usage")
#: The seconds to which Grafana rounds a step.
_STEPS = (1, 2, 5, 10, 15, 20, 30, 60, 120, 300, 600, 900, 1200, 1800, 3600, 7200, 10800, 21600, 43200, 86400)
needs_prometheus = pytest.mark.skipif(
    shutil.which("prometheus") is None or shutil.which("promtool") is None,
    reason="needs Prometheus (Debian: apt-get install prometheus)",
)
COMPOSE_FILE = "docker-compose.monitoring.yml"
_UNIT_SECONDS = {"s": 1, "m": 60, "h": 3600, "d": 86400, "y": 365 * 86400}
#: The start of a range or subquery, as in `[5m]` and `[5m:10s]`.
_RANGE = re.compile(r"\[(\d+)([smhdy])(?=[\]:])")


def to_left_open(expr: str) -> str:
    """Return the query with each range 1 ms shorter, so that Prometheus 2 answers it as Prometheus 3 would.

    Prometheus 3 leaves out a sample at the very start of a range.
    """
    return _RANGE.sub(lambda found: f"[{int(found[1]) * _UNIT_SECONDS[found[2]] * 1000 - 1}ms", expr)


class Prometheus(NamedTuple):
    """A running server."""

    url: str
    #: Its scrape interval in seconds, which is the smallest step of Grafana.
    interval: int
    #: Whether it only has imported runs, so that a repeated query has the same answer.
    is_static: bool = False

    def ask(self, path: str, **fields: Any) -> Any:
        """Return the data of an answer. Raises OSError for a wrong query, and while the server starts or stops."""
        data = urllib.parse.urlencode(fields).encode()
        url = f"{self.url}/api/v1/{path}"
        try:
            with urllib.request.urlopen(url, data or None, timeout=PATIENCE_SECONDS) as answer:
                return json.load(answer)["data"]
        except urllib.error.HTTPError as error:
            with error:
                raise ConnectionError(f"{fields}: {error.code} {error.read().decode()}") from error

    def wait_for(self, expr: str, **fields: Any) -> None:
        """Wait until the server answers, and the expression has a value."""
        ask = partial(self.ask, "query", query=expr, **fields)
        polling.wait_until(lambda: ask()["result"], f"{expr} has a value", pause=0.1, ignored=(OSError, HTTPException))


@contextmanager
def compose_prometheus(folder: Path, *ports: int) -> Iterator[Prometheus]:
    """Run the service `prometheus` of the Compose file, with paths of this machine in place of its mounts.

    `folder` stands for the clone and for XDG_DATA_HOME. The server scrapes the clusters at these ports of the loopback
    each second, in place of those of the Docker host.
    """
    text = (GRAFANA.parent / COMPOSE_FILE).read_text().replace("${XDG_DATA_HOME:-~}", ".")
    service = yaml.safe_load(text)["services"]["prometheus"]
    mounts = {volume.split(":")[1]: folder / volume.split(":")[0] for volume in service["volumes"]}
    config = shutil.copytree(GRAFANA / "prometheus", mounts["/etc/prometheus"], dirs_exist_ok=True)
    mounts["/prometheus"].mkdir(exist_ok=True)
    mounts["/runs"] = Path(tempfile.mkdtemp(dir=folder))
    for name in ("store", "project"):
        (mounts["/runs"] / name).symlink_to(mounts[f"/runs/{name}"])
    settings = yaml.safe_load((config / "prometheus.yml").read_text())
    settings["global"] = dict.fromkeys(settings["global"], "1s")
    [job] = settings["scrape_configs"]
    assert len(ports) <= len(job["http_sd_configs"])
    job["http_sd_configs"] = [{"url": f"http://127.0.0.1:{port}/sd", "refresh_interval": "1s"} for port in ports]
    (config / "prometheus.yml").write_text(yaml.safe_dump(settings))
    mounted = re.compile(f"(?<![^=])({'|'.join(mounts)})(?![^/])")
    words = [
        mounted.sub(lambda path: str(mounts[path[0]]), word) for word in service["entrypoint"] + service["command"]
    ]
    address = f"127.0.0.1:{free_port()}"
    words.append("--query.lookback-delta=299999ms")  # The default of five minutes, left-open as in Prometheus 3.
    with (folder / "prometheus.log").open("ab") as log:
        process = subprocess.Popen([*words, f"--web.listen-address={address}"], stdout=log, stderr=log)
    try:
        server = Prometheus(f"http://{address}", 1 if ports else 5, is_static=not ports)
        server.wait_for("vector(1)")
        yield server
    finally:
        process.terminate()
        process.wait(PATIENCE_SECONDS)


def eventually(check: Callable[[], None]) -> None:
    """Repeat a check until it passes: Prometheus follows a cluster after its next scrape."""
    ignored = (AssertionError, KeyError, ValueError)
    polling.wait_until(lambda: check() or True, str(check), pause=0.3, ignored=ignored, raises=AssertionError)


class ShownSeries(NamedTuple):
    """A series of a panel."""

    labels: Mapping[str, str]
    legend: str
    #: {time: value}, without NaN.
    values: Mapping[float, float]
    #: All times, also those of NaN.
    times: Sequence[float]

    @property
    def last(self) -> float:
        return self.values[max(self.values)]


class PictureCell(NamedTuple):
    """A coloured rectangle of a heat map."""

    node: str
    start: float
    end: float
    value: float


class OpenBoard:
    """A dashboard with a time range in seconds. `chosen` has the values of variables, as a link gives them."""

    def __init__(self, server: Prometheus, name: str, start: float, end: float | None = None, **chosen: str) -> None:
        self._server, self._start, self._end = server, start, end or time.time()
        self.board = BOARDS[name]
        #: {variable: its options}
        self.options: dict[str, list[str]] = {}
        #: {option: its text, if it has another}
        self._texts: dict[str, str] = {}
        #: {variable: its value}, and the variables whose value is a regular expression.
        self._values: dict[str, str] = {}
        self._patterns: set[str] = set()
        for variable in self.board["templating"]["list"]:
            if variable["type"] != "datasource":
                self._resolve(variable, chosen.get(variable["name"]))
        #: {title: (panel, the value of the variable that repeats it)}
        self.panels: dict[str, tuple[dict[str, Any], dict[str, str]]] = {}
        for panel in panels(self.board):
            over = panel.get("repeat")
            for local in [{over: value} for value in self.options[over] or [""]] if over else [{}]:
                title = panel["title"]
                for variable, value in (self._values | local).items():
                    title = title.replace(f"${{{variable}:text}}", self._texts.get(value, ""))
                self.panels[Template(title).safe_substitute(self._values | local)] = panel, local

    @classmethod
    def of_link(cls, server: Prometheus, link: str, **chosen: str) -> OpenBoard:
        """Open the link that a command has printed."""
        parts = urllib.parse.urlsplit(link)
        [name] = [name for name, board in BOARDS.items() if parts.path == f"/d/{board['uid']}"]
        fields = dict(urllib.parse.parse_qsl(parts.query))
        return cls(server, name, int(fields["from"]) / 1000, int(fields["to"]) / 1000, run=fields["var-run"], **chosen)

    def _resolve(self, variable: dict[str, Any], chosen: str | None) -> None:
        name = variable["name"]
        if variable["type"] == "custom":
            self.options[name], self._values[name] = variable["query"].split(","), variable["current"]["value"]
            return
        text = self._filled(variable["query"]["query"], {}, 0)
        if found := re.fullmatch(r"label_values\((.*), (\w+)\)", text):
            series = self._server.ask("series", start=self._start, end=self._end, **{"match[]": found[1]})
            options = sorted({labels[found[2]] for labels in series if found[2] in labels})
        else:
            expr = to_left_open(text.removeprefix("query_result"))
            result = self._server.ask("query", query=expr, time=self._end)["result"]
            lines = (",".join(f'{key}="{value}"' for key, value in one["metric"].items()) for one in result)
            pattern = variable["regex"].strip("/").replace("(?<", "(?P<")
            matches = [found for line in lines if (found := re.search(pattern, line))]
            options = [found[1] for found in matches]
            self._texts |= {found[1]: found["text"] for found in matches if "text" in found.groupdict()}
        self.options[name] = options
        assert chosen is None or chosen in options, f"{name} has no option {chosen!r}: {options}"
        if variable.get("includeAll"):
            self._patterns.add(name)
        default = variable["allValue"] if variable.get("includeAll") else next(iter(options), "")
        self._values[name] = chosen or default

    def _filled(self, expr: str, local: Mapping[str, str], step: int) -> str:
        values = {**self._values, **local}
        values |= {"__range": f"{round(self._end - self._start)}s", "__interval": f"{step}s"}
        values["__rate_interval"] = f"{max(step + self._server.interval, 4 * self._server.interval)}s"

        def value(found: re.Match[str]) -> str:
            name = found[1] or found[2]
            if found[1]:
                return '"' + values[name].replace('"', '\\"') + '"'
            is_pattern = name in local and name in self._patterns
            return re.sub(r"[$^*{}\[\]+?.()|]", r"\\\\\g<0>", values[name]) if is_pattern else values[name]

        return re.sub(r"\$\{(\w+):doublequote\}|\$([a-z_]\w*)", value, expr)

    def step(self, panel: Mapping[str, Any]) -> int:
        """Return the seconds between the values of a panel."""
        wanted = (self._end - self._start) / panel.get("maxDataPoints", 700)
        rounded = min(_STEPS, key=lambda step: abs(step - wanted))
        return max(rounded, int(panel.get("interval", "0").removesuffix("s")) or self._server.interval)

    def _query(self, target: Mapping[str, Any], local: Mapping[str, str], step: int) -> list[ShownSeries]:
        """Return the series with left-open ranges. Those of imported runs must be the same with closed ranges."""
        expr = self._filled(target["expr"], local, step)
        found = self._read_series(target, to_left_open(expr), step)
        if self._server.is_static and _RANGE.search(expr):
            assert found == self._read_series(target, expr, step), f"Prometheus 2 and 3 differ on {expr}"
        return found

    def _read_series(self, target: Mapping[str, Any], expr: str, step: int) -> list[ShownSeries]:
        if target.get("instant"):
            result = self._server.ask("query", query=expr, time=self._end)["result"]
        else:
            start, end = (at // step * step for at in (self._start, self._end))
            result = self._server.ask("query_range", query=expr, start=start, end=end, step=step)["result"]
        found = []
        for one in result:
            labels = one["metric"]
            legend = re.sub(
                r"\{\{(\w+)\}\}", lambda name, of=labels: of.get(name[1], ""), target.get("legendFormat", "")
            )
            points = one.get("values") or [one["value"]]
            values = {at: float(text) for at, text in points if text != "NaN"}
            if values:
                found.append(ShownSeries(labels, legend, values, [at for at, _ in points]))
        return found

    def _queries(self, title: str) -> list[list[ShownSeries]]:
        panel, local = self.panels[title]
        return [self._query(target, local, self.step(panel)) for target in panel["targets"]]

    def series(self, title: str) -> list[ShownSeries]:
        """Return what a panel shows, without the scale of a picture."""
        queries = self._queries(title)
        is_picture = self.panels[title][0]["type"] == "heatmap"
        return queries[0] if is_picture else [series for found in queries for series in found]

    def picture(self, arm: str) -> str:
        """Return the title of the first panel of an arm."""
        return next(title for title, (_, local) in self.panels.items() if local == {"arm": arm})

    def picture_cells(self, title: str) -> list[PictureCell]:
        """Return the cells of a picture that are in view.

        Grafana joins the times of all queries. A cell ends at its time, and is as wide as the first two are apart.
        """
        rows = [row for found in self._queries(title) for row in found]
        times = sorted({at for row in rows for at in row.times})
        return [
            PictureCell(row.legend, at - (times[1] - times[0]), at, value)
            for row in rows
            for at, value in row.values.items()
            if at > self._start
        ]

    def last_column(self, title: str) -> dict[str, float]:
        """Return {node: value} at the right edge of a picture."""
        step = self.step(self.panels[title][0])
        edge = self._end // step * step
        return {cell.node: cell.value for cell in self.picture_cells(title) if cell.end == edge}

    def scale(self, title: str) -> tuple[float, float]:
        """Return the values at the ends of a picture's colours."""
        colours = self.panels[title][0]["options"]["color"]
        values = [value for found in self._queries(title) for row in found for value in row.values.values()]
        return colours.get("min", min(values)), colours.get("max", max(values))

    def bands(self, title: str) -> list[int]:
        """Return the sorted positions of the colours in the last column of a picture."""
        count = self.panels[title][0]["options"]["color"]["steps"]
        low, high = self.scale(title)
        shares = [(value - low) / (high - low) for value in self.last_column(title).values()]
        return sorted(min(count - 1, math.floor(count * share)) for share in shares)

    def empty_panels(self) -> set[str]:
        """Return the titles of the panels with a query that has no value, except those that need measured tasks."""
        return {title for title in self.panels if self._lacks_a_value(title) and not title.endswith(_MEASURED)}

    def _lacks_a_value(self, title: str) -> bool:
        """The queries of a table, of sentences and of the arms' lines are parts of one result."""
        panel = self.panels[title][0]
        if panel["type"] == "table" or panel["targets"][0]["legendFormat"] in ("{{text}}", "{{title}}{{suffix}}"):
            return not any(self._queries(title))
        return not all(self._queries(title))

    def line_colours(self, title: str) -> dict[str, str]:
        """Return {arm: colour} for the lines of a graph that have a fixed colour."""
        panel = self.panels[title][0]
        fixed = {
            one["matcher"]["options"]: one["properties"][0]["value"]["fixedColor"]
            for one in panel["fieldConfig"]["overrides"]
            if one["matcher"]["id"] == "byFrameRefID"
        }
        lines = dict(zip((target["refId"] for target in panel["targets"]), self._queries(title), strict=True))
        return {line.labels["title"]: colour for query, colour in fixed.items() for line in lines[query]}

    def annotations(self, name: str) -> list[ShownSeries]:
        [mark] = [mark for mark in self.board["annotations"]["list"] if mark["name"] == name]
        return self._query(mark, {}, self.step({"maxDataPoints": 100}))

    def last(self, title: str) -> dict[str, float]:
        """Return {legend: last value} of a panel."""
        return {series.legend: series.last for series in self.series(title)}

    def number(self, title: str) -> float:
        [series] = self.series(title)
        return series.last

    def cells(self, title: str) -> dict[str, dict[str, float]]:
        """Return {row: {column: value}} of a table."""
        found: dict[str, dict[str, float]] = {}
        for series in self.series(title):
            found.setdefault(series.labels["row"], {})[series.labels["column"]] = series.last
        return found

    def colours(self, title: str) -> dict[str, str]:
        """Return {legend: colour} of a stat, without the shade. Without a series, the legend is its text for that."""
        defaults = self.panels[title][0]["fieldConfig"]["defaults"]
        steps = defaults["thresholds"]["steps"]
        found = {
            legend: [step["color"] for step in steps if step["value"] is None or step["value"] <= value][-1]
            for legend, value in self.last(title).items()
        }
        special = [
            one["options"]["result"]["color"] for one in defaults.get("mappings", ()) if one["type"] == "special"
        ]
        found = found or {defaults.get("noValue", "No data"): [*special, steps[0]["color"]][0]}
        return {legend: colour.removeprefix("dark-") for legend, colour in found.items()}
