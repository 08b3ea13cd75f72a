"""Flags that nodes, services, stacks, networks, secrets and configs share: those of `ls`, `ps`, `inspect` and `rm`."""

from typing import NamedTuple

from swarmlab.cli.parser import (
    DefaultFormat,
    Parser,
    add_connection,
    add_listing,
    add_output,
    add_query,
    add_template,
    add_waiting,
)


class _ObjectKind(NamedTuple):
    """A kind of object: placeholder and explanation of a name, and the keys of --filter."""

    name: str
    what: str
    filters: str = "id, name, label"


KINDS = {
    "node": _ObjectKind("NODE", "name or id of a node", "id, name, label, node.label, role, availability, status"),
    "service": _ObjectKind("SERVICE", "name or id of a service", "id, name, label, mode"),
    "stack": _ObjectKind("NAME", "name of the stack"),
    "network": _ObjectKind("NAME", "name or id of a network", "id, name, label, driver"),
    "secret": _ObjectKind("NAME", "name or id"),
    "config": _ObjectKind("NAME", "name or id"),
}
#: {command: what --wait waits for}
_UNTIL = {
    "node drain": "no service task is left on the nodes",
    "node promote": "the nodes vote as managers",
    "node demote": "they are workers",
    "node rm": "the nodes are removed, which is immediate",
    "node stop": "the nodes are down and their tasks run elsewhere",
    "node start": "the nodes are ready",
    "service rollback": "the rollback is complete",
    "service rm": "all their tasks have ended",
    "stack rm": "all their tasks have ended",
}


def _kind(parser: Parser) -> str:
    return parser.prog.removeprefix("swarmlab ").partition(" ")[0]


def add_names(parser: Parser, nargs: str | None = "+") -> None:
    kind = KINDS[_kind(parser)]
    parser.argument("names" if nargs else _kind(parser), kind.name, kind.what, nargs)


def ls_arguments(parser: Parser) -> None:
    if _kind(parser) != "stack":
        add_listing(parser, KINDS[_kind(parser)].filters)
        return
    add_query(parser)
    add_template(parser)


def ps_arguments(parser: Parser) -> None:
    add_listing(parser, f"id, name, {'' if _kind(parser) == 'node' else 'node, '}desired-state, state")
    add_names(parser, None if _kind(parser) == "stack" else "+")


def inspect_arguments(parser: Parser) -> None:
    add_connection(parser)
    add_output(parser, DefaultFormat("json"))
    parser.switch("--pretty", "same as -o table")
    parser.value("-f, --format", "TEMPLATE", "format each object with a Go template, as in docker: '{{.Spec.Labels}}'")
    if _kind(parser) == "service":
        parser.switch("--defaults", "include default values that the spec does not set")
    add_names(parser)


def rm_arguments(parser: Parser) -> None:
    if _kind(parser) == "node":
        parser.switch("-f, --force", "remove nodes even if they are ready")
        parser.switch("-y, --yes", "do not ask for confirmation before abandoning a volume")
    add_change(parser)


# The flags of a command that changes objects, and their names.
def add_change(parser: Parser, nargs: str | None = "+") -> None:
    until = _UNTIL.get(parser.prog.removeprefix("swarmlab "))
    if until is None:
        add_connection(parser)
    else:
        add_waiting(parser, until)
    add_names(parser, nargs)
