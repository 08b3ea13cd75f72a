"""Gives each service a soft anti-affinity between zones."""

from swarmlab.plugin import apart, hookimpl


@hookimpl
def swarmlab_affinity(service):
    return apart(service, service, hard=False, by="zone")
