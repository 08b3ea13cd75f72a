"""Affinity terms as people write them: `apart("web", "db")`, or `service!=db domain=rack weight=10` in a label.

    term    = choice { "else" ( choice | "any" ) }
    choice  = subject ( "==" | "!=" ) value { option }
    subject = "service" | "service.labels.KEY" | "node.labels.KEY" | another key of constraints
    option  = "domain=" KEY | "max=" N | "weight=" N | ( "symmetric=" | "decides=" ) ( "yes" | "no" )

Blanks separate the words; a value with blanks needs double quotes. 'swarmlab help affinity' explains the meaning.
"""

import math
import re
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.constraint_syntax import split_constraint
from swarmlab.plugin.decisions import OWN, Term
from swarmlab.plugin.names import ServiceName
from swarmlab.plugin.objects import ServiceView

#: Prefix of service labels whose values are terms, each with its own name: "swarmlab.affinity.NAME".
AFFINITY_LABEL = "swarmlab.affinity."
#: Constraint keys of built-in node attributes. They are case-insensitive, unlike label names.
NODE_KEYS = ("node.id", "node.hostname", "node.ip", "node.role", "node.platform.os", "node.platform.arch")

_SERVICE_LABELS = "service.labels."
_NODE_LABELS = ("node.labels.", "engine.labels.")
_OPTIONS = ("domain", "max", "weight", "symmetric", "decides")
_TOKEN = re.compile(r'\s*(?:(?P<text>"[^"]*")|(?P<sign>==|!=|=)|(?P<word>[^\s=!"]+)|(?P<bad>\S))')
_UNQUOTED = re.compile(r'[^\s=!"]+')


def apart(service: str | ServiceView, other: str | ServiceView, *, by: str = "node", hard: bool = True) -> Term:
    """Return an anti-affinity term: the services share no node, or no value of the label `by`. Since plugin API 1.2.

    Name one service twice to separate its replicas. With `hard=False`, the term is a preference that takes precedence
    over the strategy.
    """
    owner, aim = to_service_text(service), to_service_text(other)
    return Term(
        owner=owner,
        service=OWN if aim == owner else aim,
        avoid=True,
        domain=to_node_key(by),
        hard=hard,
        decides=not hard,
    )


def together(service: str | ServiceView, other: str | ServiceView, *, by: str = "node", hard: bool = True) -> Term:
    """Return an affinity term: `service` runs only where `other` does. Since plugin API 1.2.

    The arguments are as for `apart`.
    """
    return replace(apart(service, other, by=by, hard=hard), avoid=False)


def to_service_text(service: object) -> str:
    """Return the full name of a service object, or a plain string unchanged. Raises InvalidSpec for other values."""
    name = service.name if isinstance(service, ServiceView) else service
    if not isinstance(name, str):
        raise api.InvalidSpec(f'a term is about {service!r:.60}, wanted one service, such as "web"')
    return name.full_name if isinstance(name, ServiceName) else name


def to_node_key(text: str) -> str:
    """Expand a short topology key or constraint: "zone" becomes "node.labels.zone", and "node" becomes "node.id"."""
    return (
        "node.id"
        if text.lower() == "node"
        else f"node.labels.{text}"
        if text and _is_short_label(text.lstrip())
        else text
    )


def parse_term(text: str) -> Term:
    """Parse a term from its label syntax. Raises InvalidSpec with the position of the first error."""
    return _Reader(text).term()


def format_term(term: Term) -> str:
    """Return a term in the label syntax that `parse_term` reads. Equal terms give equal strings."""
    chain = [term, *term.otherwise]
    words = []
    for number, choice in enumerate(chain):
        words += ["else", *_choice_words(choice)] if number else _choice_words(choice)
    if not term.hard:
        short = f"{term.weight:g}"
        words.append(f"weight={short if float(short) == term.weight else repr(term.weight)}")
    return " ".join([*words, "decides=yes"] if term.decides else words)


