"""Plugin `usage_prometheus`: reads the usage of nodes and services from a Prometheus server.

A thread sends four queries over HTTP every `interval` seconds. Decisions use the latest results and never wait. Each
query must return series with one label, whose value is the id or hostname of a node, or the name of a service. Amounts
of a service are those of one task. The default queries read the container metrics of cAdvisor, and
for nodes those of node-exporter.
"""

import json
import threading
import time
from base64 import b64encode
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple
from urllib.error import HTTPError
from urllib.parse import unquote_to_bytes, urlencode, urlsplit
from urllib.request import Request, urlopen

from swarmlab.plugin import MINUTE, SECOND, Duration, Instant, Option, Sample, Samples, create_tls_context, hookimpl

_NODE, _SERVICE = "container_label_com_docker_swarm_node_id", "container_label_com_docker_swarm_service_name"
#: A rate needs two scrapes in its range. With Prometheus' default of one scrape a minute, only the 5m range has two.
_RATE = "(rate({0}[1m]) or rate({0}[5m]))"
#: Usage of each container. With cgroup v1, cAdvisor has a series of processor time for each core.
_CPU = "sum without (cpu) " + _RATE.format("container_cpu_usage_seconds_total{{{0}!=''}}")
_MEMORY = "container_memory_working_set_bytes{{{0}!=''}}"
#: Usage of whole machines from node-exporter, grouped by `instance`.
_MACHINE_CPU = "sum by (instance) " + _RATE.format("node_cpu_seconds_total{mode!~'idle|iowait'}")
_MACHINE_MEMORY = "max by (instance) (node_memory_MemTotal_bytes - node_memory_MemAvailable_bytes)"
#: Timeout of a query, in seconds.
TIMEOUT = 10.0
#: A source stops its thread after this many intervals without a request for samples.
MAX_IDLE_INTERVALS = 20
#: Samples older than this many intervals are stale. The hook then raises the source's last error.
MAX_SAMPLE_AGE_INTERVALS = 3


def _node_query(machines: str, containers: str) -> str:
    """Return a PromQL query for the usage of each node: from node-exporter, or else from cAdvisor.

    The series `node_meta` has the node's id in the usual monitoring stacks. Without it, `node_uname_info` has the name.
    """
    by_id = f"{machines} * on (instance) group_right () max by (instance, node_id) (node_meta)"
    names = "max by (instance, nodename) (node_uname_info unless on (instance) node_meta)"
    by_name = f"{machines} * on (instance) group_right () {names}"
    sums = f"sum by ({_NODE}) ({containers.format(_NODE)})"
    parts = ((by_id, "node_id"), (by_name, "nodename"), (sums, _NODE))
    return " or ".join(
        f"max by (node) (label_replace({query}, 'node', '$1', '{label}', '(.*)'))" for query, label in parts
    )


class Settings(NamedTuple):
    """Server and queries of a source."""

    #: The server's URL without credentials, so that no error message can leak them.
    url: str
    #: USER:PASSWORD in base64, for HTTP basic authentication; empty if the URL has no credentials.
    login: str
    #: The time between two samples, and how long samples are kept. Both are in seconds.
    interval: float
    window: float
    #: The PromQL queries: ((node CPU, node memory), (service CPU, service memory)).
    queries: tuple[tuple[str, str], tuple[str, str]]


def _split_login(url: str) -> tuple[str, str]:
    """Split a URL into (URL without credentials, USER:PASSWORD in base64 or "").

    The credentials end at the last @, because a password may contain a slash.
    """
    start, sign, place = url.rpartition("@")
    if not sign:
        return url, ""
    scheme, slashes, login = start.partition("://")
    if not slashes:
        return place, ""
    user, _, password = login.partition(":")
    return f"{scheme}://{place}", b64encode(unquote_to_bytes(f"{user}:{password}")).decode()


