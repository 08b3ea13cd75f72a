"""Machines sleep after an idle time, and boot when a waiting task needs them."""

from swarmlab.plugin import SECOND, Option, PowerPlan, hookimpl


@hookimpl
def swarmlab_add_options():
    return [Option("idle_seconds", 300.0, "time without tasks after which a machine is switched off")]


@hookimpl
def swarmlab_power(power, options):
    spare = power.idle & ~power.needed
    deadline = power.idle_since + round(options["sleep.idle_seconds"] * SECOND)
    off = spare & (deadline <= power.now)
    return PowerPlan(on=power.needed, off=off, retry_at=min(deadline[spare & ~off], default=None))
