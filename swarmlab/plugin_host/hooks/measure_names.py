"""Validates the results of `swarmlab_measure`, and remembers the metric names seen so far."""

from swarmlab.plugin_host.calls.circuit_breaker import InvalidResult
from swarmlab.plugin_host.calls.result_forms import check_type
from swarmlab.plugin_host.hooks.validation import validate_metrics

#: Maximum number of distinct metric names per plugin. Each is a series in Prometheus and a row in reports.
MAX_MEASURES = 32


class MeasureNames:
    """The custom metric names of a host's plugins. A name may never change its plugin or its direction."""

    def __init__(self) -> None:
        #: {metric: which values are better, "lower", "higher" or ""}, and {metric: the plugin that reports it}.
        self.directions: dict[str, str] = {}
        self.plugins: dict[str, str] = {}

    def validate(self, given: object, nodes: int, plugin: str) -> dict[str, float]:
        """Return {name: value} of a result, and store its names. Raises InvalidResult."""
        numbers, directions = {}, {}
        for name, entry in check_type(given, dict).items():
            match entry:
                case [value, "lower" | "higher" as better]:
                    numbers[name], directions[name] = value, better
                case [*_]:
                    raise InvalidResult(f'gave {name!r:.60}: {entry!r:.60}, wanted (a number, "lower" or "higher")')
                case _:
                    numbers[name], directions[name] = entry, ""
        values = validate_metrics(numbers, nodes, plugin)
        for name, direction in directions.items():
            if self.plugins.get(name, plugin) != plugin:
                raise InvalidResult(f"gave {name}, as {self.plugins[name]} does; wanted another name")
            if (before := self.directions.get(name, direction)) != direction:
                raise InvalidResult(f"gave {name} the direction {direction!r}, wanted {before!r} as before")
        new = [name for name in values if name not in self.plugins]
        if (count := len(new) + [*self.plugins.values()].count(plugin)) > MAX_MEASURES:
            raise InvalidResult(
                f"has given {count} names, the last {new[-1]}; wanted at most {MAX_MEASURES}, the same in each call"
            )
        self.directions |= directions
        self.plugins |= dict.fromkeys(new, plugin)
        return values
