"""Makes the services of a trace such that a cluster accepts them.

A kind becomes a service if it has labels or a limit per node. A cluster refuses more of a service than readers do:

| what a reader may give | example | it becomes |
|---|---|---|
| a name after the size | `0.5cpu-1GiB`, `cpu1e-05-memory0.2` | a name with `_` for each other sign |
| a name from a table | `shop.web`, `my job`, a name of 100 letters | the same, and shorter |
| names that differ only in case | `Web` and `web` | names with numbers |
| a tiny reservation | 1 MiB | the smallest one |
| an invalid image | `${IMAGE}`, `ko://app` | no image |
"""

from collections.abc import Sequence

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.validation import SERVICE_NAME, SERVICE_NAME_LENGTH, check_image
from swarmlab.laboratory.traces.trace import NO_JOB, STACK_SERVICES, Trace, is_service, join_names, with_note

#: The smallest reservations of a service, other than 0.
_MIN_RESERVATION = api.Resources(10**6, 4 << 20)


def with_valid_services(trace: Trace) -> Trace:
    """Return the trace with valid names, images and reservations for its services, and notes about the changes."""
    if not any(map(is_service, trace.kinds)):
        return trace
    # Tasks of jobs have no service.
    places = [place for place in np.unique(trace.kind[trace.job == NO_JOB]).tolist() if is_service(trace.kinds[place])]
    trace = _without_invalid_images(_with_least_reservations(trace, places), places)
    invalid = _find_invalid_names(trace, places)
    return _rename(trace, invalid) if invalid else trace


def _with_least_reservations(trace: Trace, places: Sequence[int]) -> Trace:
    kinds, raised = list(trace.kinds), []
    for place in places:
        own = kinds[place].resources
        cpus = own.nano_cpus and max(own.nano_cpus, _MIN_RESERVATION.nano_cpus)
        memory = own.memory_bytes and max(own.memory_bytes, _MIN_RESERVATION.memory_bytes)
        if min(own.nano_cpus, own.memory_bytes) >= 0 and (cpus, memory) != (own.nano_cpus, own.memory_bytes):
            kinds[place] = replace(kinds[place], resources=replace(own, nano_cpus=cpus, memory_bytes=memory))
            raised.append(kinds[place].name)
    if not raised:
        return trace
    note = f"services whose reservations are raised to the least ones, 0.001 CPUs and 4 MiB: {join_names(raised)}"
    return with_note(replace(trace, kinds=tuple(kinds)), note)


def _without_invalid_images(trace: Trace, places: Sequence[int]) -> Trace:
    kinds, invalid = list(trace.kinds), []
    for place in (place for place in places if kinds[place].image):
        try:
            check_image("image", kinds[place].image)
        except api.InvalidSpec:
            invalid.append(f"{kinds[place].image!r:.80} of {kinds[place].name}")
            kinds[place] = replace(kinds[place], image="")
    if not invalid:
        return trace
    return with_note(replace(trace, kinds=tuple(kinds)), f"invalid images are left out: {join_names(invalid)}")


def _find_invalid_names(trace: Trace, places: Sequence[int]) -> list[int]:
    invalid, seen = [], set[str]()
    for place in places:
        name = trace.kinds[place].name
        if not SERVICE_NAME.fullmatch(name) or len(name) > SERVICE_NAME_LENGTH or name.lower() in seen:
            invalid.append(place)
        seen.add(name.lower())
    return invalid


def _rename(trace: Trace, places: Sequence[int]) -> Trace:
    from swarmlab.laboratory.traces.usage.owners import to_valid_name  # Most runs can save this import.

    kinds, taken = list(trace.kinds), {kind.name.lower() for kind in trace.kinds}
    renamed: dict[str, str] = {}
    #: {name without a number: the last number that was added to it}
    numbers: dict[str, int] = {}
    for place in places:
        name = stem = to_valid_name(kinds[place].name[: SERVICE_NAME_LENGTH - 10]) or "service"
        while name.lower() in taken:
            numbers[stem] = numbers.get(stem, 1) + 1
            name = f"{stem}-{numbers[stem]}"
        taken.add(name.lower())
        renamed[kinds[place].name] = name
        kinds[place] = replace(kinds[place], name=name)
    about = dict(trace.about)
    for key in about.keys() & {"running", STACK_SERVICES}:
        about[key] = {renamed.get(name, name): value for name, value in about[key].items()}
    changes = join_names(f"{old!r} to {new}" for old, new in renamed.items())
    note = f"services that are renamed, since a cluster would refuse their names: {changes}"
    return with_note(replace(trace, kinds=tuple(kinds), about=about), note)
