"""Tests of the route table: after any commits it equals one that is made from the whole state."""

import random

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.route_distributor import RouteTable
from swarmlab.framework.store import Committed, ImmediateProposer, Store
from swarmlab.testing import a_node, a_service, a_task

TCP = api.PortProtocol.TCP


def ingress(*ports: tuple[int, int]) -> tuple[api.PortConfig, ...]:
    """Return ports in mode ingress: (published port, target port)."""
    return tuple(api.PortConfig(published_port=published, target_port=target) for published, target in ports)


def published(service: api.Service, *ports: tuple[int, int]) -> api.Service:
    """Return the service with these published ports."""
    return replace(service, endpoint=api.Endpoint(ports=ingress(*ports)))


def running(task: api.Task, own: int, target: int = 80) -> api.Task:
    """Return the task RUNNING with a host port of its own."""
    status = api.TaskStatus(state=api.TaskState.RUNNING, port_status=api.PortStatus(ingress((own, target))))
    return replace(task, status=status)


class RoutedStore:
    """A store with a route table that gets its commits."""

    def __init__(self) -> None:
        self.store = Store(ImmediateProposer(), lambda: api.Instant(1), on_commit=self._on_commit)
        self.table = RouteTable(self.store.view)

    def _on_commit(self, event: Committed) -> None:
        self.changed = self.table.apply_commit(event.view, event.changes)

    def put(self, *objects: api.StoreObject) -> None:
        view = self.store.view
        actions = [
            api.Create(obj) if (old := view.get(type(obj), obj.id)) is None else api.Update(replace(obj, meta=old.meta))
            for obj in objects
        ]
        self.commit(*actions)

    def commit(self, *actions: api.Action) -> None:
        self.store.propose(api.Changes.atomic(*actions), lambda result: None)


def test_each_task_serves_at_its_own_port_through_the_relay_of_its_node() -> None:
    web = published(a_service("web"), (1234, 80))
    node = a_node("n1", engine={api.RELAY_LABEL: ":7377"}, address="fd00::1")
    cluster = RoutedStore()
    cluster.put(web, node, running(a_task("t1", web, node="n1"), 40001))
    backend = api.RouteBackend(api.TaskId("t1"), api.NodeId("n1"), "127.0.0.1:40001", "[fd00::1]:7377")
    assert cluster.table.routes() == (api.Route(TCP, 1234, web.id, (backend,)),)


def test_a_task_on_a_stock_engine_is_reached_at_the_published_port_of_its_node() -> None:
    web = published(a_service("web"), (1234, 80))
    task = replace(a_task("t1", web, node="n1"), status=api.TaskStatus(state=api.TaskState.RUNNING))
    cluster = RoutedStore()
    cluster.put(web, a_node("n1", address="10.0.0.1"), task)
    [route] = cluster.table.routes()
    assert route.backends == (api.RouteBackend(api.TaskId("t1"), api.NodeId("n1"), "10.0.0.1:1234"),)


def test_during_an_update_of_the_target_port_old_and_new_tasks_serve() -> None:
    old, new = (published(a_service("web"), (1234, target)) for target in (80, 8080))
    cluster = RoutedStore()
    cluster.put(old, a_node("n1", engine={api.RELAY_LABEL: "h:1"}), running(a_task("t1", old, node="n1"), 40001, 80))
    cluster.put(new, running(a_task("t2", new, node="n1"), 40002, 8080))
    [route] = cluster.table.routes()
    assert [backend.address for backend in route.backends] == ["127.0.0.1:40001", "127.0.0.1:40002"]


def test_a_port_passes_from_one_service_to_another_in_one_commit() -> None:
    old, new = published(a_service("old"), (1234, 80)), published(a_service("new"), (1234, 80))
    cluster = RoutedStore()
    cluster.put(old, a_node("n1", engine={api.RELAY_LABEL: "h:1"}), running(a_task("t1", old, node="n1"), 40001))
    cluster.commit(api.Create(new), api.Delete(api.Service, "old"))
    assert cluster.table.routes() == (api.Route(TCP, 1234, new.id),)
    assert cluster.changed.withdrawn == ["t1"]


@pytest.mark.search(2)
def test_commits_lead_to_the_routes_of_the_state(seed: int) -> None:
    rng = random.Random(seed)
    services = [published(a_service(f"s{number}"), (1000 + number, 80)) for number in range(4)]
    cluster = RoutedStore()
    for _ in range(150):
        service, number = rng.choice(services), rng.randrange(12)
        node_id = f"n{rng.randrange(3)}"
        match rng.randrange(6):
            case 0:
                state = rng.choice([api.NodeState.READY, api.NodeState.DOWN])
                relay = {api.RELAY_LABEL: f"{node_id}:{rng.randrange(2)}"} if rng.random() < 0.8 else {}
                cluster.put(a_node(node_id, engine=relay, state=state, address=node_id))
            case 1:
                # The allocator gives no port to two services.
                ports = range(1000 + services.index(service), 1020, len(services))
                cluster.put(published(service, *((port, 80) for port in rng.sample(ports, 2))))
            case 2 if cluster.store.view.service(service.id) is not None:
                cluster.commit(api.Delete(api.Service, service.id))
            case _:
                desired = rng.choice([api.TaskState.RUNNING, api.TaskState.SHUTDOWN])
                task = a_task(f"t{number}", services[number % 4], node=node_id, desired=desired)
                cluster.put(running(task, 40000 + number) if rng.random() < 0.8 else task)
        present = RouteTable(cluster.store.view)
        assert {route.port: route.backends for route in cluster.table.routes()} == {
            route.port: route.backends for route in present.routes()
        }
