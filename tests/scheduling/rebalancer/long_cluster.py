"""A simulated cluster in which a week takes a second: its agents are silent while nothing happens."""

from collections import Counter

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.agent import agent
from swarmlab.control_plane.manager import controlapi
from swarmlab.scheduling.rebalancer import configure, load_state
from swarmlab.sim.checkers import running_by_node
from swarmlab.sim.cluster import SimCluster, SimClusterConfig
from swarmlab.sim.scenarios.expectations import find_service
from swarmlab.sim.scenarios.scenario import NodeEntry, ServiceEntry

DAY = 24 * api.HOUR


@pytest.fixture(autouse=True)
def silent_agents(monkeypatch):
    monkeypatch.setattr(agent, "DESCRIBE_PERIOD", DAY)


class LongCluster(SimCluster):
    def __init__(self, host, seed=0):
        super().__init__(SimClusterConfig(seed=seed, heartbeat=DAY, history=1), host)
        self.entries = {}

    def wait(self, minutes):
        self.run_for(round(minutes * api.MINUTE))

    def join(self, name="", **fields):
        name = name or f"w{len(self.workers) + 1}"
        self.add_worker(name, NodeEntry(**fields).description(name))
        if labels := fields.get("labels"):
            node = self.view.node(self.worker(name).node_id)
            self._change_spec(
                lambda view: view.node(node.id), annotations=replace(node.spec.annotations, labels=labels)
            )
        self.run_for(100 * api.MILLISECOND)
        return name

    def stop(self, *names):
        """Cut the power, and wait until the nodes are down. For that, their last sessions have the usual heartbeat."""
        self._set_heartbeat(5 * api.SECOND)
        for name in names:
            self.network.break_connection(self.worker(name).node_id)
        self.run_for(10 * api.SECOND)
        for name in names:
            self.kill_worker(name)
        self.run_for(20 * api.SECOND)
        self._set_heartbeat(DAY)

    def _set_heartbeat(self, period):
        self._change_spec(lambda view: view.cluster(), dispatcher=api.DispatcherConfig(heartbeat_period=period))

    def set_availability(self, name, availability):
        self._change_spec(lambda view: view.node(self.worker(name).node_id), availability=availability)

    def _change_spec(self, find, **fields):
        def request(view, *_):
            return api.Changes.atomic(api.Update(replace(find(view), spec=replace(find(view).spec, **fields)))), None

        self.request_with_retry(request)

    def deploy(self, name, **fields):
        """Create the service, or change these fields of its `ServiceEntry`."""
        is_new = name not in self.entries
        self.entries[name] = replace(self.entries.get(name, ServiceEntry()), **fields)
        spec = self.entries[name].spec(name)

        def request(view, ids, now):
            if is_new:
                return controlapi.create_service(view, spec, ids, now)
            old = find_service(view, name)
            return controlapi.update_service(view, old.id, old.meta.version.index, spec, api.Rollback.NONE, now)

        self.request_with_retry(request)

    def crash(self, name, task):
        """Let a running task exit with code 1."""
        executor = self.worker(name).executor
        executor._tasks[task].exit(self.events.now, 1)
        waiting, end = executor._operations.get(task, (None, None))
        if waiting is not None and end is None:
            executor._wait(waiting)

    def elect(self):
        self.managers.crash_leader()
        self.run_for(2 * api.SECOND)
        self.managers.start_all()

    def set(self, **settings):
        given = {key.replace("_", "-"): str(value) for key, value in settings.items()}
        self.request_with_retry(lambda view, *_: configure(view, given))

    @property
    def state(self):
        return load_state(self.view)

    def counts(self, service):
        """Return the running tasks of the service on each worker, by name."""
        found = Counter(running_by_node(self.view)[service])
        return [found[worker.name] for worker in self.workers]

    def records(self, event):
        return [line.fields for line in self.log if line.event == event]
