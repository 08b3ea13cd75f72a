"""Plugin `usage_prometheus` with a fake server for the query API of Prometheus."""

import json
import re
import shutil
import subprocess
import threading
import time
from base64 import b64encode
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
from support.waiting import wait_until

from swarmlab.api import Instant, PluginError
from swarmlab.plugin import SECOND, Samples
from swarmlab.plugin_host.host import Host

#: {query: {label: {value of the label: amount at any time}}}
SERIES = {
    "node cores": {"node": {"w1": "1.5", "w2": "NaN"}},
    "node bytes": {"node": {"w1": "2048", "w2": "1024"}},
    "task cores": {"service": {"web": "0.25"}},
    "task bytes": {"service": {"web": "1e6"}},
}


class Prometheus(ThreadingHTTPServer):
    """Answers range queries from `SERIES` while `up` is True."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.up = True
        self.logins: set[str | None] = set()
        self.url = f"http://127.0.0.1:{self.server_port}"


class _Handler(BaseHTTPRequestHandler):
    server: Prometheus

    def do_GET(self) -> None:
        self.server.logins.add(self.headers["Authorization"])
        asked = urlsplit(self.path)
        given = {name: values[0] for name, values in parse_qs(asked.query).items()}
        assert asked.path == "/api/v1/query_range"
        start, end, step = (float(given[name]) for name in ("start", "end", "step"))
        moments = [start + number * step for number in range(round((end - start) / step) + 1)]
        status, reply = (
            200,
            {"status": "success", "data": {"resultType": "matrix", "result": self._series(given, moments)}},
        )
        if not self.server.up:
            status, reply = 503, {"status": "error", "errorType": "unavailable", "error": "is starting"}
        body = json.dumps(reply).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def _series(self, given: dict[str, str], moments: list[float]) -> list[Any]:
        return [
            {"metric": {label: name}, "values": [[at, value] for at in moments]}
            for label, values in SERIES.get(given["query"], {}).items()
            for name, value in values.items()
        ]

    def log_message(self, *args: Any) -> None:
        """Write no log."""


@pytest.fixture
def prometheus() -> Iterator[Prometheus]:
    server = Prometheus()
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05})
    thread.start()
    yield server
    server.shutdown()
    thread.join()
    server.server_close()


def a_host(url: str, **options: Any) -> Host:
    queries = {"node_cpu": "node cores", "node_memory": "node bytes"}
    queries |= {"service_cpu": "task cores", "service_memory": "task bytes"}
    given = {"url": url, "interval": 0.1, "minutes": 0.01, **queries, **options}
    return Host.load(
        "usage-aware",
        ["usage_prometheus"],
        {f"usage_prometheus.{name}": value for name, value in given.items()},
        strict=True,
    )


def now() -> Instant:
    return Instant(time.time_ns())


def asked(host: Host) -> Samples:
    """Read the samples after the second for which the host caches them."""
    host._samples = None
    found = host.usage(now())
    assert found is not None
    return found


def test_nodes_and_tasks_of_services_are_read_by_a_thread(prometheus: Prometheus) -> None:
    """The first call does not wait. Later the whole window is available, including times before the first call."""
    host = a_host(prometheus.url)
    assert asked(host).interval == SECOND // 10
    wait_until(lambda: bool(asked(host).samples), lambda: asked(host))
    found = asked(host).samples
    assert {(one.node, one.service, one.nano_cpus, one.memory_bytes) for one in found} == {
        ("w1", "", 1_500_000_000, 2048),
        ("", "web", 250_000_000, 1_000_000),
    }
    moments = [one.at for one in found if one.node]
    assert len(moments) > 3
    assert moments == sorted(set(moments))


@pytest.mark.parametrize(
    ("login", "sent"), [("", None), ("ann:p%40%C3%AB@", "ann:p@ë"), ("ann:a/b@c#d@", "ann:a/b@c#d"), ("key@", "key:")]
)
def test_a_login_is_sent_and_not_repeated_in_errors(prometheus: Prometheus, login: str, sent: str | None) -> None:
    prometheus.up = False
    host, errors = a_host(prometheus.url.replace("//", f"//{login}")), []

    def failed() -> bool:
        try:
            asked(host)
        except PluginError as error:
            errors.append(str(error))
        return bool(errors)

    wait_until(failed, lambda: prometheus.logins)
    assert f" {prometheus.url}: HTTP Error 503" in errors[0]
    assert prometheus.logins == {sent and f"Basic {b64encode(sent.encode()).decode()}"}


def test_a_server_that_fails_is_named_when_its_samples_are_old_and_it_may_come_back(prometheus: Prometheus) -> None:
    host = a_host(prometheus.url)
    wait_until(lambda: bool(asked(host).samples), lambda: asked(host))
    prometheus.up = False

    def failed() -> bool:
        try:
            asked(host)
        except PluginError as error:
            return "503" in str(error) and "is starting" in str(error) and prometheus.url in str(error)
        return False

    wait_until(failed, lambda: host.strategy)
    prometheus.up = True
    wait_until(lambda: not failed() and asked(host).samples[-1].at > now() - SECOND, lambda: host.strategy)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"url": "localhost:9090"}, r"url is 'localhost:9090' and interval 0.1, wanted http\(s\)://HOST"),
        ({"interval": 0}, "and interval 0, wanted .* more than 0"),
        ({"url": "ann:plum@localhost:9090"}, "url is 'localhost:9090' and"),
        ({"url": "http://127.0.0.1:1"}, "ConnectionError: http://127.0.0.1:1: .*refused"),
        ({"node_cpu": "too short", "service_cpu": "too short"}, "'too short' gives no series, although the other"),
    ],
)
def test_a_wrong_option_is_reported(prometheus: Prometheus, options: dict[str, Any], message: str) -> None:
    host = a_host(**{"url": prometheus.url, **options})
    said = []

    def failed() -> bool:
        try:
            asked(host)
        except PluginError as error:
            said.append(str(error))
        return bool(said)

    wait_until(failed, lambda: said)
    assert re.search(message, said[0]), said


@pytest.mark.skipif(shutil.which("promtool") is None, reason="no promtool: .ci/engine installs it")
def test_the_default_queries_read_node_exporter_and_cadvisor(tmp_path: Path) -> None:
    """The first node has both, with `node_meta`; the second one only node-exporter; the third one only cAdvisor."""
    container = '{{container_label_com_docker_swarm_node_id="{}",id="{}"}}'.format
    series = {'node_meta{instance="a",node_id="id1",node_name="w1"}': "1x9"}
    for instance, name in (("a", "8f3c"), ("b", "w2")):
        series[f'node_uname_info{{instance="{instance}",nodename="{name}"}}'] = "1x9"
        series[f'node_memory_MemTotal_bytes{{instance="{instance}"}}'] = "1000x9"
        series[f'node_memory_MemAvailable_bytes{{instance="{instance}"}}'] = "300x9"
        series |= {
            f'node_cpu_seconds_total{{instance="{instance}",mode="{mode}"}}': "0+15x9" for mode in ("idle", "user")
        }
    for labels in (container("id1", "x"), container("id3", "y"), container("id3", "z")):
        series[f"container_memory_working_set_bytes{labels}"] = "50x9"
        series[f"container_cpu_usage_seconds_total{labels}"] = "0+30x9"
    options = Host.load("spread", ["usage_prometheus"]).hooks.options
    wanted = {"node_memory": {"id1": 700, "w2": 700, "id3": 100}, "node_cpu": {"id1": 1, "w2": 1, "id3": 4}}
    checks = [
        {
            "expr": options[f"usage_prometheus.{name}"],
            "eval_time": "2m",
            "exp_samples": [{"labels": f'{{node="{node}"}}', "value": value} for node, value in values.items()],
        }
        for name, values in wanted.items()
    ]
    inputs = [{"series": name, "values": values} for name, values in series.items()]
    file = tmp_path / "queries.yml"
    file.write_text(json.dumps({"tests": [{"interval": "15s", "input_series": inputs, "promql_expr_test": checks}]}))
    done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.skipif(shutil.which("promtool") is None, reason="no promtool: .ci/engine installs it")
@pytest.mark.parametrize("seconds", [15, 60, 120])
def test_the_default_queries_add_up_cores_at_any_usual_scrape_interval(tmp_path: Path, seconds: int) -> None:
    """One task uses half of each of 6 cores, with cgroup v1; the other one uses 1 core, with cgroup v2."""
    task = 'container_label_com_docker_swarm_node_id="n",container_label_com_docker_swarm_service_name="api"'
    series = {f'id="a",cpu="cpu{core:02}"': seconds / 2 for core in range(6)} | {'id="b",cpu="total"': seconds}
    inputs = [
        {"series": f"container_cpu_usage_seconds_total{{{task},{labels}}}", "values": f"0+{step}x60"}
        for labels, step in series.items()
    ]
    options = Host.load("spread", ["usage_prometheus"]).hooks.options
    checks = [
        {
            "expr": f"round(sum({options[f'usage_prometheus.{name}']}), 0.5)",
            "eval_time": "10m20s",
            "exp_samples": [{"labels": "{}", "value": cores}],
        }
        for name, cores in (("service_cpu", 2), ("node_cpu", 4))
    ]
    file = tmp_path / "queries.yml"
    test = {"interval": f"{seconds}s", "input_series": inputs, "promql_expr_test": checks}
    file.write_text(json.dumps({"evaluation_interval": "5s", "tests": [test]}))
    done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
