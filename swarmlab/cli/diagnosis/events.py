"""`events`: the event log of the cluster."""

import argparse
import json
import re
import sys
from collections.abc import Mapping
from contextlib import aclosing
from datetime import datetime
from typing import Any

from swarmlab import api
from swarmlab.cli.connection.client import Client, connect, names_of
from swarmlab.cli.output.filters import parse_filters
from swarmlab.cli.output.formats import format_instant, show_data
from swarmlab.cli.output.table import on_terminal, uses_color
from swarmlab.cli.service.logs import parse_since
from swarmlab.formats.notation.json_text import format_json
from swarmlab.formats.notation.terminal import printable
from swarmlab.framework.process.standard_streams import STDOUT, has_write_error

#: Number of earlier events that --follow shows first, unless --tail or --since chooses them.
FOLLOW_TAIL = 10

_FILTERS = ("component", "name")
_ID = re.compile(rf"\b[0-9a-z]{{{api.ID_LENGTH}}}\b")


async def events(options: argparse.Namespace) -> None:
    """Print events, oldest first."""
    since = parse_since("--since", options.since)
    wanted = parse_filters(options.filter, _FILTERS)
    async with connect(options) as client:
        last, kept = 0, list[api.LabEvent]()
        async for event in client.events(0, follow=False):
            if (since is None or event.at >= since) and matches(event, wanted):
                kept.append(event)
            last = event.index
        tail = FOLLOW_TAIL if options.tail is None and since is None and options.follow else options.tail
        if tail is not None:
            kept = kept[len(kept) - min(len(kept), tail) :]
        shown = _EventPrinter(client, options.output)
        for event in kept:
            await shown.show(event)
        if options.follow and not has_write_error(STDOUT):
            async with aclosing(client.events(last, follow=True)) as later:
                async for event in later:
                    if matches(event, wanted):
                        await shown.show(event)
                    if has_write_error(STDOUT):
                        break


def matches(event: api.LabEvent, wanted: dict[str, list[str]]) -> bool:
    """Return whether the event has one of the wanted values for each key."""
    seen = {"component": event.component, "name": event.name}
    return all(seen[key] in values for key, values in wanted.items())


class _EventPrinter:
    """Prints events as text, with names instead of ids on a terminal, or as JSON objects."""

    def __init__(self, client: Client, output: str) -> None:
        self._client = client
        self._output = output
        self._names: dict[str, str] = {}
        self._known_ids: set[str] = set()

    async def show(self, event: api.LabEvent) -> None:
        """Print one event."""
        if self._output == "name":
            print(printable(f"{event.component}.{event.name}"), flush=True)
        elif self._output == "yaml":
            show_data((), [event_document(event)], "yaml")  # The items form one list.
            sys.stdout.flush()
        elif self._output not in ("table", "wide"):
            print(format_json(event_document(event), sys.stdout), flush=True)
        elif on_terminal() and self._output == "table":
            await self._look_up(event)
            print(event_line(event, colour=uses_color(), names=self._names), flush=True)
        else:
            print(event_line(event, colour=False), flush=True)

    async def _look_up(self, event: api.LabEvent) -> None:
        """Request the names of all objects if the event contains an unknown id."""
        unknown = set(_ID.findall(event.fields)) - self._known_ids
        if unknown:
            self._known_ids |= unknown
            self._names |= await names_of(self._client)


#: The most important fields, in the order in which a line shows them; the others follow.
_FIRST = ("task", "from", "to", "node", "hostname", "error", "reason", "service", "nodes")


def format_fields(event: api.LabEvent, names: Mapping[str, str]) -> str:
    """Return the fields of an event as text: names instead of ids, important fields first, no empty ones."""
    fields = {key: replace_ids(value, names) for key, value in json.loads(event.fields).items()}
    ordered = sorted(fields, key=lambda key: _FIRST.index(key) if key in _FIRST else len(_FIRST))
    return " ".join(f"{key}={field_text(fields[key])}" for key in ordered if fields[key] not in ("", None, [], {}))


def replace_ids(value: object, names: Mapping[str, str]) -> object:
    """Return `value` with names instead of ids; an id without a name is shortened to eight characters."""
    match value:
        case str():
            return names.get(value) or (value[:8] if len(value) == api.ID_LENGTH and value.isalnum() else value)
        case list():
            return [replace_ids(item, names) for item in value]
        case dict():
            return {replace_ids(key, names): replace_ids(item, names) for key, item in value.items()}
        case _:
            return value


def event_document(event: api.LabEvent) -> dict[str, Any]:
    """Return the event as JSON types."""
    return {
        "index": event.index,
        "at": format_instant(event.at),
        "component": event.component,
        "name": event.name,
        "fields": json.loads(event.fields),
    }


def event_line(event: api.LabEvent, *, colour: bool, names: Mapping[str, str] | None = None) -> str:
    """Return `2026-01-31T12:00:00.123 scheduler placed tasks=3`. With `names`: names instead of ids, and no date."""
    at = datetime.fromtimestamp(event.at / 1e9).astimezone()
    if names is not None:
        text = format_fields(event, names)
    else:
        text = " ".join(f"{key}={field_text(value)}" for key, value in json.loads(event.fields).items())
    time = f"{at:%H:%M:%S.%f}"[:-3] if names is not None else f"{at:%Y-%m-%dT%H:%M:%S.%f}"[:-3]
    component = printable(event.component)  # with the name of its node
    if colour:
        return f"\033[2m{time}\033[0m \033[36m{component:<11}\033[0m \033[1m{event.name}\033[0m {text}"
    return f"{time} {component} {event.name} {text}".rstrip()


def field_text(value: object) -> str:
    """Return the value of a field as short, printable text: words as they are, other values as JSON."""
    if isinstance(value, str) and value and not any(character.isspace() for character in value):
        return printable(value)
    return printable(json.dumps(value, ensure_ascii=False, separators=(",", ":")))
