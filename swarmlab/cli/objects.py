"""Commands that are equal for several kinds of objects: `inspect`, `rm`, and the lists of objects with a name."""

import argparse
from collections.abc import Mapping, Sequence
from contextlib import suppress
from types import MappingProxyType
from typing import Any

from swarmlab import api
from swarmlab.cli.connection.client import connect, find_named, kind_of, list_objects
from swarmlab.cli.connection.convergence import services_removed, wait_for
from swarmlab.cli.output.filters import OBJECT_FILTERS, Match, filtered
from swarmlab.cli.output.formats import (
    format_labels,
    plain,
    print_line,
    show_data,
    show_list,
    show_pretty,
)
from swarmlab.cli.output.table import Column
from swarmlab.cli.output.template import print_documents
from swarmlab.cli.parser import DefaultFormat
from swarmlab.formats.notation.errors import UsageError


def _labels_of(one: api.Network | api.Secret | api.Config) -> Mapping[str, str]:
    return one.spec.annotations.labels


LABELS = Column[Any]("LABELS", lambda one: format_labels(_labels_of(one)), wide=True)


async def show_objects(
    options: argparse.Namespace,
    columns: Sequence[Column[Any]],
    filters: Mapping[str, Match[Any]] = MappingProxyType({}),
) -> None:
    """List the networks, secrets or configs by name. `filters`: keys of --filter that only this kind has."""
    async with connect(options) as client:
        found = filtered(await list_objects(client, kind_of(options)), options.filter, {**OBJECT_FILTERS, **filters})
    found.sort(key=lambda one: (api.name_of(one), one.id))
    show_list(found, columns, options, labels=_labels_of)


async def inspect(options: argparse.Namespace) -> None:
    """Show all details of objects."""
    has_output = not isinstance(options.output, DefaultFormat)
    if options.format is not None and (options.pretty or has_output):
        raise UsageError(f"--format cannot be combined with {'--pretty' if options.pretty else '-o'}")
    if options.pretty and has_output and options.output != "table":
        raise UsageError(f"--pretty cannot be combined with -o {options.output}")
    async with connect(options) as client:
        found = await find_named(client, options)
        if kind_of(options) == "service" and options.defaults:
            found = [await client.get_service(one.id, insert_defaults=True) for one in found]
    if options.format is not None:
        print_documents(options.format, map(_docker_form, found))
        return
    output = "table" if options.pretty else options.output
    if not show_data(map(api.name_of, found), found, output):
        show_pretty([(api.name_of(one), _with_text(one)) for one in found])


def _docker_form(one: api.Value) -> dict[str, Any]:
    """Return an object as Docker's API has it."""
    # Needed for --format alone.
    from swarmlab.formats.docker_json import network_to_json, service_to_json, to_json
    from swarmlab.own_cluster.docker_api.engine import API_VERSION

    if isinstance(one, api.Network):
        return network_to_json(one, API_VERSION)
    return service_to_json(one) if isinstance(one, api.Service) else to_json(one)


def _with_text(one: object) -> object:
    """Return an object as plain data, a config with its text instead of Base64."""
    shown = plain(one)
    if isinstance(one, api.Config):
        with suppress(UnicodeDecodeError):
            shown["spec"]["data"] = one.spec.data.decode()
    return shown


async def rm(options: argparse.Namespace) -> None:
    """Remove objects, and print their names. If one of them does not exist, remove none."""
    kind = kind_of(options)
    force = {"force": bool(options.force)} if kind == "node" else {}
    async with connect(options) as client:
        found = await find_named(client, options)
        if kind == "node":
            from swarmlab.cli.service.local_data import confirm_removal

            removable = [one for one in found if options.force or one.status.state is not api.NodeState.READY]
            await confirm_removal(client, removable, asks=not options.yes)
        for one in found:
            await getattr(client, f"remove_{kind}")(one.id, **force)
            print_line(api.name_of(one) or one.id)
        if kind == "service":
            ids, names = [one.id for one in found], [api.name_of(one) for one in found]
            await wait_for(client, options, services_removed, ids, names)
