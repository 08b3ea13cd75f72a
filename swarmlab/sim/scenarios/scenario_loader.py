"""Loads and validates scenario files."""

import re
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator
from difflib import get_close_matches
from functools import partial
from itertools import permutations
from pathlib import Path
from typing import Any, get_args

import msgspec
import yaml

from swarmlab import api
from swarmlab.api.dispatcher import MAX_USAGE
from swarmlab.api.quantities import parse_bytes, parse_duration
from swarmlab.api.text_encoding import decode_text
from swarmlab.api.validation import check_service_spec
from swarmlab.api.yaml_limits import YamlLimits
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.scheduling.facts.constraint import Constraints
from swarmlab.scheduling.rebalancer.settings import RebalancerSettings, with_settings
from swarmlab.sim.scenarios.scenario import (
    EventEntry,
    Expectation,
    GroupEntry,
    LoadEntry,
    NodeEntry,
    Scenario,
    ScenarioObject,
    ServiceEntry,
    UsageEntry,
    parse_word,
    split_replica,
)

_STACK_HINT = (
    "; this looks like a stack file, which --workload takes. Wanted a scenario, with `nodes`, `until` "
    "and services such as `web: {replicas: 4, cpus: 0.5}`; see 'swarmlab help scenario-files'"
)
_EXAMPLE = """
A minimal scenario ('swarmlab help scenario-files' lists all keys):
  nodes: [{name: w, count: 3, cpus: 4, memory: 8GiB}]
  services: {web: {replicas: 6, cpus: 0.5}}
  events:
    - {at: 30s, stop: w1}
    - {at: 2m, start: w1}
  until: 5m"""
#: {word of other tools: the keys for it}
_SYNONYMS = {
    **dict.fromkeys(("time", "when"), ("at",)),
    **dict.fromkeys(("duration", "horizon", "end"), ("until",)),
    **dict.fromkeys(("fail", "crash", "down"), ("stop", "kill")),
    **dict.fromkeys(("recover", "up"), ("start",)),
    **dict.fromkeys(("undrain", "uncordon", "unpause"), ("activate",)),
}

#: As for `--cluster`.
#: A node takes about 35 kB.
_MAX_NODES = 100_000
#: A scenario simulates each message, and this many heartbeats take about an hour.
_MAX_HEARTBEATS = 100_000_000
_MAX_DAYS = 365
#: For the repetitions of an event, which are scheduled in advance, and for the clients of a load.
_MAX_REPEATS = 100_000

#: Place in the file, and a function that raises `InvalidSpec` if its value is invalid.
_Check = tuple[str, Callable[[], object]]

#: Actions whose value is a name of a node, or whose keys are such names; below the same for managers and services.
_OF_NODES = (
    *("stop", "start", "kill", "revive", "drain", "pause", "activate", "remove_node"),
    *("flap", "hang_up", "label", "memory"),
)
#: Actions that need several managers.
MANAGER_FAULTS = ("manager_down", "manager_up", "kill_leader", "hand_over", "disk", "freeze", "promote", "demote")
_OF_SERVICES = ("update", "scale", "rollback", "remove")

#: What `rebalance-apply` carries out: the last plan, or a new one.
PLANNED, NOW = "planned", "now"
#: States of a disk. Instead of one, a scenario may give the duration of each write.
STALLS, FAILS, WELL = "stalls", "fails", "well"


def parse_disk_delay(text: str) -> RandomDuration | None:
    """Return the time until a write is durable, from a text such as "20ms~1"; None for `stalls`, `fails` and `well`.

    Raises `InvalidSpec` if the text is none of them.
    """
    if text in (STALLS, FAILS, WELL):
        return None
    try:
        return RandomDuration.parse(text)
    except api.InvalidSpec as error:
        raise api.InvalidSpec(
            f"disk {text!r}: wanted {STALLS}, {FAILS}, {WELL}, or a duration such as 20ms~1"
        ) from error


