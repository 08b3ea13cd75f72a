"""Generators of workloads: random arrivals, sizes and lifetimes."""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.laboratory.traces.generation.distributions import (
    PortableRandom,
    RandomLaw,
    Setting,
    count,
    distribution_parser,
    draw_lifetimes,
    parse_lifetime,
    parse_positive,
    parse_positive_duration,
    parse_span,
    rate,
    share,
)
from swarmlab.laboratory.traces.trace import ENDLESS, TaskKind, Trace, build_trace, check_time_limit, factorize

#: Number of tasks if neither `tasks` nor `span` is given.
TASKS = 10_000
#: Maximum number of tasks. Each takes 24 bytes.
MAX_TASKS = 20_000_000
#: Maximum number of generated services. Each takes about 600 bytes.
MAX_SERVICES = 1_000_000
#: Random sizes are rounded up to one of so many steps between a size and its double. This gives few task kinds.
STEPS = 4
_MIB = 1 << 20

Settings = Mapping[str, Any]


class Generator(NamedTuple):
    """Description, settings and function of a generator."""

    what: str
    settings: tuple[Setting, ...]
    make: Callable[[Settings, PortableRandom], Trace]


def _memory(text: str) -> tuple[RandomLaw, bool]:
    """Parse a distribution of sizes. The second value is True if it ends in `/cpu`: memory per CPU."""
    law, sign, rest = text.rpartition("/")
    if sign and rest != "cpu":
        raise ValueError("a size such as 512MiB or a distribution of sizes, optionally followed by /cpu")
    return distribution_parser(api.parse_bytes)(law if sign else text), bool(sign)


#: Settings of the properties of tasks.
TASK = (
    Setting("cpu", distribution_parser(api.parse_cpus), "1", "CPUs per task (distribution)"),
    Setting("memory", _memory, "2GiB", "memory per task, or per CPU with the suffix /cpu (distribution)"),
    Setting("generic", api.parse_generic_resources, "", "generic resource of a task, such as gpu=1"),
    Setting("constraint", str, "", "placement constraint of a task, such as node.labels.zone==a"),
    Setting("max-per-node", count, "0", "maximum number of tasks of one kind on a node; 0: no limit"),
    Setting("name", str, "task", "name prefix of the task kinds"),
)
#: Settings of arrivals and lifetimes.
ARRIVALS = (
    Setting("tasks", parse_positive, "", f"number of tasks; {TASKS} if `span` is not given either"),
    Setting("span", parse_positive_duration, "", "period in which tasks arrive"),
    Setting("lifetime", parse_lifetime, "exponential:10m", "task run time (distribution), or `endless`"),
    Setting("batch", distribution_parser(parse_positive), "1", "tasks that arrive together (distribution)"),
    Setting("services", count, "0", "number of services that the tasks belong to; 0: tasks without a service"),
    *TASK,
)


def _poisson(settings: Settings, rng: PortableRandom) -> Trace:
    return _generate("poisson", settings, rng, lambda moments: moments / float(settings["rate"]))


def _diurnal(settings: Settings, rng: PortableRandom) -> Trace:
    """Generate arrivals with the rate mean * (1 - swing * cos(2 pi t / period)), which is lowest at the start."""
    period: float = settings["period"] / 10**9
    mean: float = settings["rate"]
    swing: float = settings["swing"]

    def moments_at(moments: NDArray[np.float64]) -> NDArray[np.float64]:
        # Invert the expected number of arrivals until each time of one period.
        time = np.linspace(0.0, period, 4097)
        expected = mean * (time - swing * period / (2 * np.pi) * np.sin(2 * np.pi * time / period))
        rounds, rest = np.divmod(moments, mean * period)
        return np.asarray(rounds * period + np.interp(rest, expected, time), dtype=np.float64)

    return _generate("diurnal", settings, rng, moments_at)


