"""A request fails with the same error whether another one came before it, or is committed at the same time."""

import pytest
from api_harness import ApiHarness, spec

from swarmlab import api
from swarmlab.control_plane.manager.controlapi import resources, services
from swarmlab.framework.store import apply


@pytest.mark.parametrize(
    "pair", ["create create", "resource resource", "update update", "remove update", "remove remove"]
)
def test_the_store_has_the_texts_of_the_control_api(pair: str) -> None:
    state = ApiHarness()
    state.commit(resources.create_extension(state.view, api.Annotations("Printer"), "", state.ids))
    web = state.commit(services.create_service(state.view, spec(), state.ids, state.now))
    version = state.view.version
    requests = {
        "create": lambda: services.create_service(state.view, spec("Shop"), state.ids, state.now),
        "resource": lambda: resources.create_resource(state.view, api.Annotations("Hall"), "printer", None, state.ids),
        "update": lambda: services.update_service(
            state.view, web.id, version, spec(replicas=3), api.Rollback.NONE, state.now
        ),
        "remove": lambda: services.remove_service(state.view, web.id),
    }
    first, second = (requests[name] for name in pair.split())
    changes, _ = second()
    state.commit(first())
    [refused] = apply(state.view, changes.groups, state.now, state.view.version + 1).refused
    with pytest.raises(type(refused.error)) as later:
        second()
    assert str(refused.error) == str(later.value)
