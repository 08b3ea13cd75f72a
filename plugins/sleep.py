"""Plugin `sleep`: simulated machines sleep after an idle time, and boot when a waiting task or a move needs them."""

from swarmlab.plugin import SECOND, NodePower, Option, PowerPlan, hookimpl


@hookimpl
def swarmlab_add_options() -> list[Option]:
    """Return the option: the idle time."""
    return [Option("idle_seconds", 300.0, "time without tasks after which a machine is switched off")]


@hookimpl
def swarmlab_power(power: NodePower, options: dict[str, float]) -> PowerPlan:
    """Return which machines to switch on and off, and when the next idle timeout expires."""
    seconds = options["sleep.idle_seconds"]
    if not 0 <= seconds <= 1e8:
        raise ValueError(f"sleep.idle_seconds is {seconds:g}, wanted: 0 to 1e8")
    spare, deadline = power.idle & ~power.needed, power.idle_since + round(seconds * SECOND)
    off = spare & (deadline <= power.now)
    return PowerPlan(on=power.needed, off=off, retry_at=min(deadline[spare & ~off], default=None))
