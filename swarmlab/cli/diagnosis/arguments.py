"""Flags of `doctor`, `events`, `explain`, `status` and `violations`."""

from swarmlab.cli.connection.kube_flag import add_kube
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.parser import Parser, add_query
from swarmlab.formats.notation.numbers import count, positive

#: Default of `explain --nodes`.
NODES = 10


def doctor_arguments(parser: Parser) -> None:
    """Checks nodes, quorum, certificates, clocks, versions, plugins, the rebalancer, pending tasks, free disk space,
    metrics and the local Docker Engine. On Kubernetes, the Swarm checks give way to RBAC permissions, the Lease, the
    version, whether placement hints are followed, and pods that wait for swarmlab, use unsupported features, were
    released or are missing.
    """
    parser.own_exits = {
        Exit.OK: "no error was found; there may be warnings",
        Exit.ERROR: "an error was found, or the cluster is unreachable",
        Exit.UNREACHABLE: "",
    }
    add_query(parser)
    add_kube(parser, "check")
    parser.switch("-q, --quiet", "show only warnings and errors")


def events_arguments(parser: Parser) -> None:
    """An event is one decision, action or failure of a component, such as the scheduler. A manager keeps the
    latest events in memory.
    """
    add_query(parser)
    parser.switch("-f, --follow", "show the last events, then new ones until Ctrl-C")
    parser.value("--since", "TIME", "only events since this time: 10m (ago), or 2026-01-31T12:00:00Z")
    parser.value("-n, --tail", "N", "only the last N events (default: all; with -f 10)", count)
    parser.many("--filter", "KEY=VALUE", "only events that match; keys: component, name")


def explain_arguments(parser: Parser) -> None:
    """The output begins with a verdict:
      unschedulable  no node can take the task (in JSON: forbidden)
      throttled      the task waits for a delay or a limit to end
      pending        the task waits for its turn
      placed         the task has a node
      ended          the task has ended

    -o wide adds the formula by which the strategy orders nodes.

    On Kubernetes, a TARGET is a pod or a workload, as for kubectl: NAME, KIND/NAME, NAMESPACE/NAME or
    NAMESPACE/KIND/NAME. Without a namespace, that of the context is searched first, and then all others.
    """
    add_query(parser)
    add_kube(parser, beside_arguments=True)
    parser.value("--nodes", "N", f"show at most N nodes for each decision (default {NODES})", count)
    parser.switch("--each", "for a SERVICE: explain each of its tasks")
    parser.argument(
        "tasks",
        "TARGET",
        "task id, SERVICE.SLOT or SERVICE; from=NODE or to=NODE for moved tasks; plan for the last rebalance plans",
        "+",
    )


def violations_arguments(parser: Parser) -> None:
    """A task can violate a rule if the rule or the node's labels changed after the task was placed."""
    parser.own_exits = {
        Exit.OK: "no violation, or --repair removes all",
        Exit.VIOLATED: "tasks violate a hard rule",
    }
    add_query(parser)
    parser.switch("--repair", "show the moves that would fix the violations (dry run)")
    parser.switch("--apply", "with --repair: start these moves, as 'rebalance apply' does")
    parser.value(
        "--check-index",
        "N",
        "with --apply: only if the plan still has this check index, which --repair shows",
        positive,
    )


def status_arguments(parser: Parser) -> None:
    add_query(parser)
    add_kube(parser, "show")
