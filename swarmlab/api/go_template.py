"""Templates of specs, in the language of Go's text/template.

It has fields, variables, pipelines, `if`, `with`, `range`, comments, `{{- -}}` and the functions of `FUNCTIONS`.
Managers check templates with the code that expands them on the nodes.
"""

import json
import operator
import re
from collections import ChainMap
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from inspect import signature
from typing import Any, NamedTuple
from urllib.parse import quote_plus

_ACTION = re.compile(
    r"(?P<left>\s*\{\{-(?=\s)|\{\{)"
    r"(?P<body>(?:/\*.*?\*/|\"(?:[^\"\\]|\\.)*\"|`[^`]*`|[^\"`])*?)"
    r"(?P<right>(?<=\s)-\}\}\s*|\}\})",
    re.DOTALL,
)
_COMMENT = re.compile(r"\s*/\*.*\*/\s*", re.DOTALL)
_TOKEN = re.compile(
    r"(?P<space>\s*)(?:"
    r'(?P<text>"(?:[^"\\]|\\.)*"|`[^`]*`)'
    r"|(?P<number>[-+]?\d+\b)"
    r"|(?P<variable>\$\w*)"
    r"|(?P<field>(?:\.[^\W\d]\w*)+)"
    r"|(?P<name>[^\W\d]\w*)"
    r"|(?P<mark>:=|\S))"
)
_VERB = re.compile(r"%([-+ 0#]*\d*(?:\.\d+)?)(.)", re.DOTALL)
_ESCAPE = re.compile(r"\\(.)", re.DOTALL)
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r"}
_CONSTANTS = {"true": True, "false": False, "nil": None}


class TemplateError(ValueError):
    """A template is invalid, uses something that is not supported, or does not fit its data.

    `action` is the text between the braces, for the place of the error.
    """

    def __init__(self, message: str, action: str = "") -> None:
        super().__init__(message)
        self.action = action


class TemplateLabels(dict[str, str]):
    """Labels as data of a template: one that does not exist is an empty text."""

    def __missing__(self, key: str) -> str:
        return ""


#: The fields of each task. Source: SwarmKit `template/context.go`.
_ANY_TASK = {
    "Service": {"ID": "x", "Name": "x", "Labels": TemplateLabels(x="x")},
    "Node": {"ID": "x", "Hostname": "x", "Platform": {"OS": "x", "Architecture": "x"}},
    "Task": {"ID": "x", "Name": "x", "Slot": "x"},
}


class TemplateScope(NamedTuple):
    """The value of `.`, and the variables. `$` is the data of the whole template."""

    dot: Any
    variables: ChainMap[str, Any]
    #: Evaluate each block of `if` and `with`, to find all errors.
    is_check: bool = False

    def inner(self, dot: Any) -> TemplateScope:
        """Return the scope of a block."""
        return TemplateScope(dot, self.variables.new_child(), self.is_check)


Functions = Mapping[str, Callable[..., Any]]
Evaluate = Callable[[TemplateScope], Any]


class TemplateToken(NamedTuple):
    """A token of an action. `kind` is text, number, variable, field, name or mark."""

    kind: str
    text: str
    #: Whether it follows the last token without a space.
    attached: bool = False