def _bursts(settings: Settings, rng: PortableRandom) -> Trace:
    """Generate bursts as a Poisson process. The tasks of a burst arrive at random times within its width."""
    every: float = settings["every"] / 10**9
    width: float = settings["width"] / 10**9
    found = _generate("bursts", {**settings, "batch": settings["size"]}, rng, lambda moments: moments * every)
    if not width:
        return found
    check_time_limit(found.span + settings["width"], "bursts")
    at = found.at + np.round(rng.uniform(len(found)) * width * 10**6).astype(np.int64) * api.MICROSECOND
    about = found.about
    return build_trace(found.name, found.kinds, at, found.kind, found.lifetime, np.arange(len(at)), about=about)


def _services(settings: Settings, rng: PortableRandom) -> Trace:
    _check_service_limit(settings["count"], "services")
    check_time_limit(settings["within"], "services")
    replicas = _draw_counts(settings["replicas"], rng, settings["count"])
    total = int(replicas.sum())
    check_task_limit(total, "services")
    kind, kinds = _generate_kinds(settings, rng, len(replicas), services=True)
    of = np.repeat(np.arange(len(replicas)), replicas)
    starts = np.round(rng.uniform(len(replicas)) * settings["within"] / 1000).astype(np.int64) * api.MICROSECOND
    endless = np.full(total, ENDLESS, dtype=np.int64)
    return build_trace("services", kinds, starts[of], kind[of], endless, of)


