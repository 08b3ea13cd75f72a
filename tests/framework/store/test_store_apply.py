"""Rules of a transaction: which groups are applied, and which are rejected with which error."""

import msgspec
import pytest
from store_builders import (
    NOW,
    a_service,
    a_task,
    a_view,
    apply_groups,
    contents,
    create,
    delete,
    named,
    replace,
    try_groups,
    update,
)

from swarmlab.api import (
    KINDS,
    AlreadyExists,
    Change,
    ChangeKind,
    Changes,
    Cluster,
    Config,
    Create,
    Delete,
    Extension,
    InvalidSpec,
    Meta,
    NameConflict,
    Network,
    Node,
    NotFound,
    OutOfSequence,
    Precondition,
    Resource,
    Secret,
    Service,
    Task,
    TaskAssignments,
    TaskState,
    TaskStatus,
    Unsupported,
    Update,
    Version,
    Volume,
)
from swarmlab.framework.store import EMPTY, apply

TOOL = named(Extension, "e1", "tool")
UNIQUE = [Service, Network, Secret, Config, Volume, Extension, Cluster, Resource]


def refusal(view, groups):
    """Return the error of the only rejected group."""
    applied = try_groups(view, groups)
    (refused,) = applied.refused
    return refused.error


def test_a_create_gets_version_and_times():
    view = a_view(a_service("s1"))
    assert view.version == 1
    assert view.service("s1").meta == Meta(Version(1), NOW, NOW)


def test_an_update_keeps_the_creation_time_and_gets_a_new_version():
    view = a_view(a_task("t1"))
    after = apply_groups(view, update(replace(view.task("t1"), node_id="n1")), now=2_000)
    assert after.task("t1").meta == Meta(Version(2), NOW, 2_000)
    assert after.task("t1").node_id == "n1"


def test_the_objects_of_the_caller_do_not_change():
    service = a_service("s1")
    a_view(service)
    assert service.meta == Meta()


def test_there_is_one_change_per_object():
    view = a_view(a_task("t1"), a_task("t2"), a_service("s1"))
    t1, t2 = view.task("t1"), view.task("t2")
    applied = try_groups(view, [*update(replace(t1, slot=3)), *delete(t2), *create(a_service("s2"))])
    after = applied.snapshot
    # Tables in the order of KINDS, objects of one kind in the order of their actions.
    assert applied.changes == (
        Change(ChangeKind.CREATED, after.service("s2")),
        Change(ChangeKind.UPDATED, after.task("t1"), t1),
        Change(ChangeKind.REMOVED, t2),
    )


def test_without_an_applied_group_the_snapshot_stays():
    view = a_view(a_task("t1"))
    applied = try_groups(view, [*create(a_task("t1")), []])
    assert applied.snapshot is view
    assert applied.changes == ()
    assert [refused.group for refused in applied.refused] == [0]


def test_a_create_with_an_existing_id_is_rejected():
    error = refusal(a_view(a_task("t1")), create(a_task("t1")))
    assert type(error) is AlreadyExists
    assert str(error) == "task t1 exists"


def test_a_create_without_an_id_is_rejected():
    assert isinstance(refusal(EMPTY, create(Task())), InvalidSpec)


@pytest.mark.parametrize("groups", [update(a_task("t1")), delete(a_task("t1"))])
def test_an_update_or_delete_of_a_missing_object_is_rejected(groups):
    error = refusal(EMPTY, groups)
    assert type(error) is NotFound
    assert str(error) == "task t1 not found"


@pytest.mark.parametrize("kind", UNIQUE, ids=lambda kind: KINDS[kind])
def test_names_are_unique_within_a_kind_ignoring_case(kind):
    before = a_view(TOOL) if kind is Resource else EMPTY
    view = apply_groups(before, create(named(kind, "a", "Web")))
    error = refusal(view, create(named(kind, "b", "wEB")))
    assert type(error) is NameConflict
    assert "a" in str(error)