class Partition(api.Value, frozen=True, kw_only=True):
    """Network partition between groups of machines."""

    #: Two or more; none is empty, and no machine is on two sides.
    sides: tuple[tuple[str, ...], ...]
    #: Block only messages from the first side to the second.
    one_way: bool = False

    @classmethod
    def parse(cls, text: str) -> Partition:
        """Parse a partition.

        Raises `InvalidSpec` if the text has fewer than two sides, an empty side, or a machine on two sides.
        """
        one_way = ">" in text
        sides = tuple(tuple(side.split()) for side in text.split(">" if one_way else "|"))
        names = [name for side in sides for name in side]
        if not all(sides) or len(sides) < 2 or (one_way and (len(sides) > 2 or "|" in text)):
            raise api.InvalidSpec(
                f"partition {text!r}: wanted sides such as 'm1 | m2 m3', or 'm1 > m2 m3' for one direction"
            )
        if len(set(names)) < len(names):
            raise api.InvalidSpec(f"partition {text!r}: a machine is on two sides")
        return cls(sides=sides, one_way=one_way)

    def pairs(self) -> Iterator[tuple[str, str]]:
        """Yield all blocked pairs (sender, receiver)."""
        for left, right in [self.sides] if self.one_way else permutations(self.sides, 2):
            yield from ((sender, receiver) for sender in left for receiver in right)

    def names(self) -> tuple[str, ...]:
        return tuple(name for side in self.sides for name in side)


def has_sides(text: str) -> bool:
    """Return whether the text describes sides, not a single machine."""
    return "|" in text or ">" in text


_BOOL = "tag:yaml.org,2002:bool"


class _Loader(YamlLimits, yaml.SafeLoader):
    """YAML loader that reads `on`, `off`, `yes` and `no` as texts, as YAML 1.2 does, and rejects duplicate keys."""

    yaml_implicit_resolvers = {  # noqa: RUF012, PyYAML looks for a plain dict
        first: [(tag, form) for tag, form in forms if tag != _BOOL or first in ("t", "T", "f", "F")]
        for first, forms in yaml.SafeLoader.yaml_implicit_resolvers.items()
    }

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> dict[Hashable, Any]:
        """Return the mapping. Raises `ConstructorError` for a duplicate key or one that is not a scalar."""
        seen = set()
        for key, _ in node.value:
            if not isinstance(key, yaml.ScalarNode):
                raise yaml.constructor.ConstructorError(None, None, "wanted a scalar as key", key.start_mark)
            if key.value in seen:
                raise yaml.constructor.ConstructorError(None, None, f"duplicate key {key.value!r}", key.start_mark)
            seen.add(key.value)
        return super().construct_mapping(node, deep)


def load_scenario(path: Path) -> Scenario:
    """Load and validate a scenario file.

    Raises:
        InvalidSpec: The file cannot be read, is not YAML or not a valid scenario. The message names the file and place.
    """
    try:
        text = decode_text(path.read_bytes(), f"scenario {path}")
        document = yaml.load(text, Loader=_Loader)  # noqa: S506, it is a SafeLoader
    except OSError as error:
        raise api.InvalidSpec(f"scenario {path}: {error.strerror}") from error
    except yaml.YAMLError as error:
        raise api.InvalidSpec(f"scenario {path}: not YAML: {error}{_EXAMPLE}") from error
    if document is None:
        raise api.InvalidSpec(f"scenario {path}: the file is empty, wanted `nodes`, `services` and `until`{_EXAMPLE}")
    try:
        scenario = msgspec.convert(document, Scenario)
    except msgspec.ValidationError as error:
        hint = _STACK_HINT if _looks_like_stack(document) else _suggest_edit(str(error)) + _EXAMPLE
        raise api.InvalidSpec(f"scenario {path}: {_name_keys(str(error), document)}{hint}") from error
    for place, check in _checks(scenario):
        try:
            check()
        except api.InvalidSpec as error:
            raise api.InvalidSpec(f"scenario {path}: {place}: {error}{_EXAMPLE}") from error
    return scenario


def _name_keys(error: str, document: Any) -> str:
    """Return an error of msgspec with the key in place of each `[...]`. Entries are removed from the document."""
    message, start, path = error.rpartition("`$")
    named, value = "", document
    while "[...]" in path and (step := re.match(r"\.([\w-]+)|\[(\d+)\]|\[\.\.\.\]", path)):
        if step[0] == "[...]":
            key = _isolate_entry(value, document, error)
            named, value = f"{named}.{key}", value[key]
        else:
            named, value = named + step[0], value[step[1] or int(step[2])]
        path = path[step.end() :]
    return message + start + named + path


