"""Old names of exports and members. Each one still works and emits a DeprecationWarning."""

import warnings
from collections.abc import Callable, Mapping
from importlib import import_module
from types import MappingProxyType
from typing import Any, ClassVar

#: {module: {old name: new name}} of exported names.
RENAMED: Mapping[str, Mapping[str, str]] = {
    "swarmlab.plugin": {
        "GivenUp": "CallCancelled",
        "Judged": "PlanEvaluation",
        "Judging": "PendingEvaluation",
        "Kept": "UnmovedService",
        "Limits": "FaultPolicy",
        "Overdue": "DeadlineExceeded",
        "Part": "StrategyPlan",
        "Thinking": "DeferredGroups",
        "Watch": "DeadlineRunner",
        "Wish": "ResolvedTerm",
        "asked_of": "split_device_request",
        "filled": "fill",
        "levelled": "level",
        "merged": "merge_scores",
        "oppose": "are_opposed",
        "reread": "reload_plugins",
        "sealed": "read_only",
        "with_usual": "with_default_plugins",
        "written": "format_term",
    },
    "swarmlab.testing": {
        "Desk": "SchedulerHarness",
        "Later": "ManualProposer",
        "Time": "VirtualClock",
        "Wanted": "ServiceCase",
        "drawn": "random_case",
    },
    "swarmlab.attached.swarm": {"AttachedConfig": "SwarmConfig"},
}


#: {interface: its implementation} of classes that were both in release 0.3.
_IMPLEMENTATIONS = {
    "QueuedJob": "swarmlab.plugin.hosting.queues.tracked_job.TrackedJob",
    "Turn": "swarmlab.plugin.hosting.queues.counting_turn.CountingTurn",
}


def implementation_of(interface: type) -> Any:
    """Return the class that a call of this interface creates."""
    module, _, name = _IMPLEMENTATIONS[interface.__name__].rpartition(".")
    return getattr(import_module(module), name)


def serve_old_names(module: str, members: Mapping[str, Any]) -> Callable[[str], Any]:
    """Return a `__getattr__` for the module that finds its old names."""
    table = RENAMED[module]

    def find(name: str) -> Any:
        if name not in table:
            raise AttributeError(f"module {module!r} has no attribute {name!r}")
        _warn(f"{module}.{name}", table[name])
        return members[table[name]]

    return find


class RenamedMembers:
    """Base of classes that list old names of their members in `__renamed__`.

    A caller may use the old name, and a subclass may define the member under it.
    """

    #: {old name: new name}
    __renamed__: ClassVar[Mapping[str, str]] = MappingProxyType({})

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        for old, new in cls.__renamed__.items():
            if "__renamed__" in vars(cls):
                setattr(cls, old, _OldMember(cls, old, new))
            elif old in vars(cls) and new not in vars(cls):
                _warn(f"{cls.__name__}.{old}", new)
                setattr(cls, new, vars(cls)[old])


class _OldMember:
    """Descriptor that returns a member under its old name."""

    def __init__(self, home: type, old: str, new: str) -> None:
        self._home, self._old, self._new = home, old, new

    def __get__(self, instance: object, owner: type) -> Any:
        _warn(f"{self._home.__name__}.{self._old}", self._new)
        line = owner.__mro__
        # A class that defines the old name gets here by `super()` only: search its bases.
        last = max(
            (at for at, base in enumerate(line) if base is not self._home and self._old in vars(base)), default=-1
        )
        found = next(vars(base)[self._new] for base in line[last + 1 :] if self._new in vars(base))
        return found.__get__(instance, owner)


def _warn(old: str, new: str) -> None:
    warnings.warn(f"{old} is deprecated: use {new}", DeprecationWarning, stacklevel=3)
