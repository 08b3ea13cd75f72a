"""Variables in stack files: `$NAME`, `${NAME}`, `${NAME:-default}`, `${NAME:?message}`, `${NAME:+other}`."""

import re
from collections.abc import Callable, Mapping

_VARIABLE = re.compile(r"\$(?:(?P<escaped>\$)|(?P<name>[A-Za-z_][A-Za-z0-9_]*)|(?P<brace>\{)|(?P<lone>))")
#: In a default, only these forms have a meaning: a password hash such as `$2y$05$abc` is plain text.
_NESTED = re.compile(r"\$(?:(?P<escaped>\$)|(?P<brace>\{))")
_BRACE = re.compile(r"\$\$|\$\{|\}")
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
#: Defaults inside each other.
_MAX_DEPTH = 100
_OPERATORS = (":-", ":?", ":+", "-", "?", "+")


def interpolate(text: str, variables: Mapping[str, str], unset: Callable[[str], None]) -> str:
    """Return `text` with its variables replaced by their values; `$$` is a dollar sign.

    `unset` is called with the name of each variable that has no value and no default, and becomes empty.

    Raises:
        ValueError: The syntax is wrong, variables are nested too deeply, or a variable with `?` has no value.
    """
    return _replace(text, _VARIABLE, variables, unset)


def _replace(text: str, forms: re.Pattern[str], variables: Mapping[str, str], unset: Callable[[str], None]) -> str:
    found, end = [], 0
    while match := forms.search(text, end):
        found.append(text[end : match.start()])
        end = match.end()
        groups = match.groupdict()
        if groups["escaped"]:
            found.append("$")
        elif groups["brace"]:
            close = _closing(text, end)
            found.append(_braced(text[end:close], variables, unset))
            end = close + 1
        elif groups["name"]:
            found.append(_value(groups["name"], "", "", variables, unset))
        else:
            raise ValueError(f"{text!r}: a lone $, wanted: $NAME, ${{NAME}}, or $$ for the sign itself")
    return "".join([*found, text[end:]])


def _closing(text: str, start: int) -> int:
    """Return the index of the brace that closes the one before `start`; inner variables may have braces."""
    depth = 1
    for match in _BRACE.finditer(text, start):
        depth += {"${": 1, "}": -1}.get(match[0], 0)
        if depth == 0:
            return match.start()
        if depth > _MAX_DEPTH:
            raise ValueError(f"{text[:40]!r}...: variables nested too deeply")
    raise ValueError(f"{text!r}: ${{ without its closing brace")


def _braced(body: str, variables: Mapping[str, str], unset: Callable[[str], None]) -> str:
    match = _NAME.match(body)
    if match is None:
        raise ValueError(f"'${{{body}}}': no variable name after the brace")
    rest = body[match.end() :]
    operator = next((sign for sign in _OPERATORS if rest.startswith(sign)), "")
    if rest and not operator:
        raise ValueError(f"'${{{body}}}', wanted: ${{NAME}}, ${{NAME:-default}} or ${{NAME:?message}}")
    return _value(match[0], operator, rest[len(operator) :], variables, unset)


def _value(name: str, operator: str, word: str, variables: Mapping[str, str], unset: Callable[[str], None]) -> str:
    value = variables.get(name)
    there = value is not None and (bool(value) or not operator.startswith(":"))
    if operator.endswith("+"):
        return _replace(word, _NESTED, variables, unset) if there else ""
    if there and value is not None:
        return value
    if operator.endswith("?"):
        raise ValueError(f"required variable {name} is missing a value{': ' + word if word else ''}")
    if operator.endswith("-"):
        return _replace(word, _NESTED, variables, unset)
    unset(name)
    return ""