class GoTemplate:
    """A parsed template. `functions` are added to `FUNCTIONS`.

    Raises `TemplateError` if the text is malformed or unsupported.
    """

    def __init__(self, text: str, functions: Functions | None = None) -> None:
        known = {**FUNCTIONS, **(functions or {})}
        self._pieces = iter([piece if isinstance(piece, str) else _Action(piece[0], known) for piece in _split(text)])
        with _limited_depth():
            self._evaluate, end = self._block()
        if end is not None:
            raise end.error(f"{end.word} without its beginning")

    def expand(self, data: Mapping[str, Any]) -> str:
        """Return the text for `data`. Raises `TemplateError` if the data lacks a value or a function fails."""
        with _limited_depth():
            return str(self._evaluate(TemplateScope(data, ChainMap({"$": data}))))

    def check(self) -> None:
        """Raise `TemplateError` if a task could not expand the template."""
        with _limited_depth():
            self._evaluate(TemplateScope(_ANY_TASK, ChainMap({"$": _ANY_TASK}), is_check=True))

    def _block(self) -> tuple[Evaluate, _Action | None]:
        """Parse up to `else`, `end` or the end of the text. Return the block, and the action that ends it."""
        parts: list[Evaluate] = []
        end = None
        for piece in self._pieces:
            if isinstance(piece, str):
                parts.append(_constant(piece))
            elif piece.word in ("else", "end"):
                end = piece
                break
            else:
                parts.append(self._control(piece) if piece.word in _CONTROLS else piece.output())
        return lambda scope: "".join([part(scope) for part in parts]), end

    def _control(self, action: _Action) -> Evaluate:
        """Parse an `if`, `with` or `range` with its blocks and its `end`."""
        word = action.next().text
        names = action.loop_variables() if word == "range" else []
        value = action.pipeline()
        action.finish()
        block, end = self._block()
        other = _constant("")
        if end is not None and end.word == "else":
            end.next()
            if end.word in ("if", "with"):  # it has the same `end`
                return _CONTROLS[word](value, names, block, self._control(end))
            end.finish()
            other, end = self._block()
        if end is None or end.word != "end":
            raise action.error(f"{word} without end")
        return _CONTROLS[word](value, names, block, other)


