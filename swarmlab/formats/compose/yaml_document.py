"""YAML parser that keeps the line of each value, so that errors begin with FILE:LINE: KEY."""

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Literal, NamedTuple, get_args, get_type_hints

import yaml
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.yaml_limits import YamlLimitError, YamlLimits
from swarmlab.formats.compose.interpolation import interpolate
from swarmlab.formats.notation.errors import InvalidInput, UsageError, suggest_names
from swarmlab.formats.notation.key_values import read_text, split_words, words_of
from swarmlab.formats.notation.numbers import count, ratio
from swarmlab.formats.notation.paths import absolute_path

_TRUTHS = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}
_MERGE_TAG = "tag:yaml.org,2002:merge"
#: Octal digits of a mode that people use: the group may do no more than the owner, others no more than the group.
_SENSIBLE_MODE = re.compile("1?(?:7[0-7]{2}|[64][640][640]|5[540][540])")
_NULL_TAG = "tag:yaml.org,2002:null"


#: The name of a variable at the begin of a line of `.env`.
_ASSIGNMENT = re.compile(r"^[^\S\n]*(?:export\s+)?([A-Za-z_][A-Za-z0-9_]*)\s*[=:]", re.MULTILINE)


#: "unset": a variable is not set. "dotenv": only `.env` sets it. "documents": a file has several.
WarningCode = Literal["unset", "dotenv", "documents", "other"]


class FileWarning(NamedTuple):
    """A warning about the value at `key`, or about a whole file. The text begins with its place."""

    code: WarningCode
    key: str
    text: str


class _TabLoader(YamlLimits, yaml.SafeLoader):
    """PyYAML's loader that takes tabs for blanks, except as indentation (YAML 1.2, section 6.2)."""

    buffer: str
    pointer: int

    def scan_to_next_token(self) -> None:
        """Skip blanks, tabs, comments and line breaks."""
        super().scan_to_next_token()
        while self.peek() == "\t" and not self._is_indentation():
            self.forward()
            super().scan_to_next_token()

    def _is_indentation(self) -> bool:
        before = self.buffer[self.pointer - self.column : self.pointer]
        behind = self.buffer[self.pointer :].lstrip(" \t")[:1]
        return not self.flow_level and not before.strip(" \t\ufeff") and behind not in ("\r", "\n", "#", "\0", "")

    def scan_plain_spaces(self, indent: int, start_mark: yaml.Mark) -> Any:
        """Return the blanks and line breaks inside a plain text; tabs are kept."""
        length = 0
        while self.peek(length) in (" ", "\t"):
            length += 1
        blanks = self.prefix(length)
        if "\t" not in blanks:
            return super().scan_plain_spaces(indent, start_mark)
        self.forward(length)
        if self.peek() in "\r\n\x85\u2028\u2029":
            return super().scan_plain_spaces(indent, start_mark)
        return [blanks]


def _compose(name: str, text: str) -> list[yaml.Node]:
    """Parse one file to its documents, without the empty ones. Their marks have its name.

    Raises:
        InvalidInput: The text is not YAML, or exceeds a limit.
    """
    try:
        loader = _TabLoader(text)
        loader.name = name
        found: list[yaml.Node] = []
        while loader.check_node():
            found += filter(None, [loader.get_node()])
    except YamlLimitError as error:
        raise InvalidInput(f"{name}:{error.problem_mark.line + 1}: {error.problem}") from error
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        line = mark.line + 1 if mark else 1
        problem = " ".join(part for part in (error.context, error.problem) if part)
        if "'\\t'" in problem:
            problem += ": the line is indented with a tab, wanted: blanks"
        elif any("\xa0" in one for one in text.splitlines()[max(line - 2, 0) : line]):
            problem += ": there is a no-break space, wanted: blanks"
        raise InvalidInput(f"{name}:{line}: not YAML: {problem}") from error
    except (yaml.YAMLError, UnicodeError) as error:
        raise InvalidInput(f"{name}: not YAML: {error}") from error
    return [node for node in found if node.tag != _NULL_TAG]


