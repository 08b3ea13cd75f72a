"""Plugin `power`: the energy of a simulation, and its bill. Power is cheap at the beginning of each day."""

from collections.abc import Mapping, Sequence
from typing import Any

from swarmlab.plugin import JobPeriod, NodePeriod, Option, hookimpl


@hookimpl
def swarmlab_add_options() -> Sequence[Option]:
    """Return the options: the power draw of CPUs and GPUs, and the tariff."""
    return (
        Option("cpu_watts", 10.0, "watts per used CPU, or per reserved CPU without usage data"),
        Option("gpu_watts", 300.0, "watts per reserved GPU"),
        Option("night_hours", 6.0, "hours after midnight during which the night price applies"),
        Option("night_price", 0.1, "price of a kWh at night"),
        Option("day_price", 0.3, "price of a kWh in the rest of the day"),
        Option("start_hour", 0.0, "time of day at which the run starts, such as 14.5 for 14:30"),
    )


@hookimpl
def swarmlab_metrics(
    periods: Sequence[JobPeriod], options: Mapping[str, Any], node_periods: Sequence[NodePeriod]
) -> dict[str, float]:
    """Return `energy_kwh` and `power_cost`. A node without watt labels draws only the power of its tasks."""
    night, night_price, day_price = (options[f"power.{name}"] for name in ("night_hours", "night_price", "day_price"))
    for name in ("power.night_hours", "power.start_hour"):
        if not 0 <= options[name] <= 24:
            raise ValueError(f"{name} is {options[name]:g}, wanted: 0 to 24")

    def cost_until(seconds: float) -> float:
        """Return the cost of 1 kW from the midnight before the run until `seconds` after its start."""
        hours = options["power.start_hour"] + seconds / 3600
        days, hour = divmod(hours, 24)
        return float(hours * day_price + (days * night + min(hour, night)) * (night_price - day_price))

    total = energy = 0.0
    for period in node_periods or periods:
        watts = period.cpus * options["power.cpu_watts"] + period.gpus * options["power.gpu_watts"]
        if isinstance(period, NodePeriod) and period.state != "down":
            watts += float(period.labels.get("off_watts" if period.state == "off" else "idle_watts", 0))
        energy += watts / 1000 * (period.end_seconds - period.start_seconds) / 3600
        total += watts / 1000 * (cost_until(period.end_seconds) - cost_until(period.start_seconds))
    return {"energy_kwh": energy, "power_cost": total}
