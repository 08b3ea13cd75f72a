"""Old names of exports, members and modules. Each one still works and emits a DeprecationWarning."""

import sys
import warnings
from collections.abc import Callable, Mapping
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import MappingProxyType, ModuleType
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


def _into(folder: str, modules: str) -> dict[str, str]:
    return {old: f"{folder}.{old.rpartition('.')[2]}" for old in modules.split()}


#: {package: {old name of a module: new name}}, both within the package.
MOVED_MODULES: Mapping[str, Mapping[str, str]] = {
    "swarmlab": {"plugin.renamed": "api.renamed"},
    "swarmlab.plugin": {
        **_into("hosting", "caller circuit_breaker hook_implementations host listing loading plan_evaluator pool"),
        **_into("hosting", "availability_profile registry reload validation"),
    },
    "swarmlab.scheduling.scheduler": {
        "pods.pod_violations": "pod_violations",
        **_into("columns", "demand devices node_columns node_table pods.node_traits pods.service_index"),
        **_into("explain", "observed_pods suggestions"),
        **_into("queue", "job_index job_queue queue_places turn_draft"),
    },
    "swarmlab.sim": {
        **_into("managers", "disk manager_network replicated_managers"),
        **_into("scenarios", "client_workload expectations linearizability manager_faults"),
        **_into("scenarios", "scenario scenario_loader scenario_runner scenes"),
        **_into("soak", "coroutines node_process operated_swarm operation_checks state_directory"),
        **_into("soak", "random_manager_faults random_operations random_scenarios"),
    },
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


def serve_old_modules(package: str, moved: Mapping[str, str]) -> None:
    """Make modules of a package importable under their old names. `moved` is {old: new}, without `package`."""
    sys.meta_path.append(_MovedModules({f"{package}.{old}": f"{package}.{new}" for old, new in moved.items()}))


class _MovedModules(MetaPathFinder, Loader):
    """Imports a module for its old name. Both names give the same object, so its classes exist once."""

    def __init__(self, moved: Mapping[str, str]) -> None:
        self._moved = moved

    def find_spec(self, fullname: str, *_: object, **__: object) -> ModuleSpec | None:
        return ModuleSpec(fullname, self) if fullname in self._moved else None

    def exec_module(self, module: ModuleType) -> None:
        old, new = module.__name__, self._moved[module.__name__]
        _warn(old, new)
        sys.modules[old] = import_module(new)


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
