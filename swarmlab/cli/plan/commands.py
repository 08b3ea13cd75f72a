"""The plan commands: predict the effects of a change."""

import argparse
import sys
from collections.abc import Callable, Coroutine, Sequence
from functools import wraps
from typing import Any

from swarmlab import api
from swarmlab.cli.connection.client import Client, connect, find_node, find_service
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.output.formats import print_line, show, show_data
from swarmlab.cli.output.table import Column
from swarmlab.cli.parser import scales
from swarmlab.cli.service.image_digests import to_deployed_specs
from swarmlab.cli.service.registry_credentials import with_registry_credentials
from swarmlab.cli.stack.networks import connect_services
from swarmlab.formats.compose.stack_file import Stack, read_stack, stack_name
from swarmlab.formats.notation.errors import CommandError, UsageError
from swarmlab.formats.notation.key_values import labels
from swarmlab.formats.notation.references import with_references
from swarmlab.formats.notation.service_values import generics
from swarmlab.formats.notation.terminal import printable_texts

#: Exit codes that are answers; `PLAN_MEANING` describes them.
NOTHING, CHANGES, UNPLACED = 0, 1, 2
#: Nodes in one request of --each: the manager needs about a second for them if it has a thousand nodes.
PIECE = 5
_LOST_QUORUM = "the quorum is lost, so nothing restarts"

_Command = Callable[[argparse.Namespace], Coroutine[Any, Any, int]]


def _planning(command: _Command) -> _Command:
    """Decorate a command so that all errors have one exit code: the usual codes are answers here."""

    @wraps(command)
    async def guarded(options: argparse.Namespace) -> int:
        try:
            return await command(options)
        except (CommandError, api.SwarmlabError) as error:
            if isinstance(error, UsageError):
                error.exit = Exit.UNPLANNED
                raise
            raise CommandError(str(error), Exit.UNPLANNED) from error

    return guarded


@_planning
async def deploy(options: argparse.Namespace) -> int:
    """Predict what a stack file would change."""
    first, *overrides = options.files
    stack = read_stack(first, options.stack or stack_name(first), overrides=overrides)
    for text in stack.warnings:
        print_line(f"Warning: {text}", error=True)
    async with connect(options) as client:
        return show_forecasts(await client.forecast(await _deployed(client, stack, options)), options)


async def _deployed(client: Client, stack: Stack, options: argparse.Namespace) -> api.WhatIf:
    """Return the services of the stack, with references to existing secrets, configs and networks, and to new ones."""
    new_networks = []

    async def assume(spec: api.NetworkSpec) -> str:
        new_networks.append(spec)
        return f"new:{spec.annotations.name}"

    present = {api.name_of(service): service for service in await client.list_services()}
    stack = await connect_services(client, stack, present, assume)
    secrets = {api.name_of(secret): secret for secret in await client.list_secrets()}
    configs = {api.name_of(config): config for config in await client.list_configs()}
    new_secrets = [source.name for source in stack.secrets if source.name not in secrets]
    new_configs = [source.name for source in stack.configs if source.name not in configs]
    for name in new_secrets:
        secrets[name] = api.Secret(
            id=api.SecretId(f"new:{name}"), spec=api.SecretSpec(annotations=api.Annotations(name))
        )
    for name in new_configs:
        configs[name] = api.Config(
            id=api.ConfigId(f"new:{name}"), spec=api.ConfigSpec(annotations=api.Annotations(name))
        )
    specs = [with_references(request, list(secrets.values()), list(configs.values())) for request in stack.services]
    if options.with_registry_auth:
        specs = list(map(with_registry_credentials, specs))
    specs = await to_deployed_specs(client, specs, present, options.resolve_image)
    return api.WhatIf(
        specs=tuple(specs), secrets=tuple(new_secrets), configs=tuple(new_configs), networks=tuple(new_networks)
    )