class _Action:
    """Parser of one action."""

    def __init__(self, body: str, functions: Functions) -> None:
        self._body = body
        self._functions = functions
        self._tokens = [
            TemplateToken(match.lastgroup or "", match[match.lastgroup or 0], not match["space"])
            for match in _TOKEN.finditer(body)
        ]
        self._place = 0
        if not self._tokens:
            raise self.error("the template is empty")

    @property
    def word(self) -> str:
        """The next token if it is a name, or ""."""
        token = self._peek()
        return token.text if token.kind == "name" else ""

    def error(self, why: str) -> TemplateError:
        return TemplateError(f"template {{{{{self._body}}}}}: {why}", self._body)

    def next(self) -> TemplateToken:
        """Return the next token and go on. At the end, it is an empty one."""
        token = self._peek()
        self._place += 1
        return token

    def finish(self) -> None:
        """Check that no token is left."""
        if self._peek().text:
            raise self.error(f"{self._peek().text!r} is not supported here")

    def output(self) -> Evaluate:
        """Parse an action that prints its value, or sets a variable."""
        name, sign = [*self._tokens, TemplateToken("", "")][:2]
        if name.kind == "variable" and sign.text in (":=", "="):
            self._place = 2
            value = self.pipeline()
            self.finish()
            return self._assignment(name.text, value, is_new=sign.text == ":=")
        value = self.pipeline()
        self.finish()
        return lambda scope: _text(value(scope))

    def loop_variables(self) -> list[str]:
        """Parse `$value :=` or `$key, $value :=`, if they are there."""
        marks = [token.text for token in self._tokens[self._place :]]
        if ":=" not in marks:
            return []
        names = marks[: marks.index(":=")]
        self._place += len(names) + 1
        return [name for name in names if name != ","]

    def pipeline(self) -> Evaluate:
        """Parse commands between `|`. Each gets the value of the last one as its last argument."""
        value = self._command(None)
        while self._peek().text == "|":
            self.next()
            value = self._command(value)
        return value

    def _assignment(self, name: str, value: Evaluate, *, is_new: bool) -> Evaluate:
        def assign(scope: TemplateScope) -> str:
            maps = scope.variables.maps if not is_new else scope.variables.maps[:1]
            target = next((one for one in maps if is_new or name in one), None)
            if target is None:
                raise self.error(f"no variable {name}")
            target[name] = value(scope)
            return ""

        return assign

    def _command(self, last: Evaluate | None) -> Evaluate:
        name = self.word
        if not name or name in _CONSTANTS:
            if last is not None:
                raise self.error("wanted after |: a function")
            return self._operand()
        self.next()
        if name not in self._functions:
            raise self.error(f"{name} is not supported; functions: {', '.join(sorted(self._functions))}")
        function = self._functions[name]
        arguments = []
        while self._peek().text not in ("", ")", "|"):
            arguments.append(self._operand())
        if last is not None:
            arguments.append(last)
        try:
            signature(function).bind(*arguments)
        except TypeError as error:
            raise self.error(f"{name} with {len(arguments)} arguments is not supported") from error

        def call(scope: TemplateScope) -> Any:
            try:
                return function(*[argument(scope) for argument in arguments])
            except (TypeError, ValueError, LookupError) as error:
                raise self.error(f"{name}: {error}") from error

        return call

    def _operand(self) -> Evaluate:
        token = self.next()
        value: Evaluate
        match token.kind, token.text:
            case "text", text:
                constant = text[1:-1] if text[0] == "`" else _ESCAPE.sub(lambda m: _ESCAPES.get(m[1], m[1]), text[1:-1])
                return _constant(constant)
            case "number", text:
                return _constant(int(text))
            case "name", text if text in _CONSTANTS:
                return _constant(_CONSTANTS[text])
            case "mark", "(":
                value = self.pipeline()
                if self.next().text != ")":
                    raise self.error("'(' without ')'")
            case "mark", ".":
                return lambda scope: scope.dot
            case "variable", name:
                value = self._variable(name)
            case "field", text:
                return self._member(lambda scope: scope.dot, text, text)
            case _:
                raise self.error(f"{token.text!r} is not supported here" if token.text else "an operand is missing")
        if self._peek().kind == "field" and self._peek().attached:
            path = self.next().text
            return self._member(value, path, token.text + path)
        return value

    def _variable(self, name: str) -> Evaluate:
        def read(scope: TemplateScope) -> Any:
            if name not in scope.variables:
                raise self.error(f"no variable {name}")
            return scope.variables[name]

        return read

    def _member(self, value: Evaluate, path: str, shown: str) -> Evaluate:
        def read(scope: TemplateScope) -> Any:
            found = value(scope)
            for key in path[1:].split("."):
                if not isinstance(found, Mapping):
                    raise self.error(f"no {key!r} in {shown}; there is: a string")
                try:
                    found = found[key]
                except KeyError:
                    raise self.error(f"no {key!r} in {shown}; there is: {', '.join(sorted(found))}") from None
            return found

        return read

    def _peek(self) -> TemplateToken:
        return self._tokens[self._place] if self._place < len(self._tokens) else TemplateToken("", "")


@contextmanager
def _limited_depth() -> Iterator[None]:
    """Report blocks, brackets and pipelines that Python cannot evaluate as an error of the template."""
    try:
        yield
    except RecursionError:
        raise TemplateError("template: nested too deeply") from None


def _split(text: str) -> Iterator[str | tuple[str]]:
    """Yield the texts of a template, and the bodies of its actions as tuples."""
    end = 0
    for action in _ACTION.finditer(text):
        yield text[end : action.start()]
        if not _COMMENT.fullmatch(action["body"]):
            yield (action["body"],)
        end = action.end()
    if "{{" in text[end:]:
        raise TemplateError(f"template {text!r}: '{{{{' without '}}}}'")
    yield text[end:]


# Control structures


def _constant(value: Any) -> Evaluate:
    return lambda _: value


def _if(value: Evaluate, _names: list[str], block: Evaluate, other: Evaluate, *, sets_dot: bool = False) -> Evaluate:
    def evaluate(scope: TemplateScope) -> Any:
        found = value(scope)
        parts = []
        if found or scope.is_check:
            parts.append(block(scope.inner(found if sets_dot else scope.dot)))
        if not found or scope.is_check:
            parts.append(other(scope.inner(scope.dot)))
        return "".join(parts)

    return evaluate