class YamlDocument:
    """A YAML file with its name, the folder for relative paths, variables, and warnings."""

    def __init__(self, name: str, text: str, base: Path, variables: Mapping[str, str]) -> None:
        self.name = name
        self.base = base
        self.variables = variables
        #: Names of the files: this one, and those that are laid over it.
        self.files = [name]
        self.warnings: list[FileWarning] = []
        self._root = self._read_first_document(name, text)
        #: Variables that the file uses and that only `.env` sets.
        self._only_in_dotenv: dict[str, None] = {}
        self._dotenv: frozenset[str] | None = None

    def _read_first_document(self, name: str, text: str) -> yaml.Node | None:
        """Return the first document of a file, the only one that docker reads; None if the file is empty."""
        documents = _compose(name, text)
        if len(documents) > 1:
            self.warn(
                documents[1].start_mark,
                "",
                "ignored from here on: only the first document of a file is read",
                "documents",
            )
        return documents[0] if documents else None

    def root(self) -> Section:
        """Return the whole file as a mapping."""
        if self._root is None:
            raise InvalidInput(f"{self.name}: empty, wanted: a mapping with services")
        return Section(self, self._root, "")

    def merge(self, name: str, text: str, merge: Callable[[Section, Section], yaml.Node]) -> None:
        """Replace the content by the result of `merge` for it and for another file."""
        other = self._read_first_document(name, text)
        self.files.append(name)
        if other is not None:
            self._root = other if self._root is None else merge(self.root(), Section(self, other, ""))

    def rewrite(self, change: Callable[[Section], yaml.Node]) -> None:
        """Replace the content by the result of `change` for it."""
        self._root = change(self.root())

    def error(self, mark: yaml.Mark, key: str, message: str) -> InvalidInput:
        """Return an error with the place in the file."""
        return InvalidInput(self._at(mark, key, message))

    def warn(self, mark: yaml.Mark, key: str, message: str, code: WarningCode = "other") -> None:
        """Add a warning, once."""
        warning = FileWarning(code, key, self._at(mark, key, message))
        if warning not in self.warnings:
            self.warnings.append(warning)

    def _at(self, mark: yaml.Mark, key: str, message: str) -> str:
        return f"{mark.name}:{mark.line + 1}: {key}: {message}" if key else f"{mark.name}:{mark.line + 1}: {message}"

    def check_dotenv(self, text: str) -> None:
        """Remember the variables in `text` that are not set, although the file `.env` has them."""
        if self._dotenv is None:
            try:
                names = _ASSIGNMENT.findall(read_text(self.base / ".env", may_guess=True))  # Only for a warning.
            except InvalidInput:
                names = []
            self._dotenv = frozenset(names) - set(self.variables)
        if self._dotenv:
            used = re.findall(r"\$\{?([A-Za-z_][A-Za-z0-9_]*)", text.replace("$$", ""))
            self._only_in_dotenv.update(dict.fromkeys(name for name in used if name in self._dotenv))

    def dotenv_warnings(self) -> list[FileWarning]:
        """Return a warning if variables are only set in `.env`, which `docker stack deploy` does not read either."""
        if not self._only_in_dotenv:
            return []
        path = self.base / ".env"
        names = ", ".join(self._only_in_dotenv)
        return [
            FileWarning("dotenv", "", f"{path} is not read, but sets {names}; load it first: set -a; . {path}; set +a")
        ]


