"""Finds the services of the names that Docker, Compose and Kubernetes give to containers and pods."""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from swarmlab import api
from swarmlab.api.service_labels import STACK_LABEL
from swarmlab.laboratory.traces.trace import STACK_SERVICES, STACK_WORDS, Trace
from swarmlab.laboratory.traces.usage.command_log import RANDOM_LETTER
from swarmlab.laboratory.traces.usage.samples import SeriesName

#: Names of replicas, as (service, replica): a task of a swarm, a pod of a Deployment, a container of Compose or a pod
#: of a StatefulSet, and a pod of a DaemonSet or Job.
_REPLICAS = (
    re.compile(r"(.+?)\.([0-9]{1,9}|[a-z0-9]{25})(?:\.\w+)?"),
    re.compile(rf"(.+)-({RANDOM_LETTER}{{6,10}}-{RANDOM_LETTER}{{5}})"),
    re.compile(r"(.+)[-_]([0-9]{1,4})"),
    re.compile(rf"(.+)-({RANDOM_LETTER}{{5}})"),
)
#: These also match ordinary names, so they count only where such a service exists.
_LOOSE_REPLICAS = (re.compile(r"(.+)-((?=[a-z]*[0-9])[a-z0-9]{5,10}-[a-z0-9]{5})"), re.compile(r"(.+)\.([\w-]+)\.\w+"))
#: The name of a service has at most 63 characters, and may get a number.
_LONGEST_NAME = 58


class SeriesOwner(NamedTuple):
    """The service, kind or job of a series."""

    service: str
    #: What sets its container apart from the others of the service; empty if it is about all tasks.
    replica: str = ""


def tasks_by_name(trace: Trace, names: frozenset[str] = frozenset()) -> dict[str, list[int]]:
    """Return {name of a service, kind or job: its tasks, in the order of their arrivals}. `names`: as written."""
    # Rows with one name and different sizes have become the kinds NAME, NAME-2 and so on.
    stems = ((kind.name, kind.name.rpartition("-")[0]) for kind in trace.kinds)
    written = [stem if stem and stem in names and name not in names else name for name, stem in stems]
    of_kinds: dict[str, list[int]] = {}
    of_jobs: dict[str, list[int]] = {}
    for task, (kind, job) in enumerate(zip(trace.kind.tolist(), trace.job.tolist(), strict=True)):
        of_kinds.setdefault(written[kind], []).append(task)
        if job >= 0:
            of_jobs.setdefault(trace.jobs[job].name, []).append(task)
    return of_jobs | of_kinds


def to_valid_name(text: str) -> str:
    """Return a name that a service may have; empty if nothing of the text is left."""
    return re.sub(r"[^A-Za-z0-9_-]", "_", text)[:_LONGEST_NAME].strip("_-")


def derive_owner(series: SeriesName) -> SeriesOwner:
    """Return the owner of a series where no workload names the services."""
    whole, *others = _split_name(series, _REPLICAS)
    service, replica = others[0] if others and not series.task else whole
    return SeriesOwner(f"{series.namespace}_{service}" if series.namespace else service, replica)


def _split_name(series: SeriesName, forms: Sequence[re.Pattern[str]]) -> Iterator[SeriesOwner]:
    """Yield the possible owners, the whole name first."""
    name = series.name.lstrip("/")
    # A column of containers beside one of services has their replicas.
    is_replica = any(form.fullmatch(series.part) for form in _REPLICAS)
    yield SeriesOwner(name, series.part if is_replica else "")
    yield from (SeriesOwner(*match.groups()) for form in forms if (match := form.fullmatch(name)))


def _normalize(name: str) -> str:
    return re.sub(r"[-_./]", "-", name.lower())


