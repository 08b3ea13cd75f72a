"""Tests of objects that services, rollbacks and tasks refer to: they stay as long as something needs them."""

from collections.abc import Callable
from typing import Any

import pytest
from api_harness import ApiHarness, spec, task
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.controlapi import (
    remove_config,
    remove_network,
    remove_secret,
    remove_service,
    update_service,
)

FILE = api.FileTarget(name="file")


def with_all(image: str) -> api.TaskSpec:
    """Return a task spec that refers to a secret, a config and a network."""
    return api.TaskSpec(
        container=api.ContainerSpec(
            image=image,
            secrets=(api.SecretReference(api.SecretId("x"), "thing", FILE),),
            configs=(api.ConfigReference(config_id=api.ConfigId("x"), config_name="thing", file=FILE),),
        ),
        networks=(api.NetworkAttachmentConfig(target="x"),),
    )


NAMED = api.Annotations("thing")


@pytest.fixture(params=[remove_secret, remove_config, remove_network])
def remove(request: pytest.FixtureRequest, harness: ApiHarness) -> Callable[[], Any]:
    """Put one object of each kind into the store. Return a function that removes one of them."""
    harness.put(
        api.Secret(id=api.SecretId("x"), spec=api.SecretSpec(annotations=NAMED, data=b"1")),
        api.Config(id=api.ConfigId("x"), spec=api.ConfigSpec(annotations=NAMED, data=b"1")),
        api.Network(id=api.NetworkId("x"), spec=api.NetworkSpec(annotations=NAMED)),
        api.Service(id=api.ServiceId("web"), spec=spec("web", task=with_all("old"))),
    )
    return lambda: harness.commit(request.param(harness.view, "x"))


def update(harness: ApiHarness, wanted: api.ServiceSpec) -> None:
    service = harness.view.services()[0]
    version = service.meta.version.index
    harness.commit(update_service(harness.view, service.id, version, wanted, api.Rollback.NONE, harness.now))


def test_what_a_rollback_needs_stays_until_the_update_has_completed(
    harness: ApiHarness, remove: Callable[[], Any]
) -> None:
    """Scripts replace a secret, wait for the update, and remove the old one. A rollback is refused from then on."""
    update(harness, spec("web"))
    (service,) = harness.view.services()
    for state in (None, api.UpdateState.UPDATING, api.UpdateState.PAUSED):
        set_update_state(harness, state)
        with pytest.raises(api.SwarmlabError, match=r"thing.* is needed for a rollback of the following service: web"):
            remove()
    set_update_state(harness, api.UpdateState.COMPLETED)
    remove()
    version = harness.view.services()[0].meta.version.index
    with pytest.raises(api.SwarmlabError, match="not found"):
        update_service(harness.view, service.id, version, None, api.Rollback.PREVIOUS, harness.now)


def set_update_state(harness: ApiHarness, state: api.UpdateState | None) -> None:
    status = api.UpdateStatus(state=state) if state is not None else None
    service = replace(harness.view.services()[0], update_status=status)
    harness.commit((api.Changes.atomic(api.Update(service)), None))


@pytest.mark.parametrize(
    ("state", "desired", "needs"),
    [
        (api.TaskState.PENDING, api.TaskState.RUNNING, True),
        (api.TaskState.RUNNING, api.TaskState.COMPLETE, True),
        (api.TaskState.RUNNING, api.TaskState.SHUTDOWN, False),
        (api.TaskState.FAILED, api.TaskState.RUNNING, False),
    ],
)
def test_what_a_task_of_an_earlier_version_needs_stays(
    harness: ApiHarness, remove: Callable[[], Any], state: api.TaskState, desired: api.TaskState, needs: bool
) -> None:
    update(harness, spec("web"))
    update(harness, spec("web"))
    harness.put(task("t1", "web", state, desired, spec=with_all("old")))
    if needs:
        with pytest.raises(api.SwarmlabError, match=r"thing.* is in use by task t1 of service web"):
            remove()
    else:
        remove()


def test_tasks_of_a_removed_service_need_nothing(harness: ApiHarness, remove: Callable[[], Any]) -> None:
    """Scripts remove a service, and its secrets and networks right after it. Its tasks still run then."""
    harness.put(task("t1", "web", spec=with_all("old")))
    harness.commit(remove_service(harness.view, api.ServiceId("web")))
    remove()


def test_a_container_that_was_attached_needs_its_network(harness: ApiHarness) -> None:
    harness.put(api.Network(id=api.NetworkId("x"), spec=api.NetworkSpec(annotations=NAMED)))
    attached = replace(with_all(""), container=None, attachment=api.NetworkAttachmentSpec("c1"))
    harness.put(task("t1", spec=attached))
    with pytest.raises(api.Precondition, match=r"is in use by task t1$"):
        remove_network(harness.view, api.NetworkId("x"))
