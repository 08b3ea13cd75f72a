"""Flags of the plan commands."""

from swarmlab.cli.exit_codes import MEANING, PLAN_MEANING
from swarmlab.cli.parser import Parser, add_query
from swarmlab.cli.stack.arguments import add_image_flags
from swarmlab.formats.notation.numbers import count, cpus, memory, positive

_ABOUT = """
This is a dry run: the manager simulates the change on a copy of the cluster state, with its real scheduler and
plugins. The prediction is valid for the state whose index it prints."""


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
    parser.argument(
        "files", "STACKFILE", "Compose file, or - for standard input; later files override earlier ones", "+"
    )


def scale_arguments(parser: Parser) -> None:
    _common(parser)
    parser.argument("scales", "SERVICE=N", "service and its new number of replicas", "+")


def drain_arguments(parser: Parser) -> None:
    _common(parser)
    parser.argument("nodes", "NODE", "name or id of a node", "+")


def fail_node_arguments(parser: Parser) -> None:
    _common(parser)
    parser.switch("--each", "simulate the failure of each node separately (N-1); without NODE, of every node")
    parser.argument("nodes", "NODE", "name or id of a node", "*")


def add_node_arguments(parser: Parser) -> None:
    _common(parser)
    parser.value("--count", "N", "number of identical nodes to add (default 1)", positive)
    parser.value("--like", "NODE", "template node, which the other flags override (default: the first ready node)")
    parser.value("--cpus", "N", "number of CPUs of each new node", cpus)
    parser.value("--memory", "SIZE", "memory of each new node, such as 16g", memory)
    parser.many("--label", "KEY=VALUE", "label of the new nodes, instead of those of --like; may be repeated")
    parser.many("--generic", "KIND=NUMBER", "generic resource, instead of those of --like; may be repeated")


def strategy_arguments(parser: Parser) -> None:
    _common(parser)
    parser.many("--set", "KEY=VALUE", "strategy parameter; may be repeated")
    parser.argument("name", "NAME", "placement strategy")