@pytest.mark.parametrize("kind", [kind for kind in UNIQUE if kind is not Extension], ids=lambda kind: KINDS[kind])
def test_an_update_cannot_take_an_existing_name(kind):
    before = a_view(TOOL) if kind is Resource else EMPTY
    view = apply_groups(before, create(named(kind, "a", "one"), named(kind, "b", "two")))
    stored = view.get(kind, "b")
    assert isinstance(refusal(view, update(replace(named(kind, "b", "One"), meta=stored.meta))), NameConflict)
    # The case of its own name may change.
    again = apply_groups(view, update(replace(named(kind, "b", "TWO"), meta=stored.meta)))
    assert again.by_name(kind, "two").id == "b"


def test_objects_of_different_kinds_may_share_a_name():
    view = a_view(named(Secret, "a", "key"), named(Config, "b", "key"))
    assert view.by_name(Secret, "key").id == "a"
    assert view.by_name(Config, "key").id == "b"


@pytest.mark.parametrize("kind", [Node, Task], ids=lambda kind: KINDS[kind])
def test_nodes_and_tasks_may_share_a_name(kind):
    view = a_view(named(kind, "b", "same"), named(kind, "a", "same"))
    assert view.by_name(kind, "SAME").id == "a"


def test_objects_without_a_name_do_not_conflict():
    view = a_view(named(Service, "a", ""), named(Service, "b", ""))
    assert view.count(Service) == 2
    assert view.by_name(Service, "") is None


def test_a_released_name_is_free_for_later_groups_and_actions():
    view = a_view(a_service("a", "web"), a_service("b", "db"))
    a, b = view.service("a"), view.service("b")
    swapped = apply_groups(
        view,
        [
            [
                Update(replace(named(Service, "a", "spare"), meta=a.meta)),
                Update(replace(named(Service, "b", "web"), meta=b.meta)),
                Update(replace(named(Service, "a", "db"), meta=a.meta)),
            ]
        ],
    )
    assert swapped.by_name(Service, "web").id == "b"
    assert swapped.by_name(Service, "db").id == "a"
    assert swapped.by_name(Service, "spare") is None
    replaced = apply_groups(swapped, [*delete(swapped.service("b")), *create(a_service("c", "WEB"))])
    assert replaced.by_name(Service, "web").id == "c"


@pytest.mark.parametrize("carried", [0, 1, 3])
def test_an_update_must_carry_the_stored_version(carried):
    view = apply_groups(a_view(a_task("t1")), create(a_task("t2")))
    view = apply_groups(view, update(replace(view.task("t1"), slot=1)))
    assert view.task("t1").meta.version == Version(3)
    stale = replace(view.task("t1"), meta=Meta(Version(carried)))
    if carried == 3:
        assert apply_groups(view, update(stale)).version == 4
    else:
        error = refusal(view, update(stale))
        assert type(error) is OutOfSequence
        assert str(error) == f"update out of sequence: task t1 is at version 3, the request holds {carried}"


def test_a_delete_needs_no_version():
    view = a_view(a_task("t1"))
    view = apply_groups(view, update(replace(view.task("t1"), slot=1)))
    assert apply_groups(view, [[Delete(Task, "t1")]]).count(Task) == 0


def test_a_second_update_in_one_proposal_carries_the_same_version_and_wins():
    view = a_view(a_task("t1"))
    read = view.task("t1")
    applied = try_groups(view, update(replace(read, node_id="n1"), replace(read, desired_state=TaskState.RUNNING)))
    assert applied.refused == ()
    after = applied.snapshot.task("t1")
    assert (after.node_id, after.desired_state) == ("", TaskState.RUNNING)
    # One change for the object, from its state before the proposal.
    assert applied.changes == (Change(ChangeKind.UPDATED, after, read),)
    # The version of the first update was never visible, so an update cannot carry it.
    assert isinstance(
        refusal(view, [*update(replace(read, slot=1)), *update(replace(read, meta=Meta(Version(2))))]), OutOfSequence
    )


