"""Plugin `speed`: simulated jobs run slower across racks, and at the speed of their slowest node."""

from collections.abc import Mapping, Sequence
from typing import Any

from swarmlab.plugin import Option, PlacedJob, hookimpl


@hookimpl
def swarmlab_add_options() -> Sequence[Option]:
    """Return the options: the node labels to read, the speed across racks, and the scaling of elastic jobs."""
    return (
        Option("domain", "rack", "node label whose value is the rack"),
        Option("across", 0.5, "speed of a job whose nodes are in several racks"),
        Option("label", "speed", "node label with the node's speed, such as 2 for a faster kind of GPU"),
        Option("exponent", 1.0, "an elastic job with k times its tasks is k ** exponent times as fast"),
    )


@hookimpl
def swarmlab_speed(job: PlacedJob, options: Mapping[str, Any]) -> float:
    """Return the job's speed: that of its slowest node (default 1), scaled for several racks and for its size."""
    domain, label = (str(options[f"speed.{name}"]).removeprefix("node.labels.") for name in ("domain", "label"))
    racks = {node.labels.get(domain) for node in job.nodes}
    if racks == {None} and domain != "rack":
        known = ", ".join(sorted(job.nodes[0].labels)) or "none"
        raise ValueError(f"speed.domain is {domain!r}, wanted: a label of the nodes; {job.nodes[0].name} has: {known}")
    own = f"{label}.{job.labels['model']}" if "model" in job.labels else label
    slowest = min(float(node.labels.get(own) or node.labels.get(label, 1)) for node in job.nodes)
    if not 0 <= (exponent := options["speed.exponent"]) <= 10:
        raise ValueError(f"speed.exponent is {exponent:g}, wanted: 0 to 10")
    of_size: float = (job.size / job.count) ** exponent
    return of_size * slowest * (float(options["speed.across"]) if len(racks) > 1 else 1.0)
