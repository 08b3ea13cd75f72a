"""Tests of extensions and their resources."""

import pytest
from api_harness import ApiHarness

from swarmlab.api import (
    Annotations,
    AnyValue,
    Extension,
    Filters,
    InvalidSpec,
    NameConflict,
    NotFound,
    OutOfSequence,
    Precondition,
    Resource,
)
from swarmlab.control_plane.manager.controlapi import (
    create_extension,
    create_resource,
    get_object,
    list_resources,
    remove_extension,
    remove_resource,
    update_resource,
)


def declared(harness: ApiHarness, name: str) -> Extension:
    return harness.commit(create_extension(harness.view, Annotations(name), "", harness.ids))


def test_an_extension_needs_a_free_name_that_is_no_kind_of_ours(harness: ApiHarness) -> None:
    for name in ("", "Task", "secret"):
        with pytest.raises(InvalidSpec):
            declared(harness, name)
    kind = declared(harness, "dashboard")
    with pytest.raises(NameConflict):
        declared(harness, "Dashboard")
    assert get_object(harness.view, Extension, kind.id).annotations.name == "dashboard"
    assert [found.id for found in harness.view.all(Extension)] == [kind.id]


def test_an_extension_in_use_stays(harness: ApiHarness) -> None:
    kind = declared(harness, "dashboard")
    board = harness.commit(create_resource(harness.view, Annotations("main"), "dashboard", None, harness.ids))
    with pytest.raises(Precondition, match="extension dashboard is in use by resources: main"):
        remove_extension(harness.view, kind.id)
    harness.commit(remove_resource(harness.view, board.id))
    harness.commit(remove_extension(harness.view, kind.id))
    with pytest.raises(NotFound):
        get_object(harness.view, Extension, kind.id)


def test_a_resource_needs_a_name_and_a_declared_kind(harness: ApiHarness) -> None:
    declared(harness, "dashboard")
    for name, kind in (("", "dashboard"), ("main", ""), ("main", "unknown")):
        with pytest.raises(InvalidSpec):
            create_resource(harness.view, Annotations(name), kind, None, harness.ids)


def test_defect_20_resource_names_are_unique_within_their_kind_alone(harness: ApiHarness) -> None:
    declared(harness, "dashboard")
    declared(harness, "alert")
    for kind in ("dashboard", "alert"):
        harness.commit(create_resource(harness.view, Annotations("main"), kind, None, harness.ids))
    with pytest.raises(NameConflict, match="alert MAIN already exists"):
        create_resource(harness.view, Annotations("MAIN"), "Alert", None, harness.ids)
    assert [found.kind for found in list_resources(harness.view, Filters(kind="alert"))] == ["alert"]
    assert len(list_resources(harness.view)) == 2
    assert list_resources(harness.view, Filters(kind="alert", names=("other",))) == ()


def test_labels_and_payload_change_and_the_name_stays(harness: ApiHarness) -> None:
    declared(harness, "dashboard")
    board = harness.commit(
        create_resource(harness.view, Annotations("main"), "dashboard", AnyValue("t", b"1"), harness.ids)
    )
    harness.commit(update_resource(harness.view, board.id, 2, Annotations("main", {"a": "b"}), None))
    assert get_object(harness.view, Resource, board.id).payload == AnyValue("t", b"1")
    harness.commit(update_resource(harness.view, board.id, 3, None, AnyValue("t", b"2")))
    found = get_object(harness.view, Resource, board.id)
    assert (found.annotations.labels, found.payload) == ({"a": "b"}, AnyValue("t", b"2"))
    with pytest.raises(InvalidSpec, match="renaming"):
        update_resource(harness.view, board.id, 4, Annotations("other"), None)
    with pytest.raises(OutOfSequence):
        update_resource(harness.view, board.id, 2, None, None)
