"""Stand-ins for the `task` and `node` arguments during tracing.

Amounts and counts are symbolic. Names and labels are concrete values, and each read is recorded as a `Fact`.
"""

from typing import Any, NoReturn

from swarmlab.plugin.names import ServiceName
from swarmlab.plugin_host.formulas.formula import MAX_FACTS, Fact, Input, InputName
from swarmlab.plugin_host.formulas.symbols import EXACT_INT_BOUND, Opaque, Symbol, TraceRun
from swarmlab.plugin_host.plain.node_probe import LASTING_MEMBERS

#: Upper bound on a task count, since counts are 32-bit integers.
_MAX_TASKS = 2**31


def _read_resource(run: TraceRun, name: InputName, resource: object) -> Symbol:
    if type(resource) is not str:
        run.end("names a resource by something else than a string")
    return run.add(Input(name, resource), EXACT_INT_BOUND)


class TracedNode(Opaque):
    """Stand-in for a node during tracing: amounts are symbols, and names and labels come from a `NodeCases` probe."""

    def __init__(self, run: TraceRun, probe: object, facts: set[Fact]) -> None:
        super().__init__(run, "the node")
        self._probe, self._facts = probe, facts

    def __getattr__(self, member: Any) -> Any:
        if member in ("cpus", "free_cpus", "memory_gib", "free_memory_gib"):
            return self._run.add(Input(member))
        if member in ("label", "labels", *LASTING_MEMBERS):
            self._facts.add(Fact("nodes"))
            return getattr(self._probe, member)
        return TracedTasks(self._run, "node.tasks") if member == "tasks" else super().__getattr__(member)

    def total(self, resource: object) -> Symbol:
        return _read_resource(self._run, "total", resource)

    def free(self, resource: object) -> Symbol:
        return _read_resource(self._run, "free", resource)

    def count(self, service: object) -> Symbol:
        if type(service) in (_TracedService, ServiceName):
            return self._run.add(Input("own count"), _MAX_TASKS, is_int=True)
        if type(service) is not str:
            self._run.end("counts something else than task.service or a name")
        return self._run.add(Input("count", service), _MAX_TASKS, is_int=True)


class TracedTasks(Opaque):
    """Stand-in for `node.tasks` during tracing. It supports only `len` and truth tests."""

    def read_length(self) -> Symbol:
        """Return the symbol for the number of tasks on the node."""
        return self._run.add(Input("tasks"), _MAX_TASKS, is_int=True)

    def __bool__(self) -> bool:
        return bool(self.read_length())


class TracedTask(Opaque):
    """Stand-in for a task during tracing.

    Its service and labels stay hidden unless the function needs their whole values, so that one formula serves many
    tasks.
    """

    def __init__(self, run: TraceRun, task: Any, facts: set[Fact]) -> None:
        super().__init__(run, "the task")
        self._task, self._facts = task, facts
        #: The values (service, labels) for which this run received stand-ins. If the run fails, the next attempt uses
        #: the real values.
        self.withheld: set[Fact] = set()

    @property
    def cpus(self) -> Symbol:
        return self._run.add(Input("task cpus"))

    @property
    def memory_gib(self) -> Symbol:
        return self._run.add(Input("task memory_gib"))

    def needs(self, resource: object) -> Symbol:
        return _read_resource(self._run, "needs", resource)

    @property
    def image(self) -> object:
        self._facts.add(Fact("image"))
        return self._task.image

    @property
    def labels(self) -> object:
        return self._reveal(Fact("labels"), self._task.labels, _TracedLabels)

    @property
    def service(self) -> object:
        name = ServiceName(self._task.service)
        vars(name).update(vars(self._task.service), _find=lambda _: self._run.end("reads a member of task.service"))
        return self._reveal(Fact("service"), name, _TracedService)

    def _reveal(self, fact: Fact, value: object, opaque: type[_WithheldValue]) -> object:
        if fact in self._facts:
            return value
        self.withheld.add(fact)
        return opaque(self._run, fact, value, self._facts)


class _WithheldValue(Opaque):
    """Stand-in for a task's service or labels that supports only narrow reads, such as a lookup of one label.

    Any other use ends the run, and records that the next attempt needs the real value.
    """

    def __init__(self, run: TraceRun, whole: Fact, value: Any, facts: set[Fact]) -> None:
        super().__init__(run, f"task.{whole.kind}")
        self._whole, self._value, self._facts = whole, value, facts

    def _refuse(self, why: str = "") -> NoReturn:
        self._facts.add(self._whole)
        super()._refuse(why)

    def _read(self, fact: Fact) -> Any:
        if type(fact.argument) is not str or len(self._facts) > MAX_FACTS // 2:
            self._refuse()
        self._facts.add(fact)
        return self._value


class _TracedService(_WithheldValue):
    def __eq__(self, name: Any) -> bool:
        return bool(self._read(Fact("service is", name)) == name)

    def __ne__(self, name: object) -> bool:
        return not self == name

    __hash__ = Opaque.__hash__


class _TracedLabels(_WithheldValue):
    def get(self, key: str, default: object = None) -> object:
        return self._read(Fact("label", key)).get(key, default)

    def __getitem__(self, key: str) -> object:
        return self._read(Fact("label", key))[key]

    def __contains__(self, key: str) -> bool:
        return key in self._read(Fact("label", key))
