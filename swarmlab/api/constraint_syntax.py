"""The syntax of an expression about nodes, such as "node.labels.zone == a", in a constraint or an affinity term."""

import re

from swarmlab.api.errors import InvalidSpec

_KEY = re.compile(r"[a-z_][a-z0-9\-_.]+", re.IGNORECASE | re.ASCII)
_VALUE = re.compile(r"[a-z0-9:\-_\s.*()?+\[\]\\^$|/]+", re.IGNORECASE | re.ASCII)
_OPERATORS = ("==", "!=")


def split_constraint(text: str, subject: str) -> tuple[str, bool, str]:
    """Return the key, whether the operator is "==", and the value.

    Raises InvalidSpec, which names the `subject` and the position of the first mistake.
    Source: SwarmKit `manager/constraint/constraint.go`; "==" has priority over "!=".
    """

    def error_at(at: int, problem: str) -> InvalidSpec:
        return InvalidSpec(f"{subject} {text!r}, character {at + 1}: {problem}")

    for operator in _OPERATORS:
        at = text.find(operator)
        if at >= 0:
            break
    else:
        raise error_at(len(text), "expected == or != between a key and a value, found neither")
    left, right = text[:at], text[at + len(operator) :]
    key, value = left.strip(), right.strip()
    key_at = len(left) - len(left.lstrip())
    if not _KEY.fullmatch(key):
        offset = _first_invalid_index(_KEY, key, "ab")
        problem = (
            "expected a key such as node.labels.zone, found nothing" if not key else f"the key {key!r} is not valid"
        )
        raise error_at(key_at + offset, problem)
    value_at = at + len(operator) + len(right) - len(right.lstrip())
    if not _VALUE.fullmatch(value):
        problem = "expected a value, found nothing" if not value else f"the value {value!r} is not valid"
        raise error_at(value_at + _first_invalid_index(_VALUE, value, "a"), problem)
    return key, operator == "==", value


def _first_invalid_index(pattern: re.Pattern[str], text: str, tail: str) -> int:
    """Return the index of the first character that no valid text has there. `tail` completes a valid beginning."""
    for end in range(1, len(text) + 1):
        if not pattern.fullmatch(text[:end] + tail):
            return end - 1
    return 0
