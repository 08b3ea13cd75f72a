"""The parser for each type of a service's settings. Flags and stack files use the same one."""

from collections.abc import Callable, Mapping

from swarmlab.formats.notation.numbers import count, cpus, integer, memory, ratio, span
from swarmlab.settings import SettingType

#: {type: parser of a value}; others are texts.
PARSERS: Mapping[SettingType, Callable[[str], object]] = {
    SettingType.COUNT: count,
    SettingType.INTEGER: integer,
    SettingType.RATIO: ratio,
    SettingType.DURATION: span,
    SettingType.MEMORY: memory,
    SettingType.CPUS: cpus,
}
