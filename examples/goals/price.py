"""A machine that holds a task costs the number in its label `price`."""

from swarmlab.plugin import hookimpl


@hookimpl
def swarmlab_cost(contents, nodes):
    prices = nodes.label("node.labels.price")[contents.node]
    return (contents.tasks > 0) * [float(price or 0) for price in prices]