def find_owners(
    trace: Trace, services: Mapping[str, object], names: Sequence[SeriesName]
) -> dict[SeriesName, SeriesOwner]:
    """Return the owners of those series that have one among the `services` of a trace.

    A stack may have run under any name. Of several, the one with most of the services counts.

    Raises:
        InvalidSpec: Two such names fit equally well.
    """
    full = {_normalize(name): name for name in services}
    full |= {
        _normalize(own): name for name, own in trace.about.get(STACK_SERVICES, {}).items() if own and name in services
    }
    full = _list_spellings(trace, services) | full
    short = _short_names(trace, services)
    found: dict[SeriesName, SeriesOwner] = {}
    #: {name of a stack, project or namespace: the owners if it is the right one}
    by_prefix: dict[str, dict[SeriesName, SeriesOwner]] = {}
    for series in names:
        for stem, replica in _split_name(series, (*_REPLICAS, *_LOOSE_REPLICAS)):
            key = _normalize(f"{series.namespace}-{stem}" if series.namespace else stem)
            if service := stem if stem in services and series.namespace in ("", "default") else full.get(key):
                found[series] = SeriesOwner(service, replica)
                break
            words = key.split("-")
            for cut in range(len(words)):
                if service := short.get("-".join(words[cut:])):
                    by_prefix.setdefault("-".join(words[:cut]), {}).setdefault(series, SeriesOwner(service, replica))
                    break
    if trace.about.get("format") == "kubernetes":
        found = by_prefix.get("", {}) | found  # Pods have no prefix but their namespace.
        if STACK_SERVICES not in trace.about:
            return found
        # Manifests may have been applied to any namespace.
        namespaces = {_normalize(series.namespace) for series in names}
        in_namespaces = {prefix: owners for prefix, owners in by_prefix.items() if prefix in namespaces}
        return _choose_prefix(in_namespaces, found, "?namespace=NAME to the manifests") | found
    if any(_normalize(one.service) not in short and _has_name(name, one) for name, one in found.items()):
        return found  # The stack has its own name there, so all other prefixes are those of other stacks.
    found = by_prefix.pop("", {}) | found
    for namespace in dict.fromkeys(series.namespace for series in names):  # A workload may span several.
        found |= _choose_prefix({namespace: by_prefix.get(_normalize(namespace), {})}, found)
    return _choose_prefix(by_prefix, found) | found


def _list_spellings(trace: Trace, services: Mapping[str, object]) -> dict[str, str]:
    """Return {other name: service} for several stacks: `shop-stack.yml` may run as `shop` or as `shop-stack`."""
    stacks = {kind.name: kind.labels[STACK_LABEL] for kind in trace.kinds if STACK_LABEL in kind.labels}
    if STACK_SERVICES not in trace.about or len(set(stacks.values())) < 2:
        return {}
    return {
        _normalize(spelling + name.removeprefix(stack)): name
        for name, stack in stacks.items()
        if name in services
        for word in STACK_WORDS
        for spelling in (f"{stack}-{word}", f"{word}-{stack}")
    }


def _has_name(series: SeriesName, owner: SeriesOwner) -> bool:
    """Return whether a series is a replica with the full name of its service."""
    return bool(owner.replica) and _normalize(owner.service) in _normalize(f"{series.namespace}-{series.name}")


def _short_names(trace: Trace, services: Mapping[str, object]) -> dict[str, str]:
    """Return {name without its stack or namespace: the service, or nothing if several have it}."""
    short: dict[str, str] = {}
    for kind in trace.kinds:
        stack = kind.labels.get(STACK_LABEL, "")
        if trace.about.get("format") == "kubernetes":
            stack = kind.name.partition("_")[0]
        if kind.name in services:
            key = _normalize(kind.name.removeprefix(f"{stack}_"))
            short[key] = "" if key in short else kind.name
    return short


def _choose_prefix(
    by_prefix: Mapping[str, Mapping[SeriesName, SeriesOwner]],
    found: Mapping[SeriesName, SeriesOwner],
    remedy: str = "?name=STACK to the stack file",
) -> dict[SeriesName, SeriesOwner]:
    """Return the owners under the prefix that has most of the services which are not found yet."""
    taken = {owner.service for owner in found.values()}
    counts = {prefix: len({one.service for one in owners.values()} - taken) for prefix, owners in by_prefix.items()}
    most = max(counts.values(), default=0)
    if not most:
        return {}
    best, *others = (by_prefix[prefix] for prefix, count in counts.items() if count == most)
    if others:
        one, other = (next(iter(owners)).name for owners in (best, others[0]))
        raise api.InvalidSpec(
            f"the usage of {one} and of {other} fits the workload equally well, wanted: one stack; "
            f"add {remedy}, or ?skip=COLUMN:PATTERN to the usage"
        )
    return {series: owner for series, owner in best.items() if owner.service not in taken}
