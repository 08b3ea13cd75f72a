"""A flow leaves a node as far as its sender has a larger share of its tasks there than its receiver."""

from swarmlab.plugin import hookimpl


@hookimpl
def swarmlab_cost(contents):
    flows = [("web", "cache", 90), ("web", "db", 30), ("encode", "backup", 60)]
    senders, receivers, rates = zip(*flows, strict=True)
    return rates @ (contents.share_of(senders) - contents.share_of(receivers)).clip(0)
