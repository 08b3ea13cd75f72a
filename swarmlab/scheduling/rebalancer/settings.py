"""Settings of the rebalancer, and their conversion from and to strings."""

import re
from collections.abc import Callable, Mapping
from difflib import get_close_matches
from typing import Any, NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import format_duration, parse_duration
from swarmlab.plugin.move_rules import (
    JOBS,
    NODE_ADDRESS,
    ONE_REPLICA,
    UNKNOWN_IMAGE,
    UNPINNED_IMAGE,
    VOLUMES,
    MoveRules,
    split_list,
)

DAY = api.Duration(24 * api.HOUR)
#: A Kubernetes node is usually added for certain pods. Automatic moves avoid it for this long, so those pods arrive
#: first.
NEW_NODE_WAIT = api.Duration(10 * api.MINUTE)
AUTO, TRIAL, PLAN = "auto", "trial", "plan"
_CLOCK = re.compile(r"([01][0-9]|2[0-3]):([0-5][0-9])")
_SHARED = re.compile(r"/+[^/].*|[a-zA-Z0-9][a-zA-Z0-9_.-]*")


class RebalancerSettings(api.Value, frozen=True, kw_only=True):
    """Limits, times and mode of the rebalancer. They are saved in the store, so a new leader has them too."""

    #: "auto": triggers lead to moves; "trial": to plans that are only logged; "plan": only requests lead to moves;
    #: empty: "auto" if the cluster was started with a rebalance strategy.
    mode: str = ""
    #: Move budgets: the length of the sliding window, and the maximum moves within it for the whole cluster, for one
    #: service, and to or from one node.
    window: api.Duration = api.Duration(10 * api.MINUTE)
    cluster_moves: int = 100
    service_moves: int = 50
    node_moves: int = 50
    #: The most moves under way to one node at a time.
    arrivals: int = 5
    #: After a move, a slot is not moved again for this long.
    cooldown: api.Duration = api.Duration(10 * api.MINUTE)
    #: A task is moved only once it is this old.
    min_age: api.Duration = api.Duration(5 * api.SECOND)
    #: A slot does not return to a node within this time after it was moved away from there.
    no_return: api.Duration = api.HOUR
    #: Halt the rebalancer after this many oscillating plans, or this many plans in a row with a failed move.
    halt_after: int = 3
    #: Minimum time from one plan to the next if only tasks or services have changed ("drift").
    drift: api.Duration = api.Duration(5 * api.MINUTE)
    #: A flapping node that stays ready for this long is no longer flapping.
    stable: api.Duration = api.MINUTE
    #: Times of day, UTC, at which a plan is always made: "02:00,14:30".
    schedule: str = ""
    #: Time ranges of the day, UTC, in which automatic plans are allowed: "22:00-06:00"; empty: always.
    hours: str = ""
    #: Move running tasks automatically so that pending tasks fit, also in the mode "plan".
    make_room: bool = False
    #: Cluster-wide values of the service labels `MoveRules.ALLOW` and `MoveRules.SHARED`, as comma-separated lists.
    allow: str = ""
    shared: str = ""
    #: Automatic plans move only services with the label `swarmlab.rebalance=auto`.
    only_labelled: bool = False
    #: Automatic plans move no task to a node for this long after it has joined or returned. None: no wait, except that
    #: new Kubernetes nodes wait `NEW_NODE_WAIT`.
    return_wait: api.Duration | None = None

    def find_mode(self, *, has_proposers: bool) -> str:
        """Return the mode. If it is not set, it is "auto" if a strategy or plugin moves tasks."""
        return self.mode or (AUTO if has_proposers else PLAN)

    def is_open(self, now: api.Instant) -> bool:
        """Return whether automatic plans are allowed at this time of day."""
        time = now % DAY
        return not self.hours or any(_within(time, time_range) for time_range in parse_time_ranges(self.hours))

    def next_opening(self, now: api.Instant) -> api.Instant:
        """Return when the next of the allowed time ranges (`hours`) starts, after `now`."""
        return min(_next(now, start) for start, _ in parse_time_ranges(self.hours))

    def next_scheduled(self, now: api.Instant) -> api.Instant | None:
        """Return the next time of the schedule after `now`; None without a schedule."""
        return min((_next(now, time) for time in parse_times(self.schedule)), default=None)


class _SettingFormat(NamedTuple):
    """Parser and formatter of one kind of setting."""

    parse: Callable[[str], Any]
    format: Callable[[Any], str]


def parse_times(text: str) -> tuple[int, ...]:
    """Parse times of day such as "02:00,14:30" into nanoseconds since midnight.

    Raises:
        InvalidSpec: The text is not valid.
    """
    return tuple(_time(part, text, "times of day such as 02:00,14:30") for part in text.split(",") if part)


def parse_time_ranges(text: str) -> tuple[tuple[int, int], ...]:
    """Parse "22:00-06:00,12:00-13:00" into (start, end) in nanoseconds since midnight. An end may be on the next day.

    Raises:
        InvalidSpec: The text is not valid.
    """
    wanted = "time ranges such as 22:00-06:00"
    found = []
    for part in text.split(","):
        if part:
            start, _, end = part.partition("-")
            found.append((_time(start, text, wanted), _time(end, text, wanted)))
            if found[-1][0] == found[-1][1]:
                raise api.InvalidSpec(f"{text!r}, wanted: {wanted}, each with an end that is not its start")
    return tuple(found)


