"""List of strategies and plugins, with the faults of those in use."""

import inspect
from collections.abc import Collection, Iterable, Mapping
from typing import Any

from swarmlab import api
from swarmlab.plugin.strategy import API, Strategy
from swarmlab.plugin_host.calls.circuit_breaker import CircuitBreaker
from swarmlab.plugin_host.discovery.loading import Catalog, is_file, load_offers
from swarmlab.plugin_host.discovery.registry import PluginRegistry
from swarmlab.plugin_host.hooks.hook_implementations import hooks_of
from swarmlab.plugin_host.hooks.validation import constructor_parameters, format_version

#: The methods of a strategy that the plugin list shows as its hooks.
METHODS = ("score", "place", "rebalance", "score_removals")


def list_strategies(registry: PluginRegistry) -> tuple[api.StrategyInfo, ...]:
    """Return all strategies that can be selected by name."""
    active = registry.strategy
    return tuple(
        api.StrategyInfo(
            name=name,
            origin=origin,
            summary=(inspect.getdoc(cls) or "").partition("\n")[0],
            parameters={key: str(value) for key, value in constructor_parameters(cls, origin).items()},
            rebalances=cls.rebalance is not Strategy.rebalance,
            active=name == active.name,
            formula=active.formula() if name == active.name else "",
        )
        for name, (cls, origin) in sorted(registry.classes().items())
    )


def list_plugins(
    catalog: Catalog,
    initial: Mapping[str, tuple[type[Strategy], str]] | None = None,
    strategies: Collection[Strategy] = (),
    plugins: Mapping[str, Any] | None = None,
    breakers: Iterable[CircuitBreaker] = (),
) -> tuple[api.PluginInfo, ...]:
    """Return a row for each strategy, each plugin, and each module that could not be loaded.

    Args:
        catalog: Installed strategies and plugins.
        initial: {name: (class, origin)} of the strategies that the host was started with.
        strategies: Strategies in use.
        plugins: {name: module or object} of the plugins in use.
        breakers: Circuit breakers of the strategies and plugins in use.
    """
    used = {strategy.name for strategy in strategies}
    own = {name: _to_offer(name, plugin, catalog) for name, plugin in (plugins or {}).items()}
    loaded, broken = load_offers(catalog.strategies)
    others, broken_plugins = load_offers(catalog.plugins)
    records: dict[str, list[api.HookFaults]] = {}
    for breaker in breakers:
        records.setdefault(breaker.plugin, []).append(
            api.HookFaults(
                hook=breaker.hook,
                state=breaker.state,
                faults=breaker.faults,
                error=breaker.error,
                at=breaker.at,
                until=breaker.blocked_until,
            )
        )
    rows = [
        api.PluginInfo(
            name=name,
            kind="strategy",
            hooks=tuple(hook for hook in METHODS if getattr(cls, hook) is not getattr(Strategy, hook)),
            api=format_version(cls.api),
            origin=origin,
            in_use=name in used,
            faults=tuple(record for record in records.get(name, ()) if not record.hook.startswith("swarmlab_")),
        )
        for name, (cls, origin) in sorted({**loaded, **(initial or {})}.items())
    ]
    rows += [
        api.PluginInfo(
            name=name,
            kind="plugin",
            hooks=hooks_of(plugin),
            api=format_version(getattr(plugin, "api", API)),
            origin=origin,
            in_use=name in own,
            faults=tuple(record for record in records.get(name, ()) if record.hook.startswith("swarmlab_")),
        )
        for name, (plugin, origin) in sorted({**others, **own}.items())
    ]
    for kind, points in (
        ("broken", {**catalog.broken, **broken, **broken_plugins}),
        ("left out", catalog.left_out),
    ):
        for point, why in points.items():
            name, _, origin = point.partition(" = ")
            rows.append(api.PluginInfo(name=name, kind=kind, origin=origin, error=why))
    return tuple(rows)


def _to_offer(name: str, plugin: Any, catalog: Catalog) -> tuple[Any, str]:
    """Return (plugin, origin) for a plugin in use, without mistaking a file for the installed plugin of its name."""
    offer, origin = catalog.plugins.get(name), _origin(plugin)
    return offer if offer and (offer[0] is plugin or not is_file(origin)) else (plugin, origin)


def _origin(plugin: Any) -> str:
    """Return the file or module of a plugin that is not in the catalog."""
    module = type(plugin).__module__ if not hasattr(plugin, "__file__") else ""
    return str(getattr(plugin, "__file__", "") or module)