@_planning
async def scale(options: argparse.Namespace) -> int:
    """Predict what another number of tasks would change."""
    numbers = scales(options.scales, "swarmlab plan scale")
    async with connect(options) as client:
        wanted: dict[str, int] = {(await find_service(client, name)).id: number for name, number in numbers}
        return show_forecasts(await client.forecast(api.WhatIf(replicas=wanted)), options)


@_planning
async def drain(options: argparse.Namespace) -> int:
    """Predict what the drain of nodes would change."""
    async with connect(options) as client:
        return show_forecasts(await client.forecast(api.WhatIf(drained=await _nodes(client, options.nodes))), options)


@_planning
async def fail_node(options: argparse.Namespace) -> int:
    """Predict what the loss of nodes would change."""
    if not options.nodes and not options.each:
        raise UsageError("NODE is missing; --each predicts the loss of every node", "swarmlab plan fail-node")
    async with connect(options) as client:
        nodes = await _nodes(client, options.nodes)
        if not options.each:
            return show_forecasts(await client.forecast(api.WhatIf(failed=nodes)), options)
        if not nodes:
            nodes = tuple(node.id for node in await client.list_nodes() if node.status.state != api.NodeState.DOWN)
        found: list[api.Forecast] = []
        for start in range(0, len(nodes), PIECE):
            piece = nodes[start : start + PIECE]
            found += await client.forecast(api.WhatIf(failed=piece, each=True))
        if len({one.version for one in found}) > 1:
            print("Warning: the cluster has changed meanwhile: -o wide shows the index of each row", file=sys.stderr)
        return show_forecasts(found, options)


async def _nodes(client: Client, words: Sequence[str]) -> tuple[api.NodeId, ...]:
    return tuple(dict.fromkeys([(await find_node(client, word)).id for word in words]))


@_planning
async def add_node(options: argparse.Namespace) -> int:
    """Predict what new nodes would get."""
    async with connect(options) as client:
        template = api.NodeTemplate(
            count=options.count or 1,
            like=(await find_node(client, options.like)).id if options.like else api.NodeId(""),
            nano_cpus=options.cpus or 0,
            memory_bytes=options.memory or 0,
            labels=labels("--label", options.label),
            generic=generics("--generic", options.generic),
        )
        return show_forecasts(await client.forecast(api.WhatIf(added=(template,))), options)


@_planning
async def strategy(options: argparse.Namespace) -> int:
    """Predict what another strategy would change."""
    parameters = {}
    for text in options.set:
        key, sign, value = text.partition("=")
        if not (key and sign):
            raise UsageError(f"--set {text!r}, wanted: KEY=VALUE", "swarmlab plan strategy")
        parameters[key] = value
    async with connect(options) as client:
        return show_forecasts(await client.forecast(api.WhatIf(strategy=options.name, parameters=parameters)), options)


# --- output


def show_forecasts(found: Sequence[api.Forecast], options: argparse.Namespace) -> int:
    """Print the predictions and return the exit code for all of them."""
    if found and options.check_index is not None and found[0].version != options.check_index:
        raise CommandError(
            f"the cluster has changed since the prediction: its index is {found[0].version}, --check-index "
            f"{options.check_index}; run 'swarmlab plan' again",
            Exit.UNPLANNED,
        )
    if not show_data((one.about for one in found if exit_code_of(one)), found, options.output):
        if getattr(options, "each", None):
            _show_each(found, options)
        else:
            for one in found:
                _show_one(printable_texts(one), options)
    return max((exit_code_of(one) for one in found), default=NOTHING)


def exit_code_of(forecast: api.Forecast) -> int:
    """Return 0 if nothing would change, 1 if something would, 2 if tasks would have no node, or managers no quorum."""
    if forecast.unplaced or forecast.loses_quorum:
        return UNPLACED
    return CHANGES if forecast.shifts or not forecast.settled else NOTHING