class Item:
    """A value of the file: scalar, list or mapping."""

    def __init__(self, document: YamlDocument, node: yaml.Node, key: str) -> None:
        self.document = document
        self.node = node
        #: Path of the value: `services.web.ports[0]`.
        self.key = key

    def error(self, message: str) -> InvalidInput:
        """Return an error about this value."""
        return self.document.error(self.node.start_mark, self.key, message)

    def warn(self, message: str) -> None:
        """Add a warning about this value."""
        self.document.warn(self.node.start_mark, self.key, message)

    @property
    def name(self) -> str:
        """The last key of the path."""
        return self.key.rpartition(".")[2]

    @property
    def file_number(self) -> int:
        """Place of the value's file among those that are laid over each other."""
        return self.document.files.index(self.node.start_mark.name)

    @property
    def is_mapping(self) -> bool:
        """Whether the value is a mapping."""
        return isinstance(self.node, yaml.MappingNode)

    @property
    def is_list(self) -> bool:
        """Whether the value is a list."""
        return isinstance(self.node, yaml.SequenceNode)

    @property
    def is_null(self) -> bool:
        """Whether the value is empty."""
        return isinstance(self.node, yaml.ScalarNode) and self.node.tag == _NULL_TAG

    @property
    def is_off(self) -> bool:
        """Whether the value is empty, `false` or 0, so that nothing is lost without it."""
        return self.is_null or self.node.value in ([], "", "false", "False", "0")

    def shape(self) -> str:
        """Return the kind of value for messages."""
        if self.is_mapping:
            return "a mapping"
        return "a list" if self.is_list else "nothing" if self.is_null else repr(self.node.value)

    def text(self) -> str:
        """Return a scalar as text, with the values of its variables."""
        if not isinstance(self.node, yaml.ScalarNode) or self.is_null:
            raise self.error(f"{self.shape()}, wanted: a string")
        if "$" in self.node.value:
            self.document.check_dotenv(self.node.value)

        def warn(name: str) -> None:
            self.document.warn(self.node.start_mark, self.key, f"variable {name} is not set and becomes empty", "unset")

        with self.errors():
            return interpolate(self.node.value, self.document.variables, warn)

    @contextmanager
    def errors(self) -> Iterator[None]:
        """Give the errors of parsers the place of this value."""
        try:
            yield
        except (ValueError, api.InvalidSpec, UsageError) as error:
            raise self.error(str(error)) from error

    def read[T](self, of: Callable[[str], T]) -> T:
        """Parse the scalar with `of`."""
        text = self.text()
        with self.errors():
            return of(text)

    def file_mode(self) -> int:
        """Return the mode of a file. A number is octal with a leading 0 or 0o, else decimal; a quoted text is octal."""
        text = self.text().replace("_", "")
        try:
            if getattr(self.node, "style", None) in ("'", '"') or re.fullmatch("0[0-7]+", text):
                return int(text, 8)
            mode = int(text, 0)
        except ValueError:
            raise self.error(f"{text!r}, wanted: octal digits such as 0444") from None
        if text.isdecimal() and _SENSIBLE_MODE.fullmatch(text):
            self.warn(f"{text} is decimal, so the mode is 0{mode:o}; for octal digits write 0{text}")
        return mode

    def word[T](self, known: Mapping[str, T], default: T) -> T:
        """Return the member of `known` that the value names, in any case, with - or _. An empty text is the default."""
        word = self.text()
        for form in (word.lower(), word.lower().replace("_", "-")):
            if form in known:
                return known[form]
        if word:
            raise self.error(f"{word!r}, wanted: {', '.join(known)}")
        return default

    def typed(self, hint: Any, default: Any) -> Any:
        """Return the value as the type of a field: `hint`, which may include None. `default`: for an empty word."""
        kind = next((part for part in get_args(hint) if type(None) in get_args(hint) and part is not type(None)), hint)
        if isinstance(kind, type) and issubclass(kind, api.OpenEnum):
            return self.word(words_of(kind), default)
        return _READERS[kind](self)

    def path(self) -> str:
        """Return the absolute path for a path; a relative one starts at the folder of the file."""
        return self.read(lambda text: absolute_path(text, self.document.base))

    def section(self) -> Section:
        """Return the value as a mapping."""
        return Section(self.document, self.node, self.key)

    def mapping_node(self) -> yaml.Node:
        """Return the node of the value, an empty mapping if the value is empty."""
        empty = yaml.MappingNode("tag:yaml.org,2002:map", [], self.node.start_mark, self.node.end_mark)
        return empty if self.is_null else self.node

    def parse[T](self, of: Callable[[Section], T], *, ignored: Collection[str] = ()) -> T:
        """Return the result of `of` for the value as a mapping, which may be empty.

        Keys that `of` does not read are an error, unless they are `ignored`.
        """
        section = Section(self.document, self.mapping_node(), self.key)
        found = of(section)
        section.finish(ignored=ignored)
        return found

    def entries(self) -> Iterator[tuple[str, Item]]:
        """Yield the keys of a mapping with their values; none if the value is empty."""
        if not self.is_null:
            yield from self.section().entries()

    def items(self) -> list[Item]:
        """Return the items of a list."""
        if self.is_null:
            return []
        if not isinstance(self.node, yaml.SequenceNode):
            raise self.error(f"{self.shape()}, wanted: a list")
        return [Item(self.document, node, f"{self.key}[{place}]") for place, node in enumerate(self.node.value)]

    def each(self) -> list[Item]:
        """Return the items of a list, or the value itself."""
        return self.items() if self.is_list else [self]

    def texts(self) -> tuple[str, ...]:
        """Return the texts of a list of scalars, or of a single scalar."""
        return () if self.is_null else tuple(item.text() for item in self.each())

    def words(self) -> tuple[str, ...]:
        """Return the texts of a list, or the words of a single text, split as in a shell."""
        return self.texts() if self.is_list or self.is_null else self.read(split_words)

    def pairs(self) -> dict[str, str | None]:
        """Return a mapping of scalars, or a list of KEY=VALUE, as {key: value}; the value of a key alone is None."""
        if self.is_list:
            found: dict[str, str | None] = {}
            for item in self.items():
                key, sign, value = item.text().partition("=")
                if not key:
                    raise item.error(f"{item.text()!r}, wanted: KEY=VALUE")
                found[key] = value if sign else None
            return found
        if self.is_null:
            return {}
        if not self.is_mapping:
            raise self.error(f"{self.shape()}, wanted: a mapping, or a list of KEY=VALUE")
        return {key: None if item.is_null else item.text() for key, item in self.section().entries()}

    def labels(self) -> dict[str, str]:
        """Return the pairs; the value of a key alone is empty."""
        return {name: value or "" for name, value in self.pairs().items()}