class Source:
    """Polls one Prometheus server in a thread, for as long as samples are requested."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        #: Latest samples, oldest first. Each update replaces the tuple.
        self.samples: tuple[Sample, ...] = ()
        #: The error of the last poll; None if it succeeded.
        self.error: Exception | None = None
        self._tls = create_tls_context()
        self._last_request = time.monotonic()
        self._thread = threading.Thread(target=self._run, name="usage_prometheus", daemon=True)
        self._thread.start()

    def serves(self, settings: Settings) -> bool:
        """Return whether the source has these settings and its thread is alive. Each call resets the idle timeout."""
        self._last_request = time.monotonic()
        return self.settings == settings and self._thread.is_alive()

    def _run(self) -> None:
        interval = self.settings.interval
        last = 0.0
        while time.monotonic() - self._last_request < MAX_IDLE_INTERVALS * interval:
            began = time.monotonic()
            # Align to whole intervals, so that the CPU and memory series have the same timestamps.
            end = time.time() // interval * interval
            try:
                self._read(max(last + interval, end - self.settings.window), end)
            except Exception as error:  # The server may recover; the next poll requests the missed time too.
                self.error = error
            else:
                self.error, last = None, end
            time.sleep(max(0.0, interval - (time.monotonic() - began)))

    def _read(self, start: float, end: float) -> None:
        if start > end:
            return
        found: list[Sample] = []
        unanswered = []
        for of_nodes, (cores, size) in zip((True, False), self.settings.queries, strict=True):
            memory, processors = self._series(size, start, end), self._series(cores, start, end)
            if bool(memory) != bool(processors):
                unanswered.append(size if processors else cores)
            for (name, at), used in processors.items():
                if (name, at) in memory:
                    sample = Sample(
                        at=Instant(round(at * SECOND)),
                        node=name if of_nodes else "",
                        service="" if of_nodes else name,
                        nano_cpus=round(used * 1e9),
                        memory_bytes=round(memory[name, at]),
                    )
                    found.append(sample)
        if unanswered and not found:
            raise ValueError(
                f"{unanswered[0]!r} gives no series, although the other query of its pair does; the range of a rate "
                "has to span two scrapes"
            )
        found.sort(key=lambda sample: (sample.at, sample.node, sample.service))
        oldest = round((end - self.settings.window) * SECOND)
        self.samples = (*(sample for sample in self.samples if sample.at >= oldest), *found)

    def _series(self, query: str, start: float, end: float) -> dict[tuple[str, float], float]:
        """Run a range query. Return {(value of the series' only label, Unix time): sample value}."""
        url = self.settings.url
        query_string = urlencode({"query": query, "start": start, "end": end, "step": self.settings.interval})
        request = Request(f"{url}/api/v1/query_range?{query_string}")  # noqa: S310
        if self.settings.login:
            request.add_unredirected_header("Authorization", f"Basic {self.settings.login}")
        try:
            with urlopen(request, timeout=TIMEOUT, context=self._tls) as response:  # noqa: S310
                body = json.load(response)
        except HTTPError as error:
            with error:  # The response body explains what is wrong with the query.
                raise ValueError(f"{url}: {error}: {error.read(500).decode(errors='replace')}") from error
        except OSError as error:
            raise ConnectionError(f"{url}: {error}") from error
        found: dict[tuple[str, float], float] = {}
        for series in body["data"]["result"]:
            if len(series["metric"]) != 1:
                labels = ", ".join(sorted(series["metric"])) or "none"
                raise ValueError(f"{query!r} gives series with the labels {labels}; wanted one, as of 'sum by (LABEL)'")
            [name] = series["metric"].values()
            found |= {(name, float(at)): float(value) for at, value in series["values"] if value != "NaN"}
        return found


class UsagePrometheus:
    """The plugin."""

    def __init__(self) -> None:
        self._source: Source | None = None

    @hookimpl
    def swarmlab_add_options(self) -> Sequence[Option]:
        """Return the options: the server and the queries."""
        average = "avg by ({0}) ({1})"
        return (
            Option(
                "url",
                "http://127.0.0.1:9090",
                "address of the Prometheus server, with USER:PASSWORD@ if it needs a login",
            ),
            Option("interval", 15.0, "seconds between two samples of a node"),
            Option("minutes", 10.0, "maximum age of samples, in minutes"),
            Option("node_cpu", _node_query(_MACHINE_CPU, _CPU), "PromQL: cores in use, by node"),
            Option("node_memory", _node_query(_MACHINE_MEMORY, _MEMORY), "PromQL: bytes in use, by node"),
            Option(
                "service_cpu", average.format(_SERVICE, _CPU.format(_SERVICE)), "PromQL: cores of one task, by service"
            ),
            Option(
                "service_memory",
                average.format(_SERVICE, _MEMORY.format(_SERVICE)),
                "PromQL: bytes of one task, by service",
            ),
        )

    @hookimpl
    def swarmlab_usage(self, now: Instant, options: Mapping[str, Any]) -> Samples:
        """Return the latest samples. If they are stale and the last poll failed, raise its error."""
        get = {name.partition(".")[2]: value for name, value in options.items() if name.startswith("usage_prometheus.")}
        url, login = _split_login(get["url"].rstrip("/"))
        if urlsplit(url).scheme not in ("http", "https") or get["interval"] <= 0:
            raise ValueError(f"url is {url!r} and interval {get['interval']:g}, wanted http(s)://HOST and more than 0")
        queries = ((get["node_cpu"], get["node_memory"]), (get["service_cpu"], get["service_memory"]))
        settings = Settings(url, login, get["interval"], get["minutes"] * MINUTE / SECOND, queries)
        source = self._source
        if source is None or not source.serves(settings):
            source = self._source = Source(settings)
        samples, interval = source.samples, Duration(round(settings.interval * SECOND))
        if source.error is not None and (not samples or samples[-1].at < now - MAX_SAMPLE_AGE_INTERVALS * interval):
            raise source.error
        return Samples(samples=samples, interval=interval)


USAGE_PROMETHEUS = UsagePrometheus()
