"""Parsing and formatting of quantities."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from swarmlab.api import (
    HOUR,
    MILLISECOND,
    MINUTE,
    SECOND,
    InvalidSpec,
    format_bytes,
    format_cpus,
    format_duration,
    format_generic_resources,
    generic_amount,
    generic_unit,
    parse_bytes,
    parse_cpus,
    parse_duration,
    parse_generic_resources,
)
from swarmlab.api.quantities import natural_sort_key


@pytest.mark.parametrize(
    ("text", "span"),
    [
        ("0", 0),
        ("0s", 0),
        ("1h30m", HOUR + 30 * MINUTE),
        ("500ms", 500 * MILLISECOND),
        ("1.5s", 1_500_000_000),
        (".5s", 500_000_000),
        ("1.s", SECOND),
        ("-2s", -2 * SECOND),
        ("+2s", 2 * SECOND),
        ("1us", 1_000),
        ("1\N{MICRO SIGN}s", 1_000),
        ("1\N{GREEK SMALL LETTER MU}s", 1_000),
        ("7ns", 7),
        ("1.9ns", 1),
        ("1m1m", 2 * MINUTE),
        ("0.000000001s", 1),
        ("2562047h", 2562047 * HOUR),
    ],
)
def test_durations_are_parsed_as_in_go(text, span):
    """Several numbers with units, fractions, and one sign at the start."""
    assert parse_duration(text) == span


@pytest.mark.parametrize(
    "text", ["", "1", "s", "1h 30m", "1d", "--1s", "1h-3m", "1e3s", "2562048h", "9" * 200 + "s", "\u0661s"]
)
def test_invalid_durations(text):
    """The error has the text and the expected form."""
    with pytest.raises(InvalidSpec, match="wanted: a span such as 1h30m"):
        parse_duration(text)


@pytest.mark.parametrize(
    ("span", "text"),
    [
        (0, "0s"),
        (HOUR, "1h"),
        (90 * MINUTE, "1h30m"),
        (HOUR + 5 * SECOND, "1h5s"),
        (1_500_000_000, "1.5s"),
        (500 * MILLISECOND, "500ms"),
        (1_500_000, "1.5ms"),
        (1_500, "1.5us"),
        (7, "7ns"),
        (-90 * SECOND, "-1m30s"),
    ],
)
def test_durations_are_formatted_briefly(span, text):
    """Without units that are zero, and without trailing zeros."""
    assert format_duration(span) == text


@given(st.integers(-(2**63) + 1, 2**63 - 1))
def test_durations_survive_a_round_trip(span):
    """The round trip is exact."""
    assert parse_duration(format_duration(span)) == span


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("0", 0),
        ("4096", 4096),
        ("1b", 1),
        ("1k", 1024),
        ("1kb", 1024),
        ("64 KB", 65536),
        ("512M", 512 * 2**20),
        ("512MiB", 512 * 2**20),
        ("1GiB", 2**30),
        ("1Gi", 2**30),
        ("1.5g", 3 * 2**29),
        ("2T", 2**41),
        ("1p", 2**50),
        (" 1m ", 2**20),
        ("3Ki", 3072),
        ("1e3", 1000),
        ("+1.5E1kb", 15360),
    ],
)
def test_sizes_are_powers_of_1024(text, size):
    """As in docker, also for units such as kB."""
    assert parse_bytes(text) == size


@pytest.mark.parametrize("text", ["", "M", "-1M", "1x", "1MM", "1 000", "8192p", "1e", "1e100", "1,5g", "9" * 200])
def test_invalid_sizes(text):
    """The error has the text."""
    with pytest.raises(InvalidSpec, match="wanted: a size"):
        parse_bytes(text)


@pytest.mark.parametrize(
    ("size", "text"),
    [(0, "0B"), (1023, "1023B"), (1024, "1KiB"), (512 * 2**20, "512MiB"), (3 * 2**29, "1.5GiB"), (-2048, "-2KiB")],
)
def test_sizes_are_formatted_in_the_largest_unit(size, text):
    assert format_bytes(size) == text


@given(st.integers(0, 9_999), st.integers(0, 4))
def test_short_sizes_survive_a_round_trip(count, power):
    """The round trip is exact for up to four digits."""
    size = count % 1024 * 1024**power
    assert parse_bytes(format_bytes(size)) == size


@pytest.mark.parametrize(
    ("text", "nano"),
    [
        ("2", 2_000_000_000),
        ("0.5", 500_000_000),
        (".25", 250_000_000),
        ("0.000000001", 1),
        ("0", 0),
        ("250m", 250_000_000),
        ("5e-1", 500_000_000),
        ("+1E+1", 10_000_000_000),
        ("3/4", 750_000_000),
    ],
)
def test_cpus_are_nano_cpus(text, nano):
    """The conversion is exact, without floats."""
    assert parse_cpus(text) == nano


@pytest.mark.parametrize(
    "text",
    ["", "two", "-1", "1e", "1e99", "1e-10", "1/3", "1/0", "1/-2", "0.0000000001", "9223372037", "9" * 200, "1.2.3"],
)
def test_invalid_cpus(text):
    """Words, signs and more than nine decimals are errors."""
    with pytest.raises(InvalidSpec, match=r"wanted: (a number of CPUs|at most 9223372036 CPUs)"):
        parse_cpus(text)


@given(st.integers(0, 2**63 - 1))
def test_cpus_survive_a_round_trip(nano):
    """The round trip is exact."""
    assert parse_cpus(format_cpus(nano)) == nano


def test_generic_resources_are_amounts_or_names():
    """A node may offer amounts of some kinds and named units of others. Kinds are sorted, names keep their order."""
    assert parse_generic_resources("gpu=u2, gpu=u1,fpga=4") == (
        generic_amount("fpga", 4),
        generic_unit("gpu", "u2"),
        generic_unit("gpu", "u1"),
    )
    assert parse_generic_resources(" ") == ()
    assert parse_generic_resources("gpu=3.0") == (generic_amount("gpu", 3),)


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        ("gpu", "KIND=NUMBER"),
        ("=2", "KIND=NUMBER"),
        ("gpu=", "KIND=NUMBER"),
        ("gpu=1=2", "KIND=NUMBER"),
        ("gpu=1,", "KIND=NUMBER"),
        ("gpu=1\nfpga=2", "in one line"),
        ("gpu=-1", "a number from 0 to"),
        ("tpu=1.5", "a whole number; .* such as tpu_any=500"),
        (f"gpu={2**63}", "a number from 0 to"),
        ("gpu=1,gpu=2", "one number for gpu"),
        ("gpu=1,gpu=u1", "either a number or names for gpu"),
        ("gpu=u1,gpu=u1", "each name of gpu once"),
    ],
)
def test_invalid_generic_resources(text, wanted):
    """Mixed forms, duplicates, negative numbers and other syntax errors."""
    with pytest.raises(InvalidSpec, match=f"wanted: .*{wanted}"):
        parse_generic_resources(text)


def test_generic_resources_survive_a_round_trip():
    text = "fpga=4,gpu=u1,gpu=u2"
    assert format_generic_resources(parse_generic_resources(text)) == text


def test_numbers_in_names_are_sorted_by_value() -> None:
    names = ["c9", "c10", "node-2", "node1", "node1a", "node02", "node10", "nodeb"]
    assert sorted(set(names), key=natural_sort_key) == names