def _isolate_entry(mapping: dict[object, object], document: object, error: str) -> object:
    """Shorten a mapping of the document until it ends with the entry that causes the error, and return its key."""
    while True:
        key, value = mapping.popitem()
        if not mapping or _find_error(document) != error:
            mapping[key] = value
            return key


def _find_error(document: object) -> str:
    try:
        msgspec.convert(document, Scenario)
    except msgspec.ValidationError as error:
        return str(error)
    return ""


def _looks_like_stack(document: object) -> bool:
    """Return whether the document has services, but none of the other main keys of a scenario."""
    keys = set(document) if isinstance(document, dict) else set()
    return "services" in keys and keys.isdisjoint({"description", "nodes", "until"})


def _suggest_edit(error: str) -> str:
    """Return a hint for a label without quotes, a time without a unit, or an unknown key; else ""."""
    if re.search("Expected `str.*got `(int|float|bool)`.*label", error):
        return '; the value of a label is a string, so put it in quotes, as in {weight: "1"}'
    if re.search(r"Expected `str.*got `(int|float)`.*\.(at|until|heartbeat|settle)`$", error):
        return "; a time needs a unit, as in 30s"
    unknown = re.search(r"unknown field `(.+?)`(?: - at `\$(.*)`)?", error)
    if not unknown:
        return ""
    known = _list_keys(unknown[2] or "")
    near = [key for key in _SYNONYMS.get(unknown[1], ()) if key in known]
    near = near or get_close_matches(unknown[1], known, n=1, cutoff=0.8)
    return api.did_you_mean(near) or f"; the keys here are: {', '.join(known)}"


def _list_keys(path: str) -> list[str]:
    """Return the keys of the object at a path of msgspec, such as `.events[0].deploy[...]`."""
    fields = _find_fields(Scenario)
    for key in re.findall(r"\.([\w-]+)", path):
        fields = _find_fields(fields[key])
    return list(fields)


def _find_fields(annotation: object) -> dict[str, object]:
    """Return {key: type} of the object in a type such as `tuple[NodeEntry, ...]`."""
    if isinstance(annotation, type) and issubclass(annotation, ScenarioObject):
        return {field.encode_name: field.type for field in msgspec.structs.fields(annotation)}
    return next(filter(None, map(_find_fields, get_args(annotation))), {})


def _checks(scenario: Scenario) -> Iterator[_Check]:
    yield "strategies", partial(_require, bool(scenario.strategies), "wanted at least one")
    for key in ("until", "heartbeat", "settle"):
        yield key, partial(_parse_duration, getattr(scenario, key))
    yield "history", partial(_require, scenario.history >= 0, f"{scenario.history}, wanted 0 or more")
    yield "managers", partial(_require, 1 <= scenario.managers <= 7, f"{scenario.managers}, wanted 1 to 7")
    yield "delay", partial(RandomDuration.parse, scenario.delay)
    yield "breaks", partial(_require, 0 <= scenario.breaks <= 1, f"{scenario.breaks}, wanted a probability, 0 to 1")
    yield "commit-delay", partial(RandomDuration.parse, scenario.commit_delay)
    drops = scenario.commit_drops
    yield "commit-drops", partial(_require, 0 <= drops <= 1, f"{drops}, wanted a probability, 0 to 1")
    if scenario.group != GroupEntry():
        yield "group", scenario.group.model
    yield "tasks", scenario.tasks.model
    managers = _managers(scenario)
    nodes: set[str] = set()
    for place, node in _nodes(scenario):
        yield place, partial(_check_node, node, nodes, managers)
    yield "until", partial(_check_length, scenario, nodes)
    if scenario.load is not None:
        yield from _load_checks(scenario.load, scenario)
    services = set()
    for place, name, service in _services(scenario):
        yield place, partial(_check_service, name, service)
        services.add(name)
    for number, event in enumerate(scenario.events):
        for inner, check in _event_checks(scenario, event, nodes, services, managers):
            yield f"events[{number}]{inner}", check


def _nodes(scenario: Scenario) -> Iterator[tuple[str, NodeEntry]]:
    for number, node in enumerate(scenario.nodes):
        yield f"nodes[{number}]", node
    for number, event in enumerate(scenario.events):
        if event.join is not None:
            yield f"events[{number}].join", event.join


