"""Parsing of instances and assignments. Errors have the position, the value seen and the value wanted."""

import numpy as np
import pytest
from challenge import EXAMPLE, INITIAL

from swarmlab.api import InvalidSpec
from swarmlab.studies.reproduce.roadef import assignment_text, parse_assignment, parse_instance


def test_parse_the_example() -> None:
    found = parse_instance(EXAMPLE, "example")
    assert (found.machines, found.processes, found.services, found.resources) == (4, 3, 2, 2)
    assert found.transient.tolist() == [True, False]
    assert found.load_weight.tolist() == [100, 10]
    assert found.neighborhood.tolist() == [0, 0, 1, 1]
    assert found.location.tolist() == [0, 0, 1, 2]
    assert found.capacity.tolist() == [[30, 400], [10, 240], [15, 100], [10, 100]]
    assert found.safety.tolist() == [[16, 80], [8, 160], [12, 80], [8, 80]]
    assert found.distance.tolist() == [[0, 1, 4, 5], [1, 0, 3, 4], [4, 3, 0, 2], [5, 4, 2, 0]]
    assert found.spread.tolist() == [2, 1]
    assert found.dependencies.tolist() == [[1, 0]]
    assert found.service.tolist() == [0, 0, 1]
    assert found.requirement.tolist() == [[12, 10], [10, 20], [6, 200]]
    assert found.move_cost.tolist() == [1000, 100, 1]
    assert found.balances.tolist() == [[0, 1, 20, 10]]
    assert (found.process_move_weight, found.service_move_weight, found.machine_move_weight) == (1, 10, 100)


def test_line_breaks_are_ignored() -> None:
    one_line = b" ".join(EXAMPLE.split())
    assert parse_instance(one_line, "x").requirement.tolist() == parse_instance(EXAMPLE, "x").requirement.tolist()


def test_an_assignment_survives_a_round_trip() -> None:
    instance = parse_instance(EXAMPLE, "example")
    found = parse_assignment(INITIAL, "initial", instance)
    assert found.tolist() == [0, 3, 0]
    assert assignment_text(found).encode() == INITIAL


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("0 10\n4", "0 1x\n4", "m, line 3, number 2 of it: '1x', wanted: a whole number"),
        ("0 10\n4", "0 1.5\n4", "m, line 3, number 2 of it: '1.5', wanted: a whole number"),
        ("1 100\n0", "2 100\n0", "m, line 2, number 1 of it: '2', wanted: whether resource 0 is transient, 0 to 1"),
        ("1 2 10 100 8", "1 2 10 -100 8", "m, line 8, number 4 of it: '-100', wanted: what machine 3 has, 0 to 214"),
        (
            "1 1 0\n3",
            "1 1 2\n3",
            "m, line 11, number 3 of it: '2', wanted: a service that service 1 depends on, 0 to 1",
        ),
        ("1 6 200", "2 6 200", "m, line 15, number 1 of it: '2', wanted: the service of process 2, 0 to 1"),
        (
            "1 6 200",
            "1 6 99999999999999999999",
            "m, line 15, number 3 of it: '99999999999999999999', wanted: what proc",
        ),
        ("0 1 20\n", "0 2 20\n", "m, line 17, number 2 of it: '2', wanted: a resource of balance goal 0, 0 to 1"),
        ("2\n1 100", "0\n1 100", "m, line 1, number 1 of it: '0', wanted: the number of resources, 1 to"),
        ("1 10 100\n", "1 10\n", "m: ends after 72 numbers, wanted: the weight of machine moves"),
        ("1 10 100\n", "1 10 100 7\n", "m, line 19, number 4 of it: '7', wanted: nothing after the weights"),
        ("3\n0 12", "4\n0 12", "wanted"),
    ],
)
def test_an_invalid_number_in_an_instance(old: str, new: str, message: str) -> None:
    text = EXAMPLE.decode()
    assert text.count(old) == 1
    with pytest.raises(InvalidSpec) as caught:
        parse_instance(text.replace(old, new).encode(), "m")
    assert message in str(caught.value)


@pytest.mark.parametrize("data", [b"", b"  \n"])
def test_an_empty_file(data: bytes) -> None:
    with pytest.raises(InvalidSpec, match="m: ends after 0 numbers, wanted: the number of resources"):
        parse_instance(data, "m")


def test_costs_beyond_64_bits_are_an_error() -> None:
    text = EXAMPLE.decode().replace("0 1 20\n10\n", "0 1 2147483647\n2147483647\n")
    with pytest.raises(InvalidSpec, match=r"m: an assignment may cost \d+, wanted: at most 4611686018427387904"):
        parse_instance(text.encode(), "m")


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"0 3", "a: ends after 2 numbers, wanted: a machine for each of 3 processes"),
        (b"0 3 0 1", "a, line 1, number 4 of it: '1', wanted: nothing after the machine of process 2, the last one"),
        (b"0\n3\n4", "a, line 3, number 1 of it: '4', wanted: the machine of process 2, 0 to 3"),
        (b"0 -1 0", "a, line 1, number 2 of it: '-1', wanted: the machine of process 1, 0 to 3"),
        (b"0 m1 0", "a, line 1, number 2 of it: 'm1', wanted: a whole number"),
    ],
)
def test_an_invalid_assignment(data: bytes, message: str) -> None:
    with pytest.raises(InvalidSpec) as caught:
        parse_assignment(data, "a", parse_instance(EXAMPLE, "m"))
    assert str(caught.value) == message


def test_locations_may_have_gaps_in_their_numbers() -> None:
    found = parse_instance(EXAMPLE.replace(b"1 2 10 100 8 80", b"1 2000000000 10 100 8 80"), "m")
    assert found.location.tolist() == [0, 0, 1, 2]
    assert np.unique(found.neighborhood).tolist() == [0, 1]
