"""Random clusters for hypothesis: `@given(cases())`. Needs hypothesis, which swarmlab itself does not."""

from typing import TYPE_CHECKING

from swarmlab.testing.cases import Case, Machine, ServiceCase
from swarmlab.testing.random_clusters import with_running

if TYPE_CHECKING:
    from hypothesis.strategies import DrawFn, SearchStrategy


# Without the quotes, `inspect.signature(cases)` would raise NameError.
def cases(most_nodes: int = 8, most_services: int = 4, most_tasks: int = 9) -> "SearchStrategy[Case]":  # noqa: UP037
    """Return a hypothesis strategy for clusters within these bounds. Running tasks always fit.

    Raises ImportError, with the command to install it, if hypothesis is missing.
    """
    try:
        from hypothesis import strategies as st
    except ImportError as error:
        raise ImportError("swarmlab.testing.cases() needs hypothesis: pip install hypothesis") from error

    machine = st.builds(
        Machine,
        cpus=st.integers(0, 6),
        memory_mib=st.sampled_from((0, 256, 1024, 4096)),
        gpus=st.sampled_from((0, 0, 2)),
        zone=st.sampled_from("abc"),
        ready=st.sampled_from((True, True, True, False)),
    )
    wanted = st.builds(
        ServiceCase,
        count=st.integers(0, most_tasks),
        cpus=st.integers(0, 2),
        memory_mib=st.sampled_from((0, 128, 512)),
        gpus=st.sampled_from((0, 0, 1)),
        zone=st.sampled_from(("", "", "a", "b")),
        spread=st.booleans(),
        max_replicas=st.sampled_from((0, 0, 1, 2)),
        port=st.sampled_from((0, 0, 0, 8000, 8001)),
    )

    @st.composite
    def case(draw: DrawFn) -> Case:
        machines = tuple(draw(st.lists(machine, max_size=most_nodes)))
        services: list[ServiceCase] = []
        for one in draw(st.lists(wanted, max_size=most_services)):
            running = [draw(st.integers(0, 3)) for _ in machines]
            services.append(with_running(one, machines, services, running))
        return Case(machines, tuple(services))

    return case()