def _generate(
    name: str, settings: Settings, rng: PortableRandom, seconds: Callable[[NDArray[np.float64]], NDArray[np.float64]]
) -> Trace:
    """Generate a trace. `seconds` converts the arrivals of a Poisson process of rate 1 to the wanted ones."""
    span_wanted: api.Duration | None = settings["span"]
    tasks: int = settings["tasks"] or (MAX_TASKS + 1 if span_wanted else TASKS)
    _check_service_limit(settings["services"], name)
    if not span_wanted:
        check_task_limit(tasks, name)
    elif tasks > MAX_TASKS and seconds(np.array([float(MAX_TASKS)]))[0] * 10**9 < span_wanted:
        raise api.InvalidSpec(f"{name}: more than {MAX_TASKS} tasks within the span, wanted: fewer")
    at, sizes, total, last = [], [], 0, 0.0
    while total < tasks:
        # Gaps are rounded before the sum, so that platform differences in the last bits of a logarithm have no effect.
        gaps = np.round(rng.exponential(min(tasks - total, 65_536)) * 10**9) / 10**9
        moments = last + np.cumsum(gaps)
        last = float(moments[-1])
        rounded = np.round(seconds(moments) * 10**6)
        if span_wanted:  # At a low rate, the arrivals that are dropped may lie centuries ahead.
            rounded = np.minimum(rounded, -(-span_wanted // api.MICROSECOND))
        check_time_limit(rounded[-1] * api.MICROSECOND, name)
        found = rounded.astype(np.int64) * api.MICROSECOND
        more = _draw_counts(settings["batch"], rng, len(found))
        # Batches after the span, or past the number of tasks, must not take memory.
        more = np.diff(np.minimum(np.cumsum(more), tasks - total), prepend=0)
        if span_wanted:
            more[found >= span_wanted] = 0
        at.append(found)
        sizes.append(more)
        total += int(more.sum())
        check_task_limit(total, name)
        if span_wanted and found[-1] >= span_wanted:
            break
    of = np.repeat(np.arange(sum(map(len, at))), np.concatenate(sizes))
    moments_of = np.concatenate(at)[of]
    # All tasks of a batch are equal.
    batches = int(of[-1]) + 1 if len(of) else 0
    kind, kinds = _generate_kinds(settings, rng, settings["services"] or batches, services=bool(settings["services"]))
    if settings["services"]:
        kind = kind[rng.integers(settings["services"], batches)]
    return build_trace(name, kinds, moments_of, kind[of], draw_lifetimes(settings["lifetime"], rng, len(of)), of)


def _draw_counts(law: RandomLaw, rng: PortableRandom, number: int) -> NDArray[np.int64]:
    """Draw numbers of tasks. They end just above the limit, so that their sum cannot overflow."""
    return np.round(law.draw(rng, number)).clip(1, MAX_TASKS + 1).astype(np.int64)


def check_task_limit(total: int, what: str) -> None:
    """Raise InvalidSpec if a workload would have too many tasks. Call it before they are made."""
    if total > MAX_TASKS:
        raise api.InvalidSpec(f"{what}: {total:,} tasks or more, wanted: at most {MAX_TASKS:,}")


def _check_service_limit(total: int, what: str) -> None:
    if total > MAX_SERVICES:
        raise api.InvalidSpec(f"{what}: {total:,} services, wanted: at most {MAX_SERVICES:,}")


def _generate_kinds(
    settings: Settings, rng: PortableRandom, number: int, *, services: bool
) -> tuple[NDArray[np.int32], list[TaskKind]]:
    """Generate the kind of each batch or service. Batches may share a kind, services never do."""
    cpu = _sizes(settings["cpu"], rng, number, 10**9)
    law, each_cpu = settings["memory"]
    memory = _sizes(law, rng, number, _MIB)
    if each_cpu:
        memory = np.round(memory * (cpu / 10**9) / _MIB) * _MIB
    pairs = zip(cpu.astype(np.int64).tolist(), memory.astype(np.int64).tolist(), strict=True)
    name = settings["name"]
    constraints = (settings["constraint"],) if settings["constraint"] else ()

    def kind(called: str, nano: int, size: int) -> TaskKind:
        return TaskKind(
            name=called,
            resources=api.Resources(nano, size, settings["generic"] or ()),
            constraints=constraints,
            max_replicas=settings["max-per-node"],
            service=services,
        )

    if services:
        width = len(str(number))
        found = [kind(f"{name}-{place:0{width}}", *pair) for place, pair in enumerate(pairs, 1)]
        return np.arange(number, dtype=np.int32), found
    place, different = factorize(pairs)
    return place, [
        kind(f"{name}-{api.format_cpus(nano)}cpu-{api.format_bytes(size)}", nano, size) for nano, size in different
    ]


def _sizes(law: RandomLaw, rng: PortableRandom, number: int, unit: int) -> NDArray[np.float64]:
    """Draw sizes. Random ones are rounded up to 1, 1.25, 1.5, 1.75, 2, 2.5 ... units, or fractions such as 0.625."""
    found = law.draw(rng, number)
    if law.name in ("fixed", "choice"):
        return found
    times = np.maximum(found / unit, 2.0**-6)
    _, power = np.frexp(times)
    step = np.ldexp(1.0 / STEPS, power - 1)
    # The margin of 1e-9 keeps a rounding error in the last bits from raising the size by a step.
    return np.asarray(np.ceil(np.ceil(times / step - 1e-9) * step * unit), dtype=np.float64)


GENERATORS: dict[str, Generator] = {
    "poisson": Generator(
        "Independent arrivals at a constant mean rate (a Poisson process)",
        (Setting("rate", rate, "1/s", "mean arrival rate: 5/s, 100/m, 3/h or 1000/d"), *ARRIVALS),
        _poisson,
    ),
    "diurnal": Generator(
        "Arrivals that follow a day and night cycle",
        (
            Setting("rate", rate, "1/s", "mean arrival rate over a cycle"),
            Setting("swing", share, "0.6", "the rate varies between 1 - swing and 1 + swing times its mean"),
            Setting("period", parse_positive_duration, "1d", "cycle length; a cycle starts at the lowest rate"),
            *ARRIVALS,
        ),
        _diurnal,
    ),
    "bursts": Generator(
        "Load spikes: bursts of tasks at random times",
        (
            Setting("every", parse_positive_duration, "10m", "mean time between bursts"),
            Setting("size", distribution_parser(parse_positive), "exponential:100", "tasks per burst (distribution)"),
            Setting("width", parse_span, "10s", "duration of a burst"),
            *(setting for setting in ARRIVALS if setting.name != "batch"),
        ),
        _bursts,
    ),
    "services": Generator(
        "Long-running replicated services",
        (
            Setting("count", parse_positive, "100", "number of services"),
            Setting("replicas", distribution_parser(parse_positive), "3", "replicas per service (distribution)"),
            Setting("within", parse_span, "0", "the services start at random times within this duration"),
            *TASK,
        ),
        _services,
    ),
}