def test_an_update_of_a_new_object_carries_the_version_of_its_create():
    task = a_task("t1")
    applied = try_groups(EMPTY, [[Create(task), Update(replace(task, slot=5))]])
    assert applied.refused == ()
    assert applied.changes == (Change(ChangeKind.CREATED, applied.snapshot.task("t1")),)
    assert applied.snapshot.task("t1").slot == 5


def test_an_object_created_and_deleted_in_one_proposal_has_no_change():
    applied = try_groups(EMPTY, [*create(a_service("s1")), *delete(a_service("s1"))])
    assert applied == (EMPTY, (), ())


def test_a_delete_and_a_create_of_one_id_are_an_update():
    view = a_view(a_task("t1", slot=1))
    applied = try_groups(view, [*delete(a_task("t1")), *create(a_task("t1", slot=2))])
    assert applied.changes == (Change(ChangeKind.UPDATED, applied.snapshot.task("t1"), view.task("t1")),)


def test_a_group_is_applied_completely_or_not_at_all():
    view = a_view(a_service("s1", "web"), a_task("t1"))
    before = contents(view)
    applied = try_groups(
        view,
        [
            [
                Create(a_task("t2")),
                Delete(Service, "s1"),
                Create(a_service("s2", "web")),
                Update(replace(view.task("t1"), node_id="n1")),
                Delete(Task, "t1"),
                Create(a_task("t1", slot=9)),
                Delete(Task, "missing"),
            ]
        ],
    )
    assert [type(refused.error) for refused in applied.refused] == [NotFound]
    assert applied.snapshot is view
    assert contents(view) == before


def test_a_rejected_group_does_not_affect_the_others():
    applied = try_groups(
        EMPTY,
        [
            [Create(a_task("t1"))],
            [Create(a_task("t2")), Create(a_task("t1"))],
            [Create(a_task("t2", slot=2)), Create(a_task("t3"))],
        ],
    )
    assert [(refused.group, type(refused.error)) for refused in applied.refused] == [(1, AlreadyExists)]
    assert [(task.id, task.slot) for task in applied.snapshot.tasks()] == [("t1", 0), ("t2", 2), ("t3", 0)]


def test_a_rejected_group_releases_its_names():
    applied = try_groups(
        EMPTY,
        [[Create(a_service("a", "web")), Delete(Task, "missing")], [Create(a_service("b", "web"))]],
    )
    assert [refused.group for refused in applied.refused] == [0]
    assert applied.snapshot.by_name(Service, "web").id == "b"


def test_a_rejected_group_restores_the_changes_of_earlier_groups():
    applied = try_groups(
        EMPTY,
        [
            [Create(a_service("a", "web"))],
            [Delete(Service, "a"), Create(a_service("b", "web")), Delete(Task, "missing")],
            [Update(a_service("a", "shop"))],
        ],
    )
    assert [refused.group for refused in applied.refused] == [1]
    assert [service.id for service in applied.snapshot.services()] == ["a"]
    assert applied.snapshot.by_name(Service, "shop").id == "a"
    assert applied.snapshot.by_name(Service, "web") is None


def test_extensions_are_immutable():
    view = a_view(TOOL)
    assert isinstance(refusal(view, update(replace(view.get(Extension, "e1"), description="x"))), Unsupported)


@pytest.mark.parametrize("name", ["task", "Node", "RESOURCE"])
def test_an_extension_cannot_be_named_like_a_built_in_kind(name):
    assert isinstance(refusal(EMPTY, create(named(Extension, "e1", name))), NameConflict)