def _services(scenario: Scenario) -> Iterator[tuple[str, str, ServiceEntry]]:
    """Yield (place, name, entry) of all services that are deployed or updated."""
    for name, service in scenario.services.items():
        yield f"services.{name}", name, service
    for number, event in enumerate(scenario.events):
        for key, entries in (("deploy", event.deploy), ("update", event.update)):
            for name, service in (entries or {}).items():
                yield f"events[{number}].{key}.{name}", name, service


def _managers(scenario: Scenario) -> frozenset[str]:
    """Return the names of all managers, including those promoted later. A single manager has no name."""
    if scenario.managers == 1:
        return frozenset()
    first = (f"m{number}" for number in range(1, scenario.managers + 1))
    return frozenset((*first, *(event.promote for event in scenario.events if event.promote is not None)))


def _load_checks(load: LoadEntry, scenario: Scenario) -> Iterator[_Check]:
    yield "load", partial(_require, scenario.managers > 1, "wanted several managers")
    yield "load.clients", partial(_check_repeats, load.clients)
    yield (
        "load.pace",
        lambda: _require(RandomDuration.parse(load.pace).median > 0, f"{load.pace!r}, wanted more than 0"),
    )
    yield "load.until", partial(_check_instant, load.until, scenario.until)


def _check_node(node: NodeEntry, names: set[str], managers: Collection[str]) -> None:
    """Check the node and that its names are unique, and add them to `names`."""
    _require(node.count is None or node.count >= 1, f"count {node.count}, wanted 1 or more")
    total = len(names) + (node.count or 1)
    _require(total <= _MAX_NODES, f"{total:,} nodes, wanted at most {_MAX_NODES:,}")
    for name in node.names():
        _require(name not in names, f"two nodes named {name!r}")
        _require(name not in managers, f"node {name!r} has the name of a manager")
        names.add(name)
    node.description(node.name)


def _check_length(scenario: Scenario, nodes: Collection[str]) -> None:
    until, remedy = parse_duration(scenario.until), "or simulate a workload, which has no heartbeats"
    _require(until <= _MAX_DAYS * 24 * api.HOUR, f"{scenario.until}, wanted at most {_MAX_DAYS * 24}h; {remedy}")
    beats = len(nodes) * until // (parse_duration(scenario.heartbeat) or api.defaults.HEARTBEAT_PERIOD)
    _require(
        beats <= _MAX_HEARTBEATS,
        f"{scenario.until} has {beats:,} heartbeats, wanted at most {_MAX_HEARTBEATS:,}; raise `heartbeat`, {remedy}",
    )


def _check_repeats(number: int) -> None:
    _require(number >= 1, f"{number}, wanted 1 or more")
    _require(number <= _MAX_REPEATS, f"{number:,}, wanted at most {_MAX_REPEATS:,}")


def _check_service(name: str, service: ServiceEntry) -> None:
    spec = service.spec(name)
    check_service_spec(spec)
    Constraints.parse(service.constraints)
    if service.tasks is not None:
        service.tasks.model()
    if service.usage is not None:
        _check_usage(service.usage)


def _check_usage(usage: UsageEntry) -> None:
    _require(usage != UsageEntry(), "usage is empty, wanted cpus, memory or both")
    for given, amount in zip((usage.cpus, usage.memory), usage.amounts(), strict=True):
        _require(0 <= (amount or 0) <= MAX_USAGE, f"usage {given}, wanted 0 or more, and what a machine can have")


def _check_replica(scenario: Scenario, text: str, services: Collection[str]) -> None:
    """Check that the text names a service, or a replica that the service has at some time."""
    name, slot = split_replica(text)
    _check_names("service", [name], services)
    sizes = [entry.replicas for _, own, entry in _services(scenario) if own == name and entry.mode == "replicated"]
    sizes += [event.scale[name] for event in scenario.events if event.scale and name in event.scale]
    most = max(sizes, default=0)
    _require(
        slot <= most,
        f"{name} has no replica {slot}, wanted {name}" + (f", or {name}.1 to {name}.{most}" if most > 0 else ""),
    )


