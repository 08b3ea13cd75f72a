"""The active tasks of a view as columns."""

from abc import ABC, abstractmethod
from typing import NoReturn

from swarmlab import api
from swarmlab.plugin.decisions import Flags, Ints, Texts
from swarmlab.plugin.groups import Reservation

_NO_ROWS = (
    "the task table has columns, not rows; use a column, as in view.tasks.age[mask], "
    "or view.all_tasks() for tasks as objects"
)


class TaskTable(ABC):
    """Read-only arrays with one entry for each active task on a node. Since plugin API 1.8.

    Tasks are sorted by id, and those that a branch has placed come last. A column is computed when it is first read.
    """

    #: Start of the error message for a misspelled attribute; see `summarize_exception`.
    __missing_member__ = "the task table has no attribute"

    def __len__(self) -> int:
        return len(self.node)

    def __iter__(self) -> NoReturn:
        raise TypeError(_NO_ROWS)

    def __getitem__(self, index: object) -> NoReturn:
        raise TypeError(_NO_ROWS)

    def __repr__(self) -> str:
        return f"<table of {len(self)} tasks, with columns such as .node, .service and .age>"

    @property
    @abstractmethod
    def ids(self) -> Texts:
        """Task id, for `view.task`; empty for a task that the branch has placed."""

    @property
    @abstractmethod
    def node(self) -> Ints:
        """Index of the task's node in the columns of `nodes`."""

    @property
    @abstractmethod
    def service(self) -> Texts:
        """Service id; empty for a task without a service."""

    @property
    @abstractmethod
    def is_guest(self) -> Flags:
        """Whether the task keeps its node in use, unlike one of a global service or DaemonSet."""

    @property
    @abstractmethod
    def nano_cpus(self) -> Ints:
        """Reserved nano-CPUs."""

    @property
    @abstractmethod
    def memory_bytes(self) -> Ints:
        """Reserved memory in bytes."""

    @property
    @abstractmethod
    def age(self) -> Ints:
        """Nanoseconds since the task was created."""

    @property
    @abstractmethod
    def run_time(self) -> Ints:
        """Nanoseconds that the task has run, including the time before any moves."""

    @property
    @abstractmethod
    def expected_end(self) -> Ints:
        """Expected end as Unix time in nanoseconds, from the label `swarmlab.runtime`, or else after 100 years."""

    @property
    @abstractmethod
    def by_service(self) -> tuple[Ints, tuple[api.ServiceId, ...]]:
        """A pair: each task's index into the distinct service ids, and those ids."""

    @property
    @abstractmethod
    def by_reservation(self) -> tuple[Ints, tuple[Reservation, ...]]:
        """A pair: each task's index into the distinct `Reservation` objects, and those objects, including devices."""
