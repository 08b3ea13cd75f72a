"""Tests of the rebalancer's settings as texts."""

import pytest

from swarmlab.api import MINUTE, Duration, Instant, InvalidSpec
from swarmlab.scheduling.rebalancer.settings import RebalancerSettings, format_settings, with_settings
from swarmlab.scheduling.rebalancer.state import RebalancerState
from swarmlab.serving.state_entries import to_entries, with_entries


def test_settings_are_read_as_they_are_shown() -> None:
    settings = with_settings(
        RebalancerSettings(), {"window": "1h30m", "hours": "22:00-06:00, 12:00-13:00", "mode": "plan", "arrivals": "2"}
    )
    assert (settings.window, settings.arrivals, settings.mode) == (Duration(90 * MINUTE), 2, "plan")
    assert with_settings(RebalancerSettings(), format_settings(settings)) == settings


@pytest.mark.parametrize(
    ("given", "why"),
    [
        ({"windw": "3"}, "there is no setting 'windw' of the rebalancer; did you mean window"),
        ({"window": "soon"}, "window: 'soon', wanted: a "),
        ({"window": "0s"}, "window: '0s', wanted: a duration of 1s or more"),
        ({"arrivals": "0"}, "arrivals: '0', wanted: a whole number from 1 on"),
        ({"mode": "off"}, "mode: 'off', wanted: auto, plan"),
        ({"hours": "22-6"}, "hours: '22-6', wanted: time ranges"),
        ({"hours": "10:00-10:00"}, "wanted: time ranges such as 22:00-06:00, each with an end"),
        ({"schedule": "25:00"}, "schedule: '25:00', wanted: times of day"),
    ],
)
def test_bad_settings_are_refused(given: dict[str, str], why: str) -> None:
    with pytest.raises(InvalidSpec, match=why):
        with_settings(RebalancerSettings(), given)


@pytest.mark.parametrize(
    ("hours", "minute", "is_open", "opens"),
    [
        ("22:00-06:00", 23 * 60, True, 22 * 60 + 24 * 60),
        ("22:00-06:00", 5 * 60 + 59, True, 22 * 60),
        ("22:00-06:00", 6 * 60, False, 22 * 60),
        ("12:00-13:00,15:00-16:00", 14 * 60, False, 15 * 60),
        ("", 3, True, None),
    ],
)
def test_hours_of_the_day(hours: str, minute: int, is_open: bool, opens: int | None) -> None:
    settings = with_settings(RebalancerSettings(), {"hours": hours})
    now = Instant(minute * MINUTE)
    assert settings.is_open(now) is is_open
    if opens is not None:
        assert settings.next_opening(now) == opens * MINUTE


@pytest.mark.parametrize("old", [{}, {"setting.return-wait": "4m"}])
@pytest.mark.parametrize(("wait", "stored"), [("", {}), ("0s", {"setting.return-wait": "0s"})])
def test_return_wait_is_stored_only_as_a_duration(old: dict[str, str], wait: str, stored: dict[str, str]) -> None:
    state = RebalancerState(settings=with_settings(RebalancerSettings(), {"return-wait": wait}))
    assert to_entries(state, old, "p") == stored
    assert with_entries(RebalancerState(), stored, "p") == state
