"""Each pair of a noisy and a sensitive task on one node costs 10."""

from swarmlab.plugin import hookimpl


@hookimpl
def swarmlab_cost(contents):
    noisy = contents.tasks_of("encode") + contents.tasks_of("backup")
    return 10 * noisy * contents.tasks_of("db")