def _event_checks(
    scenario: Scenario, event: EventEntry, nodes: set[str], services: set[str], managers: Collection[str]
) -> Iterator[_Check]:
    actions = event.actions()
    found = f"at {event.at}: wanted exactly one action, found {', '.join(actions) or 'none'}"
    yield "", partial(_require, len(actions) == 1, found)
    yield ".at", partial(_check_instant, event.at, scenario.until)
    [action] = actions
    value = getattr(event, action)
    place = "." + action.replace("_", "-")
    if action in ("partition", "heal"):
        yield place, partial(_check_partition, value, nodes, managers)
    elif action in _OF_NODES:
        yield place, partial(_check_names, "node", [value] if isinstance(value, str) else value, nodes)
    if action in MANAGER_FAULTS:
        yield place, partial(_require, scenario.managers > 1, "wanted several managers")
    if action in ("manager_down", "manager_up", "demote", "disk", "freeze"):
        yield place, partial(_check_names, "manager", [value] if isinstance(value, str) else value, managers)
    if action in _OF_SERVICES:
        yield place, partial(_check_names, "service", [value] if isinstance(value, str) else value, services)
    if event.flap is not None or event.kill_leader is not None:
        yield ".times", partial(_check_repeats, event.occurrences)
        yield ".every", lambda: _require(_parse_duration(event.every) > 0, f"{event.every!r}, wanted more than 0")
    for action, span in (("restart-manager", event.restart_manager), ("kill-leader", event.kill_leader)):
        if span is not None:
            yield f".{action}", partial(_parse_duration, span)
    if event.rebalance_set is not None:
        yield ".rebalance-set", partial(with_settings, RebalancerSettings(), event.rebalance_set)
    if event.rebalance_apply is not None:
        known = event.rebalance_apply in (PLANNED, NOW)
        yield ".rebalance-apply", partial(_require, known, f"{event.rebalance_apply!r}, wanted {PLANNED} or {NOW}")
    for name, text in (event.disk or {}).items():
        yield f".disk.{name}", partial(parse_disk_delay, text)
    for name, span in (event.freeze or {}).items():
        yield f".freeze.{name}", partial(_parse_duration, span)
    for name, size in (event.memory or {}).items():
        yield f".memory.{name}", partial(parse_bytes, size)
    if event.usage is not None:
        yield place, partial(_require, bool(event.usage), "wanted at least one service")
    for name, usage in (event.usage or {}).items():
        yield f".usage.{name}", partial(_check_replica, scenario, name, services)
        yield f".usage.{name}", partial(_check_usage, usage)
    if event.expect is not None:
        for inner, check in _expectation_checks(scenario, event.expect, nodes, services):
            yield f".expect{inner}", check


def _check_partition(text: str, nodes: set[str], managers: Collection[str]) -> None:
    if has_sides(text):
        _check_names("machine", Partition.parse(text).names(), [*nodes, *managers])
        _require(bool(managers), "a partition with sides needs several managers")
    else:
        _check_names("machine" if managers else "node", [text], [*nodes, *managers])


def _expectation_checks(
    scenario: Scenario, expected: Expectation, nodes: set[str], services: set[str]
) -> Iterator[_Check]:
    yield (
        "",
        partial(_require, expected != Expectation(strategies=expected.strategies), "wanted at least one expectation"),
    )
    yield ".strategies", partial(_check_names, "strategy of this scenario", expected.strategies, scenario.strategies)
    for key in ("tasks", "on", "running", "spread", "pending", "reason", "completed", "update"):
        yield f".{key}", partial(_check_names, "service", getattr(expected, key), services)
    for key, table in (("tasks", expected.tasks), ("on", expected.on)):
        for name, counts in table.items():
            yield f".{key}.{name}", partial(_check_names, "node", counts, nodes)
    for name, text in expected.update.items():
        yield f".update.{name}", partial(parse_word, api.UpdateState, text, "state")


def _parse_duration(text: str) -> int:
    span = parse_duration(text)
    _require(span >= 0, f"{text!r}, wanted 0 or more")
    return span


def _check_instant(text: str, until: str) -> None:
    _require(_parse_duration(text) <= parse_duration(until), f"{text!r} is after the end, which is at {until}")


def _check_names(what: str, names: Iterable[str], known: Collection[str]) -> None:
    for name in names:
        _require(name in known, f"{what} {name!r} is not known; there are {', '.join(sorted(known)) or 'none'}")


def _require(holds: bool, otherwise: str) -> None:
    if not holds:
        raise api.InvalidSpec(otherwise)