def test_an_extension_in_use_cannot_be_deleted():
    view = a_view(TOOL, named(Resource, "r1", "hammer"))
    error = refusal(view, delete(TOOL))
    assert type(error) is Precondition
    assert str(error) == "extension tool is in use by resource r1"
    # After its resources it can be deleted, in the same proposal.
    assert apply_groups(view, [[Delete(Resource, "r1"), Delete(Extension, "e1")]]).count(Extension) == 0
    # A resource that the same proposal created counts too.
    bare = a_view(TOOL)
    assert isinstance(refusal(bare, [*create(named(Resource, "r2", "saw")), *delete(TOOL)]), Precondition)


def test_a_resource_needs_an_extension_of_its_kind_ignoring_case():
    hammer = named(Resource, "r1", "hammer")
    error = refusal(EMPTY, create(hammer))
    assert type(error) is InvalidSpec
    assert str(error) == "resource r1 is of the kind 'tool'; no extension has that name"
    view = a_view(TOOL, replace(hammer, kind="Tool"))
    stored = view.get(Resource, "r1")
    assert isinstance(refusal(view, update(replace(stored, kind="food"))), InvalidSpec)
    # An extension that the same proposal created or deleted before counts.
    assert apply_groups(EMPTY, create(TOOL, hammer)).count(Resource) == 1
    assert isinstance(refusal(a_view(TOOL), [*delete(TOOL), *create(hammer)]), InvalidSpec)


def test_defect_20_resource_names_are_unique_only_within_their_extension():
    view = a_view(
        TOOL,
        named(Extension, "e2", "food"),
        named(Resource, "r1", "nut"),
        replace(named(Resource, "r2", "nut"), kind="food"),
    )
    assert [resource.id for resource in view.all(Resource)] == ["r1", "r2"]
    assert view.by_name(Resource, "NUT").id == "r1"
    assert isinstance(refusal(view, create(replace(named(Resource, "r3", "Nut"), kind="FOOD"))), NameConflict)


def test_defect_19_a_stale_version_is_out_of_sequence():
    view = a_view(a_service("s1"))
    error = refusal(view, update(replace(view.service("s1"), meta=Meta(Version(9)))))
    assert type(error) is OutOfSequence


def test_objects_get_the_given_time_and_version():
    applied = apply(EMPTY, create(a_task("t1")), 77, 12)
    assert applied.snapshot.version == 12
    assert applied.snapshot.task("t1").meta == Meta(Version(12), 77, 77)


def test_assignments_equal_one_update_for_each_task():
    view = a_view(*(a_task(f"t{number}", "s1", number, node="n9" if number == 1 else "") for number in range(6)))
    read = [view.task(f"t{number}") for number in range(6)]
    view = apply_groups(view, [*update(replace(read[3], slot=9)), *delete(read[4])])
    status = TaskStatus(state=TaskState.ASSIGNED)
    assigned = (
        TaskAssignments(read[:2], ["n1", "n9"], status),
        TaskAssignments([*read[2:5], msgspec.json.decode(msgspec.json.encode(read[5]), type=Task)], ["n1"] * 4, status),
    )
    changes = Changes(tuple(map(tuple, create(a_task("t6"), a_task("t6")))), assigned)
    together = apply(view, changes.groups, NOW, 3, changes.assignments)
    one_by_one = apply(view, changes.expand(), NOW, 3)
    assert contents(together.snapshot) == contents(one_by_one.snapshot)
    assert together.changes == one_by_one.changes
    assert [(refused.group, str(refused.error)) for refused in together.refused] == [
        (1, "task t6 exists"),
        (5, "update out of sequence: task t3 is at version 2, the request holds 1"),
        (6, "task t4 not found"),
    ]
    assert str(together.refused) == str(one_by_one.refused)
    for node in ("n1", "n9"):
        assert together.snapshot.tasks_on(node) == one_by_one.snapshot.tasks_on(node)
    assert [task.id for task in together.snapshot.tasks_on("n1")] == ["t0", "t2", "t5"]
    assert apply(view, [], NOW, 3, [TaskAssignments([read[4]], ["n1"], status)]).snapshot is view
