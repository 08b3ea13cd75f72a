"""The Lab service over a real socket."""

from contextlib import aclosing

import pytest
from control_fakes import FakeControlPlane, FakeLabBackend

from swarmlab.api import (
    ChosenStrategy,
    HookFaults,
    Instant,
    InvalidSpec,
    LabEvent,
    NodeId,
    NotFound,
    PluginError,
    PluginInfo,
    Precondition,
    ServiceId,
    Task,
    TaskId,
    WorkerInfo,
)
from swarmlab.edges.grpc.handlers import service_handler
from swarmlab.serving import lab_service


async def test_explain_takes_the_beginning_of_an_id(served):
    """An id or its unique beginning; anything else is an error."""
    served.plane.put(*(Task(id=TaskId(name), service_id=ServiceId("s")) for name in ("abc", "abd", "xyz")))
    explanation = await served.client.explain("xy")
    assert (explanation.task_id, explanation.verdict, explanation.decided_at) == ("xyz", "pending", 5)
    assert (await served.client.explain("abc")).task_id == "abc"
    with pytest.raises(InvalidSpec, match="'ab' is the beginning of abc, abd, wanted: that of one task"):
        await served.client.explain("ab")
    with pytest.raises(NotFound, match="task q not found"):
        await served.client.explain("q")
    with pytest.raises(InvalidSpec, match="task: ''"):
        await served.client.explain("")


async def test_status_and_strategies(served):
    """The summary of the cluster, and the available strategies."""
    status = await served.client.status()
    assert (status.cluster_id, status.strategy, status.version) == ("c1", "spread", served.plane.view.version)
    assert [worker.name for worker in status.workers] == ["w1", "w2"]
    (strategy,) = await served.client.strategies()
    assert (strategy.name, strategy.active) == ("spread", True)


async def test_strategies_are_chosen_and_shown(served):
    """The choice is a label of the cluster object, with its author."""
    [chosen] = await served.client.choose_strategy("binpack a=1", by="me")
    assert chosen == ChosenStrategy(source="cluster", name="binpack a=1", parameters={"a": "1"}, by="me")
    labels = served.plane.view.cluster().spec.annotations.labels
    assert labels["swarmlab.strategy"] == "binpack a=1"
    assert labels["swarmlab.strategy.by"].startswith("me ")
    assert [one.source for one in await served.client.chosen_strategies("s1")] == ["service"]
    await served.client.choose_strategy("", by="me")
    assert "swarmlab.strategy" not in served.plane.view.cluster().spec.annotations.labels
    with pytest.raises(InvalidSpec, match="pool 'a b', wanted"):
        await served.client.choose_strategy("spread", pool="a b")


async def test_plugins_are_listed_and_reloaded(served):
    """With every field of a fault, and the error of a plugin that cannot be loaded."""
    fault = HookFaults(hook="score", state="open", faults=3, error="x", at=Instant(5), until=Instant(9))
    served.lab.listed = (
        PluginInfo(name="mine", kind="strategy", hooks=("score",), api="1.0", origin="o", in_use=True, faults=(fault,)),
        PluginInfo(name="gone", kind="broken", error="ImportError"),
    )
    assert await served.client.plugins() == served.lab.listed
    assert await served.client.reload_plugin("mine", by="me") == ("mine", "me")
    with pytest.raises(PluginError) as caught:
        await served.client.reload_plugin("bad")
    assert (caught.value.plugin, caught.value.hook) == ("bad", "swarmlab_filter")


async def test_workers_stop_and_start(served):
    """The response has the worker's new state."""
    stopped = await served.client.stop_worker("w1")
    assert stopped == WorkerInfo(name="w1", node_id=NodeId("id-w1"), executor="sim", running=False)
    with pytest.raises(Precondition, match="does not run"):
        await served.client.stop_worker("w1")
    assert (await served.client.start_worker("w1")).running
    with pytest.raises(NotFound, match="'w9' not found"):
        await served.client.start_worker("w9")


async def test_events_of_the_past_and_of_the_future(served):
    """With `follow` each new event comes once; without, the stream ends."""
    assert [event.index async for event in served.client.events()] == [1, 2, 3]
    assert [event async for event in served.client.events(2)] == [
        LabEvent(index=3, at=Instant(3), component="scheduler", name="placed", fields='{"n":3}')
    ]
    async with aclosing(served.client.events(1, follow=True)) as events:
        assert [(await anext(events)).index for _ in range(2)] == [2, 3]
        served.lab.tell()
        assert (await anext(events)).index == 4


async def test_health(served):
    """An unknown service is NotFound."""
    assert await served.client.serves()
    assert await served.client.serves("")
    with pytest.raises(NotFound, match="'Raft'"):
        await served.client.serves("Raft")


def test_a_part_of_the_service_is_served_only_where_that_is_said() -> None:
    """For a process with several managers, which forwards the rest."""
    laboratory = FakeLabBackend(FakeControlPlane())
    methods = lab_service.process_methods(laboratory)
    with pytest.raises(TypeError, match=r"Lab has missing or wrong methods: ApplyRebalance, .*, SetStrategy"):
        service_handler(lab_service.SERVICE, methods)
    handler = service_handler(lab_service.SERVICE, methods, whole=False)
    answered = {name for name in lab_service.SERVICE.methods_by_name if handler.service(_Call(name)) is not None}
    assert answered == {"Status", "ReloadPlugin", "StopWorker", "StartWorker", "Events"}
    with pytest.raises(TypeError, match="methods: Statsu"):
        service_handler(lab_service.SERVICE, {"Statsu": methods["Status"]}, whole=False)


class _Call:
    """The call details that grpc passes to a handler."""

    invocation_metadata = ()

    def __init__(self, name: str) -> None:
        self.method = f"/{lab_service.SERVICE.full_name}/{name}"
