"""Docker's JSON of all kinds of specs."""

import hypothesis
import msgspec
import pytest
from api.test_wire import values_of
from hypothesis import HealthCheck, assume, given, settings

from swarmlab import api
from swarmlab.api.wire import codec
from swarmlab.formats.docker_json import format_time, from_json, parse_time, to_json


@pytest.mark.search(1)
@pytest.mark.parametrize("cls", [api.ServiceSpec, api.NodeSpec, api.SecretSpec, api.ConfigSpec])
def test_a_spec_that_is_sent_back_stays_equal(cls: type[api.Value], seed: int) -> None:
    """Clients read a spec, change a field, and send all of it back. Nothing else may change."""

    @hypothesis.seed(seed)
    @settings(max_examples=3, suppress_health_check=list(HealthCheck))
    @given(values_of(cls, codec(cls).message.DESCRIPTOR))
    def stays(spec: api.Value) -> None:
        sent = msgspec.json.encode(to_json(spec))
        # JSON has no infinite numbers, and the control API refuses them.
        assume(b"unknown" not in sent and b'"MaxFailureRatio":null' not in sent)
        unknown: dict[str, object] = {}
        returned = from_json(cls, msgspec.json.decode(sent), unknown=unknown)
        assert msgspec.json.encode(to_json(returned)) == sent
        assert not unknown

    stays()


@pytest.mark.parametrize(
    ("instant", "text"),
    [
        (None, "0001-01-01T00:00:00Z"),
        (1_700_000_000_000_000_000, "2023-11-14T22:13:20Z"),
        (1_700_000_000_120_000_000, "2023-11-14T22:13:20.12Z"),
        (1_700_000_000_000_000_001, "2023-11-14T22:13:20.000000001Z"),
    ],
)
def test_times_have_the_digits_that_they_need(instant: api.Instant | None, text: str) -> None:
    assert format_time(instant) == text


def test_both_forms_of_mount_options_are_shown() -> None:
    """Docker's clients write JSON. The workers of swarmlab also read the form of the mount command."""
    for options in ('[["noexec"],["uid","5"]]', "noexec,uid=5"):
        assert to_json(api.TmpfsOptions(options=options)) == {"Options": [["noexec"], ["uid", "5"]]}


@pytest.mark.parametrize(
    ("text", "instant"),
    [
        ("0001-01-01T00:00:00Z", None),
        ("2023-11-14T22:13:20.5Z", 1_700_000_000_500_000_000),
        ("2023-11-14T22:13:20.000000001Z", 1_700_000_000_000_000_001),
        ("2023-11-15T00:13:20+02:00", 1_700_000_000_000_000_000),
    ],
)
def test_times_are_read(text: str, instant: api.Instant | None) -> None:
    assert parse_time(text) == instant


@pytest.mark.parametrize("text", ["", "yesterday", "2023-11-14", "2023-11-14T22:13:20", "2023-13-14T22:13:20Z"])
def test_other_times_are_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"2023-11-14T22:13:20\.5Z|month"):
        parse_time(text)
