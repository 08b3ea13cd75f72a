"""Builds the name of an A/B test arm, such as `spread + refill`, under which reports show its decisions."""

from collections.abc import Iterable, Mapping

from swarmlab.api.logins import hide_logins
from swarmlab.plugin_host.discovery.loading import DEFAULT_ALIASES
from swarmlab.plugin_host.discovery.registry import PluginRegistry


def format_arm_name(
    deciders: Iterable[str], additions: Iterable[str], settings: Mapping[str, str], ref: str = ""
) -> str:
    """Return the name of an arm.

    Args:
        deciders: Its strategy and its queue.
        additions: Its rebalancing strategy and its plugins.
        settings: Its parameters.
        ref: The commit of its code.
    """
    code = " + ".join([" ".join(deciders), *additions]) + (f"@{ref}" if ref else "")
    return " ".join([code, *(f"{key}={hide_logins(value)}" for key, value in settings.items())])


def name_running_arm(registry: PluginRegistry, strategy: str = "", settings: Mapping[str, str] | None = None) -> str:
    """Return the arm name of a running cluster, built from its strategies, queue and non-default plugins.

    `strategy` is the name of the strategy in use; by default the one that the cluster was started with.
    """
    mover = registry.configured_rebalance_strategy
    movers = [mover.name] if mover else []
    queues = [hook.plugin for hook in registry.hooks.queues]
    # A default plugin is loaded under an alias if a user's file has taken its name.
    defaults = [alias if alias in registry.hooks.plugins else name for alias, name in DEFAULT_ALIASES.items()]
    unnamed = {*defaults, *queues, *registry.disabled}
    plugins = [name for name in registry.hooks.plugins if name not in unnamed]
    return format_arm_name([strategy or registry.initial.name, *queues], [*movers, *plugins], settings or {})