def _time(text: str, whole: str, wanted: str) -> int:
    match = _CLOCK.fullmatch(text.strip())
    if match is None:
        raise api.InvalidSpec(f"{whole!r}, wanted: {wanted} (UTC)")
    return int(match[1]) * api.HOUR + int(match[2]) * api.MINUTE


def _within(time: int, time_range: tuple[int, int]) -> bool:
    start, end = time_range
    return start <= time < end if start < end else not end <= time < start


def _next(now: api.Instant, time: int) -> api.Instant:
    at = now - now % DAY + time
    return api.Instant(at if at > now else at + DAY)


def _checked(parse: Callable[[str], object]) -> Callable[[str], str]:
    def read(text: str) -> str:
        parse(text)
        return ",".join(part.strip() for part in text.split(",") if part.strip())

    return read


def _mode(text: str) -> str:
    if text not in (AUTO, TRIAL, PLAN, ""):
        wanted = f"{AUTO}, {PLAN}, {TRIAL}, or nothing for what the cluster was started with"
        raise api.InvalidSpec(f"{text!r}, wanted: {wanted}")
    return text


def _check_allowances(text: str) -> None:
    for word in split_list(text):
        if word not in (ONE_REPLICA, UNKNOWN_IMAGE, UNPINNED_IMAGE):
            needs_label = word in (VOLUMES, JOBS, NODE_ADDRESS)
            hint = f"; only the label {MoveRules.ALLOW} of a service allows that" if needs_label else ""
            raise api.InvalidSpec(f"{word!r}, wanted: {ONE_REPLICA}, {UNKNOWN_IMAGE} or {UNPINNED_IMAGE}{hint}")


def _check_shared(text: str) -> None:
    for word in split_list(text):
        if not _SHARED.fullmatch(word):
            raise api.InvalidSpec(
                f"{word!r}, wanted: the absolute path of a directory below /, or the name of a volume"
            )


def _flag(text: str) -> bool:
    if text not in ("true", "false"):
        raise api.InvalidSpec(f"{text!r}, wanted: true or false")
    return text == "true"


def _number(least: int) -> Callable[[str], int]:
    def read(text: str) -> int:
        if not text.isascii() or not text.isdigit() or int(text) < least or len(text) > 9:
            raise api.InvalidSpec(f"{text!r}, wanted: a whole number from {least} on")
        return int(text)

    return read


def _duration(least: api.Duration) -> Callable[[str], api.Duration]:
    def read(text: str) -> api.Duration:
        duration = parse_duration(text)
        if duration < least:
            raise api.InvalidSpec(f"{text!r}, wanted: a duration of {format_duration(least)} or more")
        return duration

    return read


_KINDS: Mapping[str, _SettingFormat] = {
    "mode": _SettingFormat(_mode, str),
    "window": _SettingFormat(_duration(api.SECOND), format_duration),
    **{name: _SettingFormat(_number(0), str) for name in ("cluster-moves", "service-moves", "node-moves")},
    "arrivals": _SettingFormat(_number(1), str),
    **{
        name: _SettingFormat(_duration(api.Duration(0)), format_duration)
        for name in ("cooldown", "min-age", "no-return")
    },
    "halt-after": _SettingFormat(_number(1), str),
    **{name: _SettingFormat(_duration(api.SECOND), format_duration) for name in ("drift", "stable")},
    "schedule": _SettingFormat(_checked(parse_times), str),
    "hours": _SettingFormat(_checked(parse_time_ranges), str),
    **{name: _SettingFormat(_flag, lambda flag: str(flag).lower()) for name in ("make-room", "only-labelled")},
    "allow": _SettingFormat(_checked(_check_allowances), str),
    "shared": _SettingFormat(_checked(_check_shared), str),
    "return-wait": _SettingFormat(
        lambda text: _duration(api.Duration(0))(text) if text else None,
        lambda wait: "" if wait is None else format_duration(wait),
    ),
}
#: Names of all settings, in the order in which they are shown.
KEYS = tuple(_KINDS)


def with_settings(settings: RebalancerSettings, given: Mapping[str, str]) -> RebalancerSettings:
    """Return the settings with the values in `given` parsed and applied, such as {"window": "5m"}.

    Raises:
        InvalidSpec: A setting does not exist, or its value is not valid.
    """
    values: dict[str, Any] = {}
    for key, text in given.items():
        kind = _KINDS.get(key)
        if kind is None:
            near = get_close_matches(key, KEYS, n=2)
            hint = api.did_you_mean(near)
            raise api.InvalidSpec(f"there is no setting {key!r} of the rebalancer{hint}; there are: {', '.join(KEYS)}")
        try:
            values[key.replace("-", "_")] = kind.parse(text)
        except api.InvalidSpec as error:
            raise api.InvalidSpec(f"{key}: {error}") from error
    return replace(settings, **values)


def format_settings(settings: RebalancerSettings) -> dict[str, str]:
    """Return {setting: its value as text}, as `with_settings` reads it."""
    return {key: kind.format(getattr(settings, key.replace("-", "_"))) for key, kind in _KINDS.items()}


def show_settings(settings: RebalancerSettings) -> dict[str, str]:
    """Return the settings as strings for the status output, where an unset `return-wait` is shown as zero."""
    return format_settings(replace(settings, return_wait=settings.return_wait or 0))
