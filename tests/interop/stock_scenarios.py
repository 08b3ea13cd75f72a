"""The random scenarios of `stock_search`: services that move, bystanders, and what happens meanwhile."""

import random
from typing import NamedTuple

from attached.swarm.swarmkit_model import Json
from interop.stock_swarm import IMAGE

WORKERS = ("worker1", "worker2", "worker3")
FIRST, GOOD, BROKEN = "first", "good", "broken"
_PROGRAM = f"test $VERSION = {BROKEN} && exit 1; test $NODE = $FATAL && sleep 12 && exit 1; exec sleep 9999"


class MovingService(NamedTuple):
    """A service that begins without tasks on the third worker. It is the only one of its stack."""

    stack: str
    replicas: int
    #: It begins on the first two workers, or else on the first alone.
    is_on_two: bool
    #: Of its updates, and of its moves.
    order: str
    move_order: str
    failure_action: str
    has_overlay: bool
    #: Its tasks fail on this worker after their monitor, and are restarted once; empty: nowhere.
    fatal_worker: str = ""
    #: Its owner accepts with a label that a rollback during a move may cost the moving replica.
    accepts_rollbacks: bool = False
    #: No label sets the order of its moves. They stop first if it writes to a share, and its updates do.
    has_default_order: bool = False
    #: Without one, its rollbacks stop first, whatever its updates do.
    has_rollback_config: bool = True

    @property
    def has_share(self) -> bool:
        return self.has_default_order and self.move_order == "stop-first"

    @property
    def name(self) -> str:
        return f"{self.stack}_app"

    def to_stack_file(self, version: str) -> Json:
        # Without a delay, Docker may begin the second task before it acts on the failure of the first.
        pace = {"parallelism": 1, "order": self.order, "delay": "2s", "monitor": "2s"}
        limit = {"condition": "on-failure", "max_attempts": 1, "delay": "1s"}
        labels = {"swarmlab.rebalance.allow": "one-replica", "swarmlab.rebalance.shared": f"{self.stack}_share"}
        labels |= {} if self.has_default_order else {"swarmlab.rebalance.order": self.move_order}
        service = {
            "image": IMAGE,
            "command": ["sh", "-c", _PROGRAM.replace("$", "$$")],
            "environment": {"VERSION": version, "NODE": "{{.Node.Hostname}}", "FATAL": self.fatal_worker or "none"},
            "healthcheck": {"test": ["CMD", "true"], "interval": "5s", "timeout": "2m"},
            "volumes": ["share:/share"] * self.has_share,
            "stop_grace_period": "1s",
            "deploy": {
                "replicas": self.replicas,
                "endpoint_mode": "dnsrr",  # Virtual addresses need IPVS, which not every kernel has.
                "labels": labels | ({"swarmlab.rebalance": "auto"} if self.accepts_rollbacks else {}),
                "update_config": {**pace, "failure_action": self.failure_action},
                **({"rollback_config": pace} if self.has_rollback_config else {}),
                "restart_policy": limit if self.fatal_worker else {"delay": "8s"},
            },
        }
        network = {} if self.has_overlay else {"external": True, "name": "bridge"}
        return {
            "version": "3.8",
            "services": {"app": service},
            "networks": {"default": network},
            "volumes": {"share": {}},
        }


class ScenarioEvent(NamedTuple):
    """What happens at a write of swarmlab, if that write comes."""

    #: "update" or "deploy" of a version, "kill" of swarmlab, "power" of a host, or "crash" of the bystander `cache`.
    kind: str
    argument: str
    #: A service, or "node" for any node; and which of its writes, from 1.
    written: str
    number: int
    #: Seconds after that write. 0: before swarmlab has the answer. -1: before Docker has the request.
    seconds: float


class StockScenario(NamedTuple):
    """What a seed decides. The rest is up to Docker: the ids of tasks, and its choices among equal ones."""

    services: tuple[MovingService, ...]
    #: "jobs", "paused" or "slow": bystanders that Docker stops if `fragile_worker` is written; empty: none.
    fragile: str
    fragile_worker: str
    #: The first worker has a database that no constraint holds there.
    has_loose_database: bool
    events: tuple[ScenarioEvent, ...]
    #: swarmlab connects to this one.
    manager: str
    #: The owners deploy between `rebalance pause --wait` and `rebalance resume`.
    pauses: bool = False


def draw_scenario(seed: int) -> StockScenario:
    rng = random.Random(seed)
    fragile = rng.choice(("", "", "", "", "jobs", "jobs", "paused", "slow"))
    services, events = [], []

    def draw_event(kind: str, argument: str, written: str) -> ScenarioEvent:
        return ScenarioEvent(kind, argument, written, rng.choice((1, 1, 1, 2, 3)), rng.choice((-1, 0, 0.5, 2, 4)))

    for stack in ("api", "web", "shop"):
        replicas, is_on_two = rng.choice(((1, False), (2, False), (3, False), (3, True), (4, True)))
        order, move_order = rng.choices(("start-first", "stop-first"), (3, 1), k=2)
        action = rng.choice(("rollback", "rollback", "pause"))
        service = MovingService(f"{stack}{seed}", replicas, is_on_two, order, move_order, action, rng.random() < 0.4)
        # Docker writes a node when an overlay network arrives or leaves. The owner would stop fragile bystanders.
        if not (fragile and service.has_overlay):
            if stack == "shop" and rng.random() < 0.6:
                service = service._replace(fatal_worker=WORKERS[2])
            elif rng.random() < 0.8:
                kind, version = rng.choice(("update", "update", "deploy")), rng.choice((GOOD, BROKEN, BROKEN))
                events.append(draw_event(kind, version, service.name))
        services.append(service)
    written = ("node", *(service.name for service in services))
    if rng.random() < 0.5:
        events.append(draw_event("kill", rng.choice(("0", "5", "30")), rng.choice(written)))
    if not fragile and rng.random() < 0.5:
        events.append(draw_event("power", rng.choice((*WORKERS, "leader", "leader", "manager2")), rng.choice(written)))
    if rng.random() < 0.5:
        events.append(draw_event("crash", "", "node"))
    worker, manager = rng.choice((WORKERS[0], *WORKERS)), rng.choice(("manager", "manager2", "manager3"))
    has_loose_database = rng.random() < 0.5
    services = [each._replace(accepts_rollbacks=rng.random() < 0.75) for each in services]
    services = [
        each._replace(has_default_order=rng.random() < 0.5 and each.move_order in ("start-first", each.order))
        for each in services
    ]
    services = [each._replace(has_rollback_config=rng.random() < 0.7) for each in services]
    return StockScenario(tuple(services), fragile, worker, has_loose_database, tuple(events), manager)


def draw_paused_deployments(seed: int) -> StockScenario:
    """Return a scenario in which nothing fails but deployments. Each is due in the first move of its service."""
    scenario, rng = draw_scenario(seed), random.Random(f"paused {seed}")
    services = tuple(each._replace(fatal_worker="", accepts_rollbacks=True) for each in scenario.services)
    events = tuple(
        ScenarioEvent(rng.choice(("update", "deploy")), rng.choice((GOOD, BROKEN)), each.name, 1, rng.choice((0, 2)))
        for each in services
    )
    return scenario._replace(services=services, fragile="", has_loose_database=False, events=events, pauses=True)
