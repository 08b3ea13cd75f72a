"""Flags of `network create`, named as docker's."""

from swarmlab.cli.object_arguments import inspect_arguments, ls_arguments, rm_arguments  # noqa: F401
from swarmlab.cli.parser import Parser, add_connection


def create_arguments(parser: Parser) -> None:
    add_connection(parser)
    parser.value("-d, --driver", "NAME", "network driver (default overlay)")
    parser.switch("--attachable", "allow standalone containers to attach")
    parser.switch("--internal", "block external access")
    parser.switch("--ipv6", "enable IPv6")
    parser.switch("--ingress", "use the network for the routing mesh")
    parser.many("-o, --opt", "KEY=VALUE", "option of the driver, such as encrypted; may be repeated")
    parser.many("-l, --label", "KEY=VALUE", "label; may be repeated")
    parser.value("--ipam-driver", "NAME", "IP address management driver (default 'default')")
    parser.many("--ipam-opt", "KEY=VALUE", "option of --ipam-driver; may be repeated")
    parser.many("--subnet", "CIDR", "subnet; may be repeated (default: the next free one of the swarm's address pool)")
    parser.many("--ip-range", "CIDR", "assign addresses only from this part of a subnet")
    parser.many("--gateway", "ADDRESS", "gateway address of a subnet")
    parser.many("--aux-address", "NAME=ADDRESS", "reserved address that is never assigned to a task")
    parser.value("--scope", ("swarm",), "no effect: all networks belong to the swarm")
    parser.argument("name", "NAME", "name of the new network")