class Section(Item):
    """A mapping of the file. `finish` reports unknown keys."""

    def __init__(self, document: YamlDocument, node: yaml.Node, key: str) -> None:
        super().__init__(document, node, key)
        if not isinstance(node, yaml.MappingNode):
            raise self.error(f"{self.shape()}, wanted: a mapping")
        self._entries = self._flat(node)
        self._read_keys: dict[str, None] = {}
        self._children: dict[str, Section] = {}

    def _flat(self, node: yaml.MappingNode) -> dict[str, tuple[yaml.Node, yaml.Node]]:
        """Return {key: (node of the key, value)}. Own keys override those that `<<` merges."""
        own: dict[str, tuple[yaml.Node, yaml.Node]] = {}
        sources: list[yaml.MappingNode] = []
        for key_node, value in node.value:
            mark = key_node.start_mark
            if key_node.tag == _MERGE_TAG:
                sources += value.value if isinstance(value, yaml.SequenceNode) else [value]
                if not all(isinstance(source, yaml.MappingNode) for source in sources):
                    raise self.document.error(mark, self._path("<<"), "wanted: another mapping to merge in")
                continue
            if not isinstance(key_node, yaml.ScalarNode):
                raise self.document.error(mark, self.key, "a key must be a string")
            if key_node.value in own:
                first = own[key_node.value][0].start_mark.line + 1
                raise self.document.error(mark, self._path(key_node.value), f"given twice, first in line {first}")
            own[key_node.value] = key_node, value
        merged: dict[str, tuple[yaml.Node, yaml.Node]] = {}
        for source in reversed(sources):  # the first one that has a key counts
            merged |= self._flat(source)
        return merged | own

    def _path(self, key: str) -> str:
        return f"{self.key}.{key}" if self.key else key

    def entries(self) -> Iterator[tuple[str, Item]]:
        """Yield all keys with their values. Here `x-` begins an ordinary name: the keys are chosen by the user."""
        for key, (_, node) in self._entries.items():
            yield key, self._item(key, node)

    def nodes(self) -> dict[str, tuple[yaml.Node, yaml.Node]]:
        """Return {key: (node of the key, value)}, with merged mappings."""
        return dict(self._entries)

    def _item(self, key: str, node: yaml.Node) -> Item:
        return Item(self.document, node, self._path(key))

    def __getitem__(self, key: str) -> Item:
        """Return the value of a key, also if it is absent or empty: then it is an empty list or mapping."""
        self._read_keys[key] = None
        absent = yaml.ScalarNode(_NULL_TAG, "", self.node.start_mark, self.node.end_mark)
        return self._item(key, self._entries[key][1] if key in self._entries else absent)

    def get(self, key: str) -> Item | None:
        """Return the value of a key; None if it is absent or empty."""
        item = self[key]
        return None if item.is_null else item

    def child(self, key: str) -> Section:
        """Return the mapping of a key, which may be absent or empty. `finish` checks its keys, too."""
        if key not in self._children:
            item = self[key]
            self._children[key] = Section(self.document, item.mapping_node(), item.key)
        return self._children[key]

    def at(self, path: str) -> Item | None:
        """Return the value at a path such as `deploy.resources.limits`; None if it is absent or empty."""
        first, _, rest = path.partition(".")
        return self.child(first).at(rest) if rest else self.get(first)

    def parse_at[T](self, key: str, of: Callable[[Section], T], *, ignored: Collection[str] = ()) -> T | None:
        """Parse the mapping of a key, as `parse` does; None if it is absent."""
        item = self.get(key)
        return item.parse(of, ignored=ignored) if item is not None else None

    def text_at(self, key: str) -> str:
        """Return the text of a key; empty if it is absent."""
        item = self.get(key)
        return item.text() if item is not None else ""

    def read_at[T](self, key: str, of: Callable[[str], T]) -> T | None:
        """Parse the scalar of a key with `of`; None if it is absent."""
        item = self.get(key)
        return item.read(of) if item is not None else None

    def fill[V: api.Value](self, value: V, *names: str, **keys: str) -> V:
        """Return `value` with the fields that this mapping has: `names` are fields and keys, `keys` is {field: key}.

        The type of a field decides how its value is read.
        """
        hints = get_type_hints(type(value))
        fields = {**dict.fromkeys(names, ""), **keys}
        given = {name: self.get(key or name) for name, key in fields.items()}
        found = {
            name: item.typed(hints[name], getattr(value, name)) for name, item in given.items() if item is not None
        }
        return replace(value, **found)

    def fill_at[V: api.Value](self, key: str, value: V, *names: str, **keys: str) -> V | None:
        """Return `value` with the fields that the mapping of a key has, as `fill` does; None if it is absent."""
        return self.parse_at(key, lambda section: section.fill(value, *names, **keys))

    def word_at[T](self, key: str, known: Mapping[str, T]) -> T | None:
        """Return the member of `known` that the value of a key names; None if it is absent or an empty text."""
        item = self.get(key)
        return item.word(known, None) if item is not None else None

    def refuse(self, reasons: Mapping[str, str]) -> None:
        """Raise an error if one of the keys in `reasons`, which may be paths, has a value."""
        for key, reason in reasons.items():
            item = self.at(key)
            if item is not None and not item.is_off:
                raise item.error(reason)

    def finish(self, *, ignored: Mapping[str, str] | Collection[str] = ()) -> None:
        """Add a warning for each key in `ignored`, which may have reasons; raise an error for unknown keys."""
        reasons = ignored if isinstance(ignored, Mapping) else {}
        for child in self._children.values():
            child.finish()
        for key, (key_node, value) in self._entries.items():
            if key in self._read_keys or key.startswith("x-"):
                continue
            path = self._path(key)
            if key not in ignored:
                hint = suggest_names(key, sorted({*self._read_keys, *ignored}))
                raise self.document.error(key_node.start_mark, path, f"unknown key{hint}")
            if not Item(self.document, value, path).is_off:
                reason = reasons.get(key) or "it has no effect in a swarm"
                self.document.warn(key_node.start_mark, path, f"ignored: {reason}")


