"""Log lines in the format of a Docker Engine."""

import pytest

from swarmlab import api
from swarmlab.formats.docker_json.logs import PIECE_BYTES, format_line, frame, parse_line, piece_end

MESSAGE = api.LogMessage(
    context=api.LogContext(service_id="s1", node_id="n1", task_id="t1"),
    timestamp=api.Instant(86_400 * api.SECOND + 5),
    stream=api.LogStream.LOG_STREAM_STDERR,
    data=b"two words\n",
    attrs=(api.LogAttr("team", "red, blue"),),
)
STAMP = b"1970-01-02T00:00:00.000000005Z "
DETAILS = b"com.docker.swarm.node.id=n1,com.docker.swarm.service.id=s1,com.docker.swarm.task.id=t1,team=red%2C+blue "


def test_a_frame_has_its_stream_and_length() -> None:
    assert frame(2, b"x" * 258) == b"\2\0\0\0\0\0\1\2" + b"x" * 258


def test_a_line_with_time_and_origin_is_written_and_read() -> None:
    line = STAMP + DETAILS + MESSAGE.data
    assert format_line(MESSAGE, timestamps=True, details=True) == line
    assert format_line(MESSAGE, timestamps=False, details=False) == MESSAGE.data
    assert parse_line(MESSAGE.stream, line, details=True) == MESSAGE


def test_a_time_may_have_a_zone_or_be_missing() -> None:
    zoned = parse_line(MESSAGE.stream, b"1970-01-02T01:00:00.000000005+01:00 a b", details=False)
    assert (zoned.timestamp, zoned.data) == (MESSAGE.timestamp, b"a b")
    assert parse_line(MESSAGE.stream, b"a b", details=True) == api.LogMessage(stream=MESSAGE.stream, data=b"a b")


@pytest.mark.parametrize("head", [STAMP, STAMP + DETAILS], ids=["time", "time and origin"])
def test_a_piece_ends_with_its_line_or_when_it_is_full(head: bytes) -> None:
    details = head != STAMP
    assert piece_end(b"old\n" + head + b"a\nb\n", 4, details=details) == 4 + len(head) + 2
    assert piece_end(head + b"x" * PIECE_BYTES + b"y\n", 0, details=details) == len(head) + PIECE_BYTES
    assert piece_end(head + b"x" * (PIECE_BYTES - 1), 0, details=details) == 0
    assert piece_end(head[:-1], 0, details=details) == 0