def affinity_terms(labels: Mapping[str, str]) -> dict[str, Term]:
    """Return {name: term} of the service labels that hold terms, by name. Raises InvalidSpec with the label's name."""
    found = {}
    for label in sorted(labels):
        if label.startswith(AFFINITY_LABEL):
            try:
                found[label.removeprefix(AFFINITY_LABEL)] = parse_label(labels[label])
            except api.InvalidSpec as error:
                raise api.InvalidSpec(f"label {label}: {error}") from error
    return found


def parse_label(text: str) -> Term:
    """Parse a term, and also validate its node expressions as constraints. Raises InvalidSpec.

    `parse_term` must not validate them: if it raised inside a hook, the host would lose all hard terms of that hook.
    """
    term = parse_term(text)
    for choice in (term, *term.otherwise):
        if choice.node:
            split_constraint(choice.node, "constraint")
    return term


def affinity_labels(terms: Sequence[str], present: Mapping[str, str]) -> dict[str, str]:
    """Return the new service labels for `terms`, as `swarmlab.affinity.N` with the lowest N not in `present`.

    A term that exists already, in any notation, is not added again. Raises InvalidSpec.
    """
    known = {format_term(term) for term in affinity_terms(present).values()}
    found: dict[str, str] = {}
    number = 1
    for text in terms:
        words = format_term(parse_label(text))
        if words in known:
            continue
        known.add(words)
        while f"{AFFINITY_LABEL}{number}" in present or f"{AFFINITY_LABEL}{number}" in found:
            number += 1
        found[f"{AFFINITY_LABEL}{number}"] = text
    return found


class _Reader:
    """Parser of one term."""

    def __init__(self, text: str) -> None:
        self._text = text
        #: (kind, text, character offset) of each token. The last token has the kind "end".
        self._tokens = [
            (kind, found[kind], found.start(kind)) for found in _TOKEN.finditer(text) if (kind := str(found.lastgroup))
        ]
        self._tokens.append(("end", "", len(text)))
        self._at = 0
        #: Weight of the whole term; 0 if it is hard.
        self._weight = 0.0
        self._decides = False

    def term(self) -> Term:
        """Return the term of the whole text."""
        chain = [self._choice()]
        while self._tokens[self._at][0] != "end":
            _, word, at = self._next()
            if word != "else":
                raise self._to_error(at, f"expected else or an option ({', '.join(_OPTIONS)}), found {word!r}")
            if self._tokens[self._at][1] != "any":
                chain.append(self._choice())
                continue
            self._next()
            chain.append(self._options(Term(avoid=False)))
            kind, word, at = self._tokens[self._at]
            if kind != "end":
                raise self._to_error(at, f"expected the end after any, found {word!r}")
        if self._weight or self._decides:
            chain = [replace(choice, hard=False, weight=self._weight or 1.0, decides=self._decides) for choice in chain]
        return replace(chain[0], otherwise=tuple(chain[1:]))

    def _choice(self) -> Term:
        kind, subject, at = self._next()
        about = _known_key(subject, ("service", *NODE_KEYS), (_SERVICE_LABELS, *_NODE_LABELS)) if kind == "word" else ""
        if not about:
            found = repr(subject) if subject else "nothing"
            raise self._to_error(at, f"expected service, service.labels.KEY or node.labels.KEY, found {found}")
        _, sign, at = self._next()
        if sign not in ("==", "!="):
            raise self._to_error(at, f"expected == or != after {subject}, found {repr(sign) if sign else 'nothing'}")
        value, avoid = self._value(sign, *self._next()), sign == "!="
        if about == "service":
            return self._options(Term(service=value, avoid=avoid))
        if about.startswith(_SERVICE_LABELS):
            return self._options(Term(label=(about.removeprefix(_SERVICE_LABELS), value), avoid=avoid))
        return self._options(Term(node=f"{about} {sign} {value}", avoid=avoid))

    def _options(self, choice: Term) -> Term:
        """Parse the options after a choice, such as `domain=rack`, and return the choice with them applied."""
        seen: set[str] = set()
        while self._tokens[self._at][0] == "word" and self._tokens[self._at + 1][1] == "=":
            _, name, at = self._next()
            self._next()
            token = self._next()
            if name not in _OPTIONS:
                raise self._to_error(at, f"there is no option {name!r}; there are {', '.join(_OPTIONS)}")
            if name in seen or (name == "weight" and self._weight):
                raise self._to_error(at, f"{name} is given twice")
            seen.add(name)
            if not choice.is_about_tasks and name not in ("weight", "decides"):
                raise self._to_error(at, f"{name} goes with service and service.labels.KEY alone")
            value, value_at = self._value(f"{name}=", *token), token[2]
            match name:
                case "domain":
                    choice = replace(choice, domain=self._domain(value, value_at))
                case "symmetric" | "decides" if value not in ("yes", "no"):
                    raise self._to_error(value_at, f"{name} is {value!r}, wanted yes or no")
                case "decides":
                    self._decides = value == "yes"
                case "symmetric":
                    choice = replace(choice, symmetric=value == "yes")
                case "max":
                    if not choice.avoid:
                        raise self._to_error(at, "max goes with != alone")
                    choice = replace(choice, most=self._number(name, value, value_at, int, "a whole number >= 1"))
                case "weight":
                    self._weight = self._number(name, value, value_at, float, "a number > 0")
        return choice

    def _domain(self, value: str, at: int) -> str:
        if value.lower() == "node":
            return "node.id"
        key = _known_key(value, NODE_KEYS, _NODE_LABELS)
        if not key and not _is_short_label(value):
            raise self._to_error(
                at, f"the domain {value!r} is no key; wanted node, a node label such as rack, or a key"
            )
        return key or f"node.labels.{value}"

    def _value(self, after: str, kind: str, value: str, at: int) -> str:
        value = value[1:-1] if kind == "text" else value
        if kind not in ("word", "text") or not value:
            raise self._to_error(at, f"expected a value after {after}, found {repr(value) if value else 'nothing'}")
        return value

    def _number[Number: (int, float)](self, name: str, value: str, at: int, of: type[Number], wanted: str) -> Number:
        try:
            number = of(value)
        except ValueError:
            number = of(0)
        if not 0 < number < math.inf:
            raise self._to_error(at, f"{name} is {value!r}, wanted {wanted}")
        return number

    def _next(self) -> tuple[str, str, int]:
        token = self._tokens[self._at]
        if token[0] == "bad":
            raise self._to_error(token[2], f"unexpected {token[1]!r}")
        self._at = min(self._at + 1, len(self._tokens) - 1)
        return token

    def _to_error(self, at: int, what: str) -> api.InvalidSpec:
        return api.InvalidSpec(f"affinity {self._text!r}, character {at + 1}: {what}")


