"""Flags of the plan commands."""

from swarmlab.cli.exit_codes import MEANING, PLAN_MEANING
from swarmlab.cli.parser import Parser, add_query
from swarmlab.cli.stack.arguments import add_image_flags
from swarmlab.formats.notation.numbers import count, cpus, memory, positive

_ABOUT = """
The manager simulates the change on a copy of the cluster's state, with the components that would carry it out.
Nothing is changed. The prediction holds for the state with the index that it shows."""


def _common(parser: Parser) -> None:
    parser.description = f"{parser.description}\n{_ABOUT}"
    parser.own_exits = {**dict.fromkeys(MEANING, ""), **PLAN_MEANING}
    add_query(parser)
    parser.value(
        "--check-index", "N", "index of an earlier prediction: fail if the cluster has changed since then", count
    )


def deploy_arguments(parser: Parser) -> None:
    _common(parser)
    parser.value("--stack", "NAME", "name of the stack (default: the name of the file)")
    add_image_flags(parser)
    parser.argument("files", "STACKFILE", "compose file, the keys of a later one count; - reads standard input", "+")


def scale_arguments(parser: Parser) -> None:
    _common(parser)
    parser.argument("scales", "SERVICE=N", "name or id of a service, and its new number of tasks", "+")


def drain_arguments(parser: Parser) -> None:
    _common(parser)
    parser.argument("nodes", "NODE", "name or id of a node", "+")


def fail_node_arguments(parser: Parser) -> None:
    _common(parser)
    parser.switch("--each", "predict the loss of each node by itself (N-1), one a line; without NODE for every node")
    parser.argument("nodes", "NODE", "name or id of a node", "*")


def add_node_arguments(parser: Parser) -> None:
    _common(parser)
    parser.value("--count", "N", "number of new nodes, all equal (default 1)", positive)
    parser.value(
        "--like", "NODE", "copy what no other flag sets from this node (default: the first node that is ready)"
    )
    parser.value("--cpus", "N", "number of CPUs of each new node", cpus)
    parser.value("--memory", "SIZE", "memory of each new node, such as 16g", memory)
    parser.many("--label", "KEY=VALUE", "label of the new nodes, instead of those of --like; may be repeated")
    parser.many("--generic", "KIND=NUMBER", "generic resource, instead of those of --like; may be repeated")


def strategy_arguments(parser: Parser) -> None:
    _common(parser)
    parser.many("--set", "KEY=VALUE", "parameter of the strategy; may be repeated")
    parser.argument("name", "NAME", "placement strategy")
