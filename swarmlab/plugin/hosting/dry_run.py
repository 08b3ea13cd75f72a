"""Calls of strategies and plugins that leave their attributes as they were."""

from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Protocol, runtime_checkable

from swarmlab.plugin.hosting.attribute_copies import copied_attributes
from swarmlab.plugin.hosting.host import Host
from swarmlab.plugin.hosting.loading import SHIPPED
from swarmlab.plugin.strategy import Strategy


@runtime_checkable
class DryRunProcess(Protocol):
    """A process that runs strategies and plugins."""

    def set_dry_run(self, is_dry: bool) -> None:
        """Enter or leave `copied_attributes` for all of them."""


@contextmanager
def dry_run(host: Host, requested: Iterable[Strategy] = ()) -> Iterator[None]:
    """Undo at the end what the calls have done to the attributes of the host's strategies and plugins.

    `requested`: further strategies that will be called. Shipped ones are left alone: they keep only caches and
    searches that are under way.

    Raises:
        PluginError: The plugin process has ended or timed out.
    """
    registry, process = host.registry, host.registry.catalog.loader
    owners = [*registry.strategies_in_use(), *requested, *registry.hooks.plugins.values()]
    local = [owner for owner in owners if not hasattr(owner, "remote") and not _is_shipped(owner)]
    remote = [owner for owner in owners if hasattr(owner, "remote")]
    call = partial(host.caller.call_with_timeout, plugin="plugins", hook="dry run", span=host.caller.limits.decision)
    with copied_attributes(local), ExitStack() as stack:
        if remote:
            assert isinstance(process, DryRunProcess), "it has loaded them"
            call(partial(process.set_dry_run, True))
            stack.callback(call, partial(process.set_dry_run, False))
        yield


def _is_shipped(owner: object) -> bool:
    return type(owner).__module__.partition(".")[0] in SHIPPED