def _range(value: Evaluate, names: list[str], block: Evaluate, other: Evaluate) -> Evaluate:
    def evaluate(scope: TemplateScope) -> Any:
        found = value(scope)
        if not isinstance(found, Mapping | list):
            raise TemplateError(f"template {{{{range}}}}: {found!r}, wanted: a list or a map")
        out = []
        for key, item in sorted(found.items()) if isinstance(found, Mapping) else enumerate(found):
            inner = scope.inner(item)
            inner.variables.update(zip(reversed(names), (item, key), strict=False))
            out.append(block(inner))
        return "".join(out) if out else other(scope)

    return evaluate


_CONTROLS: Mapping[str, Callable[[Evaluate, list[str], Evaluate, Evaluate], Evaluate]] = {
    "if": _if,
    "with": partial(_if, sets_dot=True),
    "range": _range,
}


# Functions


def _text(value: Any) -> str:
    """Return a value as Go prints it."""
    if value is None:
        return "<no value>"
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, Mapping):
        return f"map[{' '.join(f'{key}:{_text(item)}' for key, item in sorted(value.items()))}]"
    return str(value)


def _index(value: Any, *keys: Any) -> Any:
    for key in keys:
        if not isinstance(value, Mapping):
            raise TypeError("only maps have keys")
        value = value[key]
    return value


def _join(separator: Any, *texts: Any) -> str:
    if not all(isinstance(text, str) for text in (separator, *texts)):
        raise TypeError("wanted: strings")
    return str(separator).join(texts)


def _comparison(compare: Callable[[Any, Any], bool]) -> Callable[..., bool]:
    """Return the function that compares its first argument with any of the others."""

    def compare_any(first: Any, second: Any, *others: Any) -> bool:
        for other in (second, *others):
            if type(first) is not type(other):
                raise TypeError(f"{first!r} and {other!r} have different types")
        return any(compare(first, other) for other in (second, *others))

    return compare_any


def _printf(form: str, *values: Any) -> str:
    left = list(values)

    def convert(match: re.Match[str]) -> str:
        width, verb = match[1], match[2]
        if verb == "%":
            return "%"
        if not left:
            raise ValueError(f"no value for {match[0]}")
        value = left.pop(0)
        if verb in "sv":
            return f"%{width}s" % _text(value)
        if verb == "q":
            return f"%{width}s" % json.dumps(value, ensure_ascii=False)
        if verb == "d" and isinstance(value, int):
            return f"%{width}d" % value
        raise ValueError(f"{match[0]} is not supported for {value!r}")

    text = _VERB.sub(convert, form)
    if left:
        raise ValueError(f"{len(left)} values too many")
    return text


FUNCTIONS: Functions = {
    "and": lambda first, *others: next((value for value in (first, *others) if not value), (first, *others)[-1]),
    "or": lambda first, *others: next((value for value in (first, *others) if value), (first, *others)[-1]),
    "not": lambda value: not value,
    "eq": _comparison(operator.eq),
    "ne": _comparison(operator.ne),
    "lt": _comparison(operator.lt),
    "le": _comparison(operator.le),
    "gt": _comparison(operator.gt),
    "ge": _comparison(operator.ge),
    "html": lambda text: text.translate({38: "&amp;", 39: "&#39;", 60: "&lt;", 62: "&gt;", 34: "&#34;"}),
    "index": _index,
    "join": _join,
    "len": len,
    "print": lambda *values: "".join(map(_text, values)),
    "printf": _printf,
    "println": lambda *values: " ".join(map(_text, values)) + "\n",
    "slice": lambda text, *bounds: text[slice(*bounds)] if len(bounds) > 1 else text[bounds[0] :] if bounds else text,
    "urlquery": quote_plus,
}
