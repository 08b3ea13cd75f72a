"""The built-in plugins. They use only `swarmlab.plugin`, as plugins of users do."""

from collections.abc import Mapping

from swarmlab.plugin import hookimpl

#: {plugin name: "module" or "module:object"}. Each module is imported at first use.
PLUGINS = {
    "affinity": "affinity",
    "calls": "calls:Calls",
    "cost": "cost",
    "decisions": "decisions:DECISIONS",
    "flapping": "flapping",
    "gang": "gang",
    "images": "images:Images",
    "power": "power",
    "prefer": "prefer",
    "quota": "quota",
    "sleep": "sleep",
    "speed": "speed",
    "usage_file": "usage_file",
    "usage_prometheus": "usage_prometheus:USAGE_PROMETHEUS",
    "zone": "zone",
}


@hookimpl
def swarmlab_register_plugins() -> Mapping[str, str]:
    """Return the built-in plugins."""
    return {name: f"{__name__}.{path}" for name, path in PLUGINS.items()}
