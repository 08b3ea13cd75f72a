"""Flags of `swarmlab` without a command, and those that it shares with the daemon."""

import argparse
from collections.abc import Iterable

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.parser import Parser
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.numbers import count, ratio, span, whole_number

#: Default port of Docker's API over TLS.
DOCKER_API_PORT = 2376
#: Value of --metrics that disables metrics.
OFF = "off"
#: Most nodes of a cluster in one process; more are a typing error, and take its memory.
MAX_WORKERS, MAX_MANAGERS = 10_000, 100
EXECUTORS = ("auto", "docker", "process", "sim")
EXECUTOR_TEXT = (
    "docker (containers), process (host processes), sim (simulated) or auto (default: docker, or process if "
    "the last run had processes; a new local cluster without an Engine uses sim)"
)


def run_arguments(parser: Parser) -> None:
    parser.own_exits = {Exit.OK: "stopped by Ctrl-C or a signal", Exit.INTERRUPTED: ""}
    add_strategies(parser)
    add_queue(parser)
    parser.value("--workers", "N", "number of workers (default 4)", whole_number(0, MAX_WORKERS))
    parser.value("--executor", EXECUTORS, f"task executor: {EXECUTOR_TEXT}")
    parser.value("--sim-gpus", "N", "give each node of --executor sim N GPUs that tasks can share", whole_number(1, 64))
    parser.value("--seed", "N", "random seed (default: random)", count)
    parser.value("--stack", "FILE", "Compose file to deploy at startup")
    parser.value(
        "--state-dir",
        "DIR",
        "persist the cluster state in this directory across restarts (default: in memory only)",
    )
    parser.value("--socket", "PATH", "control socket to create (default $SWARMLAB_SOCKET, else the per-user socket)")
    parser.value(
        "--managers",
        "N",
        "number of managers (default 1); several are separate nodes m1, m2, ..., connected over the loopback",
        whole_number(1, MAX_MANAGERS),
    )
    add_published_ports(parser, "127.0.0.1; 0.0.0.0 opens them to other machines")
    add_docker_api(parser)
    add_metrics(parser, "bridge, on port 9377 or the next free one")
    add_log(parser)
    parser.switch(
        "--plain", "print events as lines instead of the live view; the default if the output is not a terminal"
    )


def add_published_ports(parser: Parser, otherwise: str) -> None:
    """Add --publish-addr; `otherwise` describes its default."""
    parser.value("--publish-addr", "IP", f"bind address for published ports (default {otherwise})")


def shadow_names(texts: Iterable[str]) -> tuple[str, ...]:
    """Return the strategies that `texts` name: "NAME,NAME", or one with parameters, "NAME KEY=VALUE ..."."""
    return tuple(name for text in texts for name in ([text] if " " in text.strip() else text.split(",")) if name)


def add_strategies(parser: Parser, when: str = "", default: str = "spread") -> None:
    """Add the flags that choose strategies and plugins; `when` restricts --strategy."""
    parser.value("--strategy", "NAME|FILE:CLASS", f"strategy that places tasks{when} (default {default})")
    parser.many("--set", "KEY=VALUE", "strategy parameter, or PLUGIN.KEY=VALUE of a plugin; may be repeated")
    parser.many("--plugin", "NAME|FILE", "plugin to load; may be repeated")
    parser.value(
        "--hook-timeout", "DURATION", "time limit of each call of a plugin's hook, up to 5s (default 1s)", _hook_timeout
    )
    parser.value("--rebalance", "NAME", "rebalancing strategy (default: the placement strategy, if it plans moves)")
    parser.many("--shadow", "NAME,NAME", "strategies to run in shadow mode; 'swarmlab shadow ls' compares them")
    parser.value(
        "--regret-sample",
        "SHARE",
        "fraction of plans, 0 to 1, to compare with the optimum in a separate process (default 0; try 0.01)",
        ratio,
    )


def _hook_timeout(text: str) -> int:
    """Parse --hook-timeout. A manager sends no heartbeats during a call, and loses the lead after 10 s."""
    found = span(text)
    if not 0 < found <= span("5s"):
        raise ValueError(f"{text!r}, wanted: above 0 and up to 5s; let a thread of the plugin do slower work")
    return found


def add_queue(parser: Parser, when: str = "") -> None:
    """Add the flags that choose the queue of a cluster; `when` restricts --queue."""
    parser.value(
        "--queue",
        "NAME|FILE",
        f"queue that starts replicated jobs{when} (default: each task starts as soon as it fits)",
    )
    parser.value("--preemption-budget", "N", "maximum number of preempted jobs in ten minutes (default 100)", count)
    parser.checks.append(_budget_needs_queue)


def _budget_needs_queue(options: argparse.Namespace) -> None:
    if options.preemption_budget is not None and not options.queue:
        raise UsageError("--preemption-budget needs --queue")


def add_docker_api(parser: Parser) -> None:
    """Add the flags of Docker's API over TCP."""
    parser.value(
        "--docker-api",
        "HOST[:PORT]",
        f"serve Docker's API also over TLS at this address (default port {DOCKER_API_PORT}); needs the three files "
        "below",
    )
    parser.value("--docker-api-ca", "FILE", "CA certificate that verifies clients of --docker-api, PEM")
    parser.value("--docker-api-cert", "FILE", "server certificate for --docker-api, PEM")
    parser.value("--docker-api-key", "FILE", "private key of --docker-api-cert, PEM")


def add_metrics(parser: Parser, otherwise: str) -> None:
    """Add the flags of the metrics endpoint; `otherwise` describes the default of --metrics."""
    parser.value(
        "--metrics",
        "ADDR",
        f"serve Prometheus metrics at HOST or HOST:PORT, or {OFF}; bridge: at 127.0.0.1, and to containers on Docker's "
        f"bridge (default {otherwise})",
    )
    parser.value("--metrics-cert", "FILE", "serve metrics over HTTPS with this certificate, PEM")
    parser.value("--metrics-key", "FILE", "private key of --metrics-cert, PEM")
    parser.value("--metrics-client-ca", "FILE", "require client certificates signed by this CA for metrics, PEM")


def add_log(parser: Parser) -> None:
    """Add the flags of the log."""
    parser.value(
        "--log-format",
        ("auto", "console", "json"),
        "log format on standard error (default auto: console on a terminal, else json)",
    )
    parser.many(
        "--log-level",
        "[COMPONENT=]LEVEL",
        "minimum log level: debug, info, warning or error; scheduler=debug sets it for one component",
    )
