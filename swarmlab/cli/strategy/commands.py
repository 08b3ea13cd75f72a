"""The strategy commands: installed strategies, and those that a cluster uses."""

import argparse
import getpass
import os
import socket
from collections.abc import Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.logins import hide_logins
from swarmlab.cli.connection.client import connect, find_service
from swarmlab.cli.output.formats import print_line, show_data, show_names
from swarmlab.cli.output.formats import show as show_rows
from swarmlab.cli.output.table import Column, on_terminal
from swarmlab.formats.notation.errors import quote, suggest_names
from swarmlab.formats.notation.key_values import labels

COLUMNS: tuple[Column[api.StrategyInfo], ...] = (
    Column("NAME", lambda one: one.name),
    Column("REBALANCES", lambda one: "yes" if one.rebalances else "no"),
    Column("SUMMARY", lambda one: one.summary, fold=True),
    Column("ORIGIN", lambda one: one.origin, wide=True),
    Column("PARAMETERS", lambda one: ", ".join(f"{k}={v}" for k, v in sorted(one.parameters.items())), wide=True),
)


CHOSEN: tuple[Column[api.ChosenStrategy], ...] = (
    Column("FOR", lambda one: {"start": "cluster"}.get(one.source, one.source)),
    Column("STRATEGY", lambda one: one.name),
    Column("PARAMETERS", lambda one: ", ".join(f"{key}={value}" for key, value in sorted(one.parameters.items()))),
    Column("CHOSEN BY", lambda one: one.by or ("the start" if one.source == "start" else "")),
)
_FORMULA: Column[api.ChosenStrategy] = Column("FORMULA", lambda one: one.formula, fold=True)


def installed(plugins: Sequence[str]) -> tuple[api.StrategyInfo, ...]:
    """Return the installed strategies and those of `plugins`."""
    from swarmlab.plugin_host.host import Host

    return Host.load("spread", plugins=tuple(plugins)).strategies()


def ls(options: argparse.Namespace) -> None:
    """List the installed strategies by name."""
    found = sorted(installed(options.plugin), key=lambda one: one.name)
    if options.quiet:
        show_names(one.name for one in found)
    else:
        show_rows(found, COLUMNS, output=options.output)


async def show(options: argparse.Namespace) -> None:
    """Show one installed strategy with the given parameters; without a name, the strategies in use."""
    if options.name:
        show_installed(options)
        return
    async with connect(options) as client:
        service = await find_service(client, options.service) if options.service else None
        found = await client.chosen_strategies(service.id if service is not None else "")
    _show_chosen(found, options.output)


async def set(options: argparse.Namespace) -> None:  # noqa: A001 - the word of the command
    """Change the strategy of the cluster or of a pool."""
    from swarmlab.plugin_host.discovery.registry import Choice

    choice = Choice(options.name, labels("--set", options.set)).text
    async with connect(options) as client:
        before = (await client.rebalance_status()).conflict
        found = await client.choose_strategy(choice, pool=options.pool or "", by=user_at_host())
        conflict = (await client.rebalance_status()).conflict
    _show_chosen(found, options.output, is_brief=on_terminal())
    if conflict and not before:
        print_line(f"Warning: tasks are no longer moved: {conflict}", error=True)


async def unset(options: argparse.Namespace) -> None:
    """Undo `strategy set` for the cluster or a pool."""
    async with connect(options) as client:
        found = await client.choose_strategy("", pool=options.pool or "", by=user_at_host())
    _show_chosen(found, options.output, is_brief=on_terminal())


def user_at_host() -> str:
    """Return USER@HOST of the caller, which the cluster stores with the change."""
    try:
        user = getpass.getuser()
    except KeyError, OSError:
        user = str(os.getuid())
    return f"{user}@{socket.gethostname()}"


def _show_chosen(found: Sequence[api.ChosenStrategy], output: str, *, is_brief: bool = False) -> None:
    """Print the strategies in use. With `is_brief`, their long formulas need `-o wide`."""
    show_rows(found, (*CHOSEN, _FORMULA._replace(wide=is_brief)), output=output, name=lambda one: one.name)


def show_installed(options: argparse.Namespace) -> None:
    """Show one installed strategy, or one of a file."""
    from swarmlab.plugin_host.discovery.loading import is_file
    from swarmlab.plugin_host.host import Host

    if not is_file(options.name):
        found = sorted(one.name for one in installed(options.plugin))
        if options.name not in found:
            raise api.NotFound(f"strategy not found: {quote(options.name)}{suggest_names(options.name, found)}")
    given = labels("--set", options.set)
    host = Host.load(options.name, plugins=tuple(options.plugin), parameters=given)
    strategy = next(one for one in host.strategies() if one.active)
    own = {name: hide_logins(value) for name, value in given.items() if "." not in name}
    strategy = replace(strategy, parameters={**strategy.parameters, **own})
    if not show_data([strategy.name], strategy, options.output):
        print(f"{strategy.name}: {strategy.summary}")
        print(f"  from:       {strategy.origin}")
        print(f"  rebalances: {'yes' if strategy.rebalances else 'no'}")
        print(f"  formula:    {strategy.formula or 'none'}")
        for plugin in host.hooks.plugins:
            settings = [f"{key}={value}" for key, value in host.hooks.options.items() if key.startswith(f"{plugin}.")]
            print(f"  plugin:     {hide_logins(' '.join([plugin, *settings]))}")
        for name, value in sorted(strategy.parameters.items()):
            print(f"  --set {name}={value}")
