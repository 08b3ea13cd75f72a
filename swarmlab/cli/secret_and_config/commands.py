"""The commands for secrets and configs."""

import argparse
import sys
import time
from typing import Any

from swarmlab import api
from swarmlab.cli.connection.client import connect, kind_of
from swarmlab.cli.objects import LABELS, inspect, rm, show_objects  # noqa: F401
from swarmlab.cli.output.formats import (
    format_age,
)
from swarmlab.cli.output.table import Column
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.key_values import labels, read_bytes


def _age(instant: int | None) -> str:
    return f"{format_age(time.time_ns() - instant)} ago" if instant is not None else ""


_COLUMNS = (
    Column[Any]("ID", lambda one: one.id, id=True),
    Column[Any]("NAME", api.name_of),
    Column[Any]("CREATED", lambda one: _age(one.meta.created_at), field="CreatedAt"),
    Column[Any]("UPDATED", lambda one: _age(one.meta.updated_at), field="UpdatedAt"),
    LABELS,
)


_SECRET_COLUMNS = (
    *_COLUMNS[:2],
    Column[api.Secret]("DRIVER", lambda one: one.spec.driver.name if one.spec.driver is not None else ""),
    *_COLUMNS[2:],
)


async def ls(options: argparse.Namespace) -> None:
    """List secrets or configs by name."""
    await show_objects(options, _SECRET_COLUMNS if kind_of(options) == "secret" else _COLUMNS)


async def create(options: argparse.Namespace) -> None:
    """Create a secret or config and print its id."""
    kind = kind_of(options)
    spec = (api.SecretSpec if kind == "secret" else api.ConfigSpec)(
        annotations=api.Annotations(options.name, labels("--label", options.label)),
        data=_read_data(options.file),
        templating=api.Driver(options.template_driver) if options.template_driver else None,
    )
    async with connect(options) as client:
        print((await getattr(client, f"create_{kind}")(spec)).id)


def _read_data(file: str) -> bytes:
    """Read a file, or standard input for `-`."""
    if file == "-":
        if sys.stdin.isatty():
            raise UsageError("no data: add the name of a file, or pipe the data to standard input")
        return sys.stdin.buffer.read()
    return read_bytes(file)
