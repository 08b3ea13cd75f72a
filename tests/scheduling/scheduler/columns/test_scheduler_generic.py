"""Generic resources: counted and named units, which are never given twice or in part."""

from hypothesis import given
from hypothesis import strategies as st

from swarmlab.api import GenericResource, Node, Task, TaskState, format_generic_resources, parse_generic_resources
from swarmlab.scheduling.scheduler.columns.demand import (
    GenericSupply,
    choose_units,
    generic_supplies,
    generic_units,
    held_units,
    merge_holdings,
)
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of


def assigned_units(harness: SchedulerHarness, task: str) -> str:
    return format_generic_resources(harness.task(task).assigned_generic_resources)


def named(*names: str) -> tuple[GenericResource, ...]:
    return parse_generic_resources(",".join(f"gpu={name}" for name in names))


def test_counted_units_are_given_as_a_number() -> None:
    web = a_service("web", 3, generic="fpga=2")
    harness = SchedulerHarness(a_node("n0", generic="fpga=5"), web)
    harness.create(*tasks_of(web, 3))
    assert [assigned_units(harness, f"web.0{slot}") for slot in (1, 2, 3)] == ["fpga=2", "fpga=2", ""]
    assert harness.pending() == {"web.03": "no suitable node (insufficient resources on 1 node)"}
    assert harness.seen().nodes.generic_free("fpga").tolist() == [1]


def test_named_units_are_given_one_by_one_in_the_order_of_the_report() -> None:
    web = a_service("web", 3, generic="gpu=2")
    harness = SchedulerHarness(
        [a_node("n0", generic="gpu=u2,gpu=u1,gpu=u3"), a_node("n1", generic="gpu=v1,gpu=v2")], web
    )
    harness.create(*tasks_of(web, 3))
    assert sorted(assigned_units(harness, f"web.0{slot}") for slot in (1, 2, 3)) == [
        "",
        "gpu=u2,gpu=u1",
        "gpu=v1,gpu=v2",
    ]
    harness.report("web.01", TaskState.COMPLETE)
    assert assigned_units(harness, "web.03") == "gpu=u2,gpu=u1"


def test_several_kinds_are_given_together_or_not_at_all() -> None:
    harness = SchedulerHarness(a_node("n0", generic="gpu=u1,fpga=1"))
    harness.create(a_task("both", generic="fpga=1,gpu=1"), a_task("more", generic="fpga=1,gpu=1"))
    assert assigned_units(harness, "both") == "fpga=1,gpu=u1"
    assert list(harness.pending()) == ["more"]


def test_two_groups_of_one_round_do_not_get_the_same_unit() -> None:
    first, second = a_service("a", generic="gpu=1"), a_service("b", generic="gpu=1")
    harness = SchedulerHarness(a_node("n0", generic="gpu=u1,gpu=u2"), [first, second], lead=False)
    harness.create(a_task("ta", first), a_task("tb", second))
    harness.lead()
    assert (assigned_units(harness, "ta"), assigned_units(harness, "tb")) == ("gpu=u1", "gpu=u2")


def test_a_node_without_the_kind_has_none_of_it() -> None:
    harness = SchedulerHarness(a_node("n0"))
    harness.create(a_task("t", generic="gpu=1"))
    assert harness.pending() == {"t": "no suitable node (insufficient resources on 1 node)"}


def test_defect_06_claims_are_read_back_from_the_tasks_when_leadership_begins() -> None:
    """SwarmKit claims units again, in any order: it could claim u1 for the task on u2, and give u2 to another one."""
    web = a_service("web", generic="gpu=1")
    harness = SchedulerHarness(a_node("n0", generic="gpu=u1,gpu=u2"), web, lead=False)
    harness.create(a_task("old", web, node="n0", state=TaskState.RUNNING, given=named("u2")), a_task("new", web))
    harness.lead()
    assert assigned_units(harness, "new") == "gpu=u1"


def test_defect_06_a_partial_claim_is_refused() -> None:
    node = {"gpu": GenericSupply(names=("u1", "u2"))}
    assert choose_units({"gpu": 2}, node, {"gpu": {"u1": 1}}) is None
    assert choose_units({"gpu": 1}, node, {"gpu": {"u1": 1}}) == list(named("u2"))
    assert choose_units({"fpga": 3}, {"fpga": GenericSupply(4)}, {"fpga": {"": 2}}) is None
    assert choose_units({"other": 1}, node, {}) is None


def test_a_lost_unit_does_not_reduce_the_free_ones() -> None:
    """A unit that a task holds and the node no longer reports takes nothing from the others."""
    supply = GenericSupply(names=("u2", "u3"))
    assert supply.free({"u1": 1}) == 2
    assert supply.free({"u2": 1}) == 1


def test_held_units_count_one_for_one_after_a_change_between_names_and_numbers() -> None:
    assert GenericSupply(names=("u1", "u2", "u3")).free({"": 2}) == 1
    assert GenericSupply(4).free({"u1": 1, "u2": 1}) == 2


def test_free_units_are_negative_after_a_lower_report() -> None:
    web = a_service("web", 2, generic="fpga=2")
    harness = SchedulerHarness(a_node("n0", generic="fpga=4"), web)
    harness.create(*tasks_of(web, 2))
    harness.change(Node, "n0", description=a_node("n0", generic="fpga=1").description)
    assert harness.seen().nodes.generic_free("fpga").tolist() == [-3]
    harness.remove(Task, "web.01")
    assert harness.seen().nodes.generic_free("fpga").tolist() == [-1]


def test_the_units_that_a_node_reports() -> None:
    node = a_node("n0", generic="gpu=u1,gpu=u2,fpga=3")
    assert generic_supplies(node) == {"fpga": GenericSupply(3), "gpu": GenericSupply(names=("u1", "u2"))}
    assert generic_supplies(Node(id="n1")) == {}
    assert generic_units(parse_generic_resources("gpu=u1,gpu=u2,fpga=3")) == {"fpga": 3, "gpu": 2}


@given(
    st.dictionaries(st.sampled_from(["gpu", "fpga"]), st.integers(1, 4), min_size=1),
    st.sets(st.sampled_from(["u1", "u2", "u3", "u4"])),
    st.integers(0, 5),
    st.lists(st.sampled_from(["u1", "u2", "u3"]), max_size=3),
    st.integers(0, 3),
)
def test_a_claim_is_complete_and_takes_only_free_units(
    needs: dict[str, int], names: set[str], amount: int, taken: list[str], counted: int
) -> None:
    node = {"gpu": GenericSupply(names=tuple(sorted(names))), "fpga": GenericSupply(amount)}
    held = {"gpu": dict.fromkeys(taken, 1), "fpga": {"": counted}}
    found = choose_units(needs, node, held)
    free = {"gpu": len(names - set(taken)), "fpga": amount - counted}
    assert (found is not None) is all(need <= free[kind] for kind, need in needs.items())
    if found is not None:
        assert generic_units(found) == dict(sorted(needs.items()))
        got = held_units(found)
        assert set(got.get("gpu", {})) <= names - set(taken)
        assert merge_holdings(held["fpga"], got.get("fpga", {})).get("", 0) <= max(amount, counted)
