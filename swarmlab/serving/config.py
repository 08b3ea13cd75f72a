"""Settings that every kind of cluster has: its strategies and plugins, and its metrics server."""

from collections.abc import Mapping
from pathlib import Path

from msgspec import field
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin_host.calls.circuit_breaker import DeadlineRunner, FaultPolicy
from swarmlab.plugin_host.discovery.loading import with_default_plugins
from swarmlab.plugin_host.host import LIMITS, PREEMPTION_BUDGET, Host

#: The metrics address that adds Docker's bridge to the loopback. Containers then read the metrics, but not the web UI.
BRIDGE = "bridge"


class MetricsConfig(api.Value, frozen=True, kw_only=True):
    """Address and TLS settings of a metrics server."""

    #: HOST, HOST:PORT or `BRIDGE`; empty: the loopback. The last two use the default port, or the next free one.
    address: str = ""
    #: PEM files for HTTPS; both or neither.
    certificate: Path | None = None
    key: Path | None = None
    #: CA that signs client certificates; None: clients need none.
    clients: Path | None = None


class SchedulingConfig(api.Value, frozen=True, kw_only=True):
    """Strategies and plugins of a cluster."""

    #: The strategy that places tasks; empty: `rebalance`, or `spread` if a plugin moves tasks.
    strategy: str = "spread"
    #: The strategy that moves tasks; empty: `strategy`, if it can.
    rebalance: str = ""
    #: Share of the plans that are compared with the optimal one; 0: none.
    regret_sample: float = 0.0
    parameters: Mapping[str, str] = field(default_factory=dict)
    plugins: tuple[str, ...] = ()
    #: Name or file of the queue of jobs, and how many it may preempt in ten minutes.
    queue: str = ""
    preemption_budget: int = PREEMPTION_BUDGET
    #: Timeout of each call of a hook.
    hook_timeout: api.Duration = LIMITS.hook
    #: Shadow strategies: their decisions are compared, never applied.
    shadow: tuple[str, ...] = ()
    #: How long the scheduler waits for further commits after each one.
    debounce: api.Duration = api.Duration(50 * api.MILLISECOND)
    #: How long the rebalancer waits after the last node of a burst has joined.
    settle: api.Duration = api.seconds(1)

    def host(self, deadlines: DeadlineRunner | None = None, limits: FaultPolicy = LIMITS) -> Host:
        """Load the strategies and plugins, shadow strategies apart. `deadlines` enforces their time limits.

        Raises:
            UnknownPlugin, PluginError: A strategy or plugin does not exist or cannot be loaded.
        """
        return Host.load(
            self.strategy or None,
            plugins=with_default_plugins(self.plugins),
            parameters=dict(self.parameters),
            watch=deadlines,
            limits=replace(limits, hook=self.hook_timeout),
            mover=self.rebalance,
            yardstick="optimal" if self.regret_sample else "",
            sample=self.regret_sample,
            queue=self.queue,
            preemption_budget=self.preemption_budget,
        )