def _known_key(text: str, keys: Sequence[str], prefixes: Sequence[str]) -> str:
    """Normalize the case of a key: "Node.Labels.Zone" becomes "node.labels.Zone".

    The result is empty unless the text is one of `keys`, or one of `prefixes` followed by a label name.
    """
    low = text.lower()
    found = (prefix + text[len(prefix) :] for prefix in prefixes if low.startswith(prefix) and low != prefix)
    return low if low in keys else next(found, "")


def _choice_words(choice: Term) -> list[str]:
    if not choice.is_about_tasks:
        if not choice.node:
            return ["any"]
        key, sign, value = (part.strip() for part in re.split("([=!]=)", choice.node, maxsplit=1))
        return [f"{key}{sign}{_quoted(value)}"]
    sign = "!=" if choice.avoid else "=="
    subject, value = (
        ("service", choice.service) if choice.service else (_SERVICE_LABELS + choice.label[0], choice.label[1])
    )
    words = [f"{subject}{sign}{_quoted(value)}"]
    if choice.domain != "node.id":
        low = choice.domain.lower()
        bare = choice.domain.removeprefix("node.labels.")
        shown = bare if low.startswith("node.labels.") and _is_short_label(bare) else choice.domain
        words.append(f"domain={_quoted(shown)}")
    if choice.most:
        words.append(f"max={choice.most}")
    if not choice.symmetric:
        words.append("symmetric=no")
    return words


def _is_short_label(name: str) -> bool:
    """Return whether the name is a short label name, such as "rack", rather than "node" or a full key."""
    return name.lower() != "node" and not name.lower().startswith(("node.", "engine."))


def _quoted(value: str) -> str:
    return value if _UNQUOTED.fullmatch(value) else f'"{value}"'
