"""Undoes the state changes of the strategies and plugins that propose moves, so that a dry run has no effect."""

from collections.abc import Collection, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Protocol, runtime_checkable

from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin_host.discovery.loading import SHIPPED
from swarmlab.plugin_host.discovery.registry import MoveProposer
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.state_record import StateRecord


@runtime_checkable
class DryRunProcess(Protocol):
    """A process that runs strategies and plugins."""

    def begin_dry_run(self, numbers: Collection[int]) -> None:
        """Save the state of each strategy and plugin with one of these numbers before its next call."""

    def end_dry_run(self) -> None:
        """Restore the state that was saved since `begin_dry_run`."""


@contextmanager
def undo_calls(host: Host, proposers: Iterable[MoveProposer]) -> Iterator[None]:
    """When the block ends, restore the proposers' state to what it was before the block's calls.

    Built-in proposers are not restored: their only state is caches and running searches.

    Raises:
        PluginError: The plugin process has ended or timed out.
    """
    caller, numbers = host.caller, []
    with ExitStack() as stack:
        for proposer in proposers:
            owner = proposer.source if isinstance(proposer.source, Strategy) else host.hooks.plugins[proposer.name]
            if hasattr(owner, "remote"):
                numbers.append(owner.remote.number)
            elif type(owner).__module__.partition(".")[0] not in SHIPPED:
                stack.callback(StateRecord(owner).restore)
        if numbers:
            process = caller.deadlines or host.registry.catalog.loader
            assert isinstance(process, DryRunProcess), "it runs them"
            process.begin_dry_run(numbers)
            stack.callback(caller.call_with_timeout, process.end_dry_run, "plugins", "dry run", caller.limits.decision)
        yield
