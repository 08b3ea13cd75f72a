"""A simulated cluster with agents and a queue, whose jobs are services. It checks each commit."""

from collections import Counter

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.controlapi.services import create_service, remove_service
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.plugin_host.discovery.loading import with_default_plugins
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.job_labels import STOPPED
from swarmlab.scheduling.facts.task_states import is_live, node_is_lost
from swarmlab.scheduling.scheduler.columns.demand import occupies_node
from swarmlab.sim.cluster import SimCluster, SimClusterConfig
from swarmlab.sim.executor import TaskModel
from swarmlab.testing.builders import a_node, a_spec

NEVER = api.RestartPolicy(condition=api.RestartCondition.NONE)


def fixed(seconds: float) -> RandomDuration:
    return RandomDuration(median=api.seconds(seconds))


class JobCluster:
    """Nodes w1, w2 ... with these numbers of CPUs. `loaded`: arguments of `Host.load`."""

    def __init__(self, queue: str, *cpus: int, managers: int = 1, seed: int = 0, strategy: str = "spread", **loaded):
        self.host = Host.load(strategy, with_default_plugins(loaded.pop("plugins", ())), queue=queue, **loaded)
        self.sim = SimCluster(SimClusterConfig(seed=seed, managers=managers), self.host)
        self.services: dict[str, api.ServiceId] = {}
        #: {service: seconds at which its tasks got their nodes}, and {service: tasks that the queue has stopped}
        self.starts: dict[str, list[float]] = {}
        self.stopped: Counter[str] = Counter()
        self._seen: set[tuple[str, api.TaskId]] = set()
        for number, count in enumerate(cpus, 1):
            self.sim.add_worker(f"w{number}", a_node("", hostname=f"w{number}", cpus=count).description)
        self.sim.subscribe(self._on_commit)
        self.run(1)
        self.begun = self.sim.events.now

    @property
    def now(self) -> float:
        return (self.sim.events.now - self.begun) / api.SECOND

    def run(self, seconds: float) -> None:
        self.sim.run_for(api.seconds(seconds))

    def submit(self, name: str, seconds: float, cpus: float = 1, tasks: int = 1, *, grace: float = 0.1, **more) -> None:
        """Create a replicated job. `more`: `mode`, `restart`, `exit_code`, `constraints`, and labels without prefix."""
        model = TaskModel(run=fixed(seconds), stop=fixed(grace), exit_code=more.pop("exit_code", 0))
        spec = a_spec(cpus=cpus, constraints=more.pop("constraints", ()))
        container = replace(spec.container, stop_grace_period=api.seconds(grace + 1))
        spec = replace(spec, container=container, restart=more.pop("restart", NEVER))
        models = self.sim.models
        models.tasks = replace(models.tasks, versions={**models.tasks.versions, (name, container.image): model})
        mode = more.pop("mode", {"replicated_job": api.ReplicatedJob(more.pop("at_once", tasks), tasks)})
        labels = {f"swarmlab.{key}": str(value) for key, value in more.items()}
        service = api.ServiceSpec(annotations=api.Annotations(name, labels), task=spec, **mode)

        def create(view, ids, now):
            known = view.by_name(api.Service, name)
            return (api.Changes(), known) if known else create_service(view, service, ids, now)

        self.services[name] = self.sim.request_with_retry(create).id
        self.run(0.5)

    def remove(self, name: str) -> None:
        service = self.services.pop(name)
        self.sim.request_with_retry(
            lambda view, *_: remove_service(view, service) if view.service(service) else (api.Changes(), None)
        )

    def tasks(self, name: str) -> list[api.Task]:
        """Return the tasks of a service, oldest first."""
        return sorted(self.sim.view.tasks_of(self.services[name]), key=lambda task: (task.meta.created_at, task.slot))

    def states(self, name: str) -> list[str]:
        return [task.status.state.name for task in self.tasks(name)]

    def reason(self, name: str) -> str:
        """Return why the newest task of the service waits."""
        return self.tasks(name)[-1].status.err

    def explain(self, task: api.Task) -> api.Explanation:
        return self.sim.manager.explain(task.id)

    def _on_commit(self, event) -> None:
        view = event.view
        for task in (change.object for change in event.changes if isinstance(change.object, api.Task)):
            name = task.service_annotations.name
            if task.node_id and ("start", task.id) not in self._seen:
                self._seen.add(("start", task.id))
                self.starts.setdefault(name, []).append(self.now)
                others = [
                    other
                    for other in view.tasks_in(task.service_id, task.slot)
                    if other.id != task.id and STOPPED in other.annotations.labels and occupies_node(other)
                ]
                if task.service_annotations.labels.get("swarmlab.gang", "").lower() == "true" and name != "array":
                    gang = [other for other in view.tasks_of(task.service_id) if is_live(other)]
                    assert all(other.node_id for other in gang), f"{name} starts in part"
                assert all(node_is_lost(view.node(other.node_id)) for other in others), f"{name} runs twice"
            if not is_live(task) and task.node_id and STOPPED in task.annotations.labels:
                self.stopped[name] += ("stop", task.id) not in self._seen
                self._seen.add(("stop", task.id))
