"""The dictionary that a hook receives as its `options` argument."""

from collections.abc import Mapping
from typing import Any


class PluginOptions(dict[str, Any]):
    """{"plugin.option": value} of all plugins in use. `plugin` may omit the "plugin." prefix of its own options."""

    __slots__ = ("_plugin",)

    def __init__(self, options: Mapping[str, Any], plugin: str) -> None:
        super().__init__(options)
        self._plugin = plugin

    def __missing__(self, key: str) -> Any:
        if key in self:
            return super().__getitem__(f"{self._plugin}.{key}")
        prefix = f"{self._plugin}."
        own = ", ".join(name.removeprefix(prefix) for name in self if name.startswith(prefix)) or "none"
        raise KeyError(f"there is no option {key}; swarmlab_add_options of {self._plugin} gives: {own}")

    def __contains__(self, key: object) -> bool:
        return super().__contains__(key) or super().__contains__(f"{self._plugin}.{key}")

    def get(self, key: str, default: Any = None, /) -> Any:
        return self[key] if key in self else default