def latest_values[T](
    items: Iterable[Item], parse: Callable[[Item], Sequence[T]], keys: Callable[[T], Collection[object]]
) -> list[T]:
    """Return the values of items without those that a later file replaces, and without the warnings about these.

    Args:
        items: From one or several keys.
        parse: Returns the values of an item.
        keys: Returns what a value shares with those that replace it.
    """
    read = []
    for item in items:
        count_before = len(item.document.warnings)
        values = parse(item)
        read.append((item, values, item.document.warnings[count_before:]))
    latest: dict[object, int] = {}
    for item, values, _ in read:
        for key in (key for value in values for key in keys(value)):
            latest[key] = max(latest.get(key, 0), item.file_number)
    found = []
    for item, values, warnings in read:
        kept = [value for value in values if all(latest[key] == item.file_number for key in keys(value))]
        if values and not kept:
            item.document.warnings = [each for each in item.document.warnings if each not in warnings]
        found += kept
    return found


def truth(text: str) -> bool:
    """Parse a boolean."""
    if text.lower() not in _TRUTHS:
        raise ValueError(f"{text!r}, wanted: true or false")
    return _TRUTHS[text.lower()]


#: {type of a field: function that reads its value}
_READERS: Mapping[Any, Callable[[Item], Any]] = {
    str: Item.text,
    bool: lambda item: item.read(truth),
    int: lambda item: item.read(count),
    float: lambda item: item.read(ratio),
    api.Duration: lambda item: item.read(api.parse_duration),
    tuple[str, ...]: Item.texts,
    Mapping[str, str]: Item.labels,
}