_SHIFTS: tuple[Column[api.Shift], ...] = (
    Column("SERVICE", lambda shift: shift.service_name or shift.service_id),
    Column("TASKS", lambda shift: str(shift.tasks)),
    Column("FROM", lambda shift: shift.from_hostname or shift.from_node or "-"),
    Column("TO", lambda shift: shift.to_hostname or shift.to_node or "-"),
    Column("WHAT", lambda shift: _word(shift)),
    Column("SERVICE ID", lambda shift: shift.service_id, wide=True),
    Column("FROM ID", lambda shift: shift.from_node or "-", wide=True),
    Column("TO ID", lambda shift: shift.to_node or "-", wide=True),
)


def _word(shift: api.Shift) -> str:
    if not shift.from_node:
        return "new"
    if not shift.to_node:
        return "gone"
    return "restarted" if shift.from_node == shift.to_node else "moved"


def _show_one(forecast: api.Forecast, options: argparse.Namespace) -> None:
    print(f"{forecast.about}: {summary(forecast)}")
    print(f"index {forecast.version}, strategy {forecast.strategy}{_rest(forecast)}")
    if forecast.shifts:
        print()
        show(forecast.shifts, _SHIFTS, output=options.output, name=lambda shift: shift.service_id)
    if forecast.unplaced:
        print("\ntasks without a node:")
        for one in forecast.unplaced:
            before = f" ({one.before} of them already pending)" if one.before else ""
            print(f"  {one.service_name or 'tasks of no service'}: {one.tasks}{before}: {one.reason}")
    for note in forecast.notes:
        print(f"note: {note}")


def _rest(forecast: api.Forecast) -> str:
    if forecast.loses_quorum:
        return ""
    if not forecast.settled:
        return "; incomplete: the simulation ended before the cluster converged"
    return f"; done after {forecast.seconds:g} s if each task starts in 1 s" if forecast.shifts else ""


def summary(forecast: api.Forecast) -> str:
    """Return the numbers of tasks that would change, in one line."""
    words = {"moved": 0, "restarted": 0, "new": 0, "gone": 0}
    for shift in forecast.shifts:
        words[_word(shift)] += shift.tasks
    said = [f"{tasks} {word}" for word, tasks in words.items() if tasks]
    lacking = sum(one.tasks - one.before for one in forecast.unplaced)
    said += [f"{lacking} without a node"] if lacking else []
    said += [_LOST_QUORUM] if forecast.loses_quorum else []
    return ", ".join(said) or "nothing changes"


_LOSSES: tuple[Column[api.Forecast], ...] = (
    Column("LOST", lambda one: one.about.removeprefix(api.LOSE)),
    Column("MOVED", lambda one: str(sum(shift.tasks for shift in one.shifts if shift.from_node and shift.to_node))),
    Column("GONE", lambda one: str(sum(shift.tasks for shift in one.shifts if not shift.to_node))),
    Column("NO NODE", lambda one: str(sum(pending.tasks - pending.before for pending in one.unplaced))),
    Column("WHAT WOULD NOT FIT", lambda one: _describe_loss(one), fold=True),
    Column("INDEX", lambda one: str(one.version), wide=True),
)


def _describe_loss(forecast: api.Forecast) -> str:
    """Return the tasks that would have no node, by service, with the reason."""
    if forecast.loses_quorum:
        return _LOST_QUORUM
    reasons = (
        f"{one.service_name or 'tasks of no service'} {one.tasks - one.before}: {one.reason}"
        for one in forecast.unplaced
    )
    return "; ".join(reasons) or "-"


def _show_each(found: Sequence[api.Forecast], options: argparse.Namespace) -> None:
    rows = sorted(found, key=lambda one: api.natural_sort_key(one.about))
    show(rows, _LOSSES, output=options.output, name=lambda one: one.about)
    if found:
        print(f"\nindex {found[0].version}, strategy {found[0].strategy}")
        for note in dict.fromkeys(note for one in rows for note in one.notes):
            print_line(f"note: {note}")
