"""Calls of the strategies and plugins that move tasks, which leave their state as they were."""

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
        """Make a `StateRecord` of each of these strategies and plugins before its next call."""

    def end_dry_run(self) -> None:
        """Restore these records."""


@contextmanager
def undo_calls(host: Host, proposers: Iterable[MoveProposer]) -> Iterator[None]:
    """Undo at the end what the calls have done to the state of the proposers.

    Shipped ones are left alone: they keep only caches and searches that are under way.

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
