"""Linearizability checker: accepts exactly the histories that a single register could have produced."""

import itertools
import random

import pytest

from swarmlab.sim.scenarios.linearizability import Operation, OperationKind, check_history, find_nonlinearizable


def op(
    client: str,
    kind: OperationKind,
    called: int,
    returned: int | None,
    value: str = "",
    expected: str = "",
    *,
    refused: bool = False,
) -> Operation:
    return Operation(
        client=client,
        key="k",
        kind=kind,
        called=called,
        returned=returned,
        value=value,
        expected=expected,
        refused=refused,
    )


C, U, X, R = OperationKind.CREATE, OperationKind.UPDATE, OperationKind.REMOVE, OperationKind.READ

GOOD = {
    "nothing happened": [],
    "one after the other": [
        *(op("a", C, 1, 2, "1"), op("b", R, 3, 4, "1"), op("a", U, 5, 6, "2", "1"), op("b", R, 7, 8, "2")),
        *(op("a", X, 9, 10, expected="1"), op("b", R, 11, 12)),
    ],
    "a read during a write returns the old value": [op("a", C, 1, 4, "1"), op("b", R, 2, 3)],
    "a read during a write returns the new value": [op("a", C, 1, 4, "1"), op("b", R, 2, 3, "1")],
    "two reads during a write return the old, then the new value": [
        op("a", C, 1, 8, "1"),
        op("b", R, 2, 3),
        op("c", R, 4, 5, "1"),
    ],
    "a write without a response takes effect late": [
        *(op("a", C, 1, None, "1"), op("b", R, 2, 3), op("b", R, 4, 5), op("b", R, 6, 7, "1")),
    ],
    "a write without a response never takes effect": [
        op("a", C, 1, None, "1"),
        op("b", R, 2, 3),
        op("b", C, 4, 5, "2"),
    ],
    "a removal without a response takes effect between two reads": [
        *(op("a", C, 1, 2, "1"), op("a", X, 3, None, expected="1"), op("b", R, 4, 5, "1"), op("b", R, 6, 7)),
    ],
    "removed and created again during a read": [
        *(op("a", C, 1, 2, "1"), op("a", X, 3, 6, expected="1"), op("b", C, 4, 7, "2"), op("c", R, 5, 8, "2")),
    ],
    "refused writes were impossible": [
        *(op("a", C, 1, 2, "1"), op("b", C, 3, 4, "2", refused=True), op("a", U, 5, 6, "3", "1")),
        *(op("b", U, 7, 8, "4", "1", refused=True), op("a", X, 9, 10, expected="1")),
        *(op("b", X, 11, 12, expected="1", refused=True), op("b", U, 13, 14, "5", "3", refused=True)),
    ],
    "a refused write was impossible at some time during it": [
        *(op("a", C, 1, 2, "1"), op("a", X, 4, 5, expected="1"), op("b", C, 3, 6, "2", refused=True)),
    ],
    "a read without a response is ignored": [op("a", C, 1, 2, "1"), op("b", R, 3, None, "9")],
}

BAD = {
    "a stale read": [op("a", C, 1, 2, "1"), op("a", U, 3, 4, "2", "1"), op("b", R, 5, 6, "1")],
    "a lost write": [op("a", C, 1, 2, "1"), op("b", R, 3, 4)],
    "a read of what was never written": [op("b", R, 1, 2, "7")],
    "a write that is visible only once": [op("a", C, 1, None, "1"), op("b", R, 2, 3, "1"), op("b", R, 4, 5)],
    "two objects with one name": [op("a", C, 1, 4, "1"), op("b", C, 2, 5, "2")],
    "two updates on one version": [
        *(op("a", C, 1, 2, "1"), op("a", U, 3, 6, "2", "1"), op("b", U, 4, 7, "3", "1")),
    ],
    "a read before the request of the write": [op("b", R, 1, 2, "1"), op("a", C, 3, 4, "1")],
    "two readers disagree on the order": [
        *(op("a", C, 1, 2, "1"), op("a", U, 3, 20, "2", "1"), op("b", R, 4, 5, "2"), op("c", R, 6, 7, "1")),
    ],
    "a free name refused": [op("a", C, 1, 2, "1", refused=True)],
    "a removal refused, though the object exists": [op("a", C, 1, 2, "1"), op("b", X, 3, 4, "", "1", refused=True)],
    "an update of the present value refused": [op("a", C, 1, 2, "1"), op("b", U, 3, 4, "2", "1", refused=True)],
    "another object removed": [op("a", C, 1, 2, "1"), op("a", X, 3, 4, expected="0")],
}


@pytest.mark.parametrize("name", GOOD)
def test_linearizable_history_passes(name: str) -> None:
    assert list(check_history(GOOD[name])) == []


@pytest.mark.parametrize("name", BAD)
def test_nonlinearizable_history_is_reported(name: str) -> None:
    [message] = check_history(BAD[name])
    assert message.startswith("the history of k is not linearizable: ")


def test_message_lists_the_operations_that_contradict() -> None:
    """It also lists the operations before them."""
    assert list(check_history(BAD["a stale read"])) == [
        "the history of k is not linearizable: "
        "a creates 1 on - (1 to 2); a updates 2 on 1 (3 to 4); b reads 1 on - (5 to 6)"
    ]


def test_each_key_is_checked_separately() -> None:
    """A valid order for each key is enough; none is needed for all keys together."""
    histories = [*GOOD.values(), *BAD.values()]
    keyed = [
        Operation(**{**{f: getattr(each, f) for f in each.__struct_fields__}, "key": f"k{number}"})
        for number, history in enumerate(histories)
        for each in history
    ]
    found = [message.split(" is not")[0] for message in check_history(keyed)]
    assert found == sorted(f"the history of k{number}" for number in range(len(GOOD), len(GOOD) + len(BAD)))


def _is_linearizable_by_definition(history: list[Operation]) -> bool:
    """Try all orders of the completed operations with any subset of the others."""
    definite = [each for each in history if each.returned is not None]
    loose = [each for each in history if each.returned is None and not each.is_read]
    for size in range(len(loose) + 1):
        for chosen in itertools.combinations(loose, size):
            for order in itertools.permutations([*definite, *chosen]):
                late = any(
                    later.returned is not None and later.returned < earlier.called
                    for place, earlier in enumerate(order)
                    for later in order[place + 1 :]
                )
                if late:
                    continue
                state, possible = None, True
                for each in order:
                    fits, state = each.after(state)
                    possible = possible and fits
                if possible:
                    return True
    return False


def _random_history(rng: random.Random) -> list[Operation]:
    times = sorted(rng.sample(range(100), 12))
    rng.shuffle(times)
    history = []
    for number in range(rng.randint(1, 6)):
        called, returned = sorted(times[2 * number : 2 * number + 2])
        kind = rng.choice(list(OperationKind))
        values = ["1", "2", "3", ""] if kind is OperationKind.READ else ["1", "2", "3"]
        end = None if rng.random() < 0.3 else returned
        refused = kind is not OperationKind.READ and rng.random() < 0.3
        history.append(op(f"c{number}", kind, called, end, rng.choice(values), rng.choice("12"), refused=refused))
    return history


def test_checker_agrees_with_the_definition() -> None:
    """Small histories, so that all orders can be tried."""
    results = set()
    for seed in range(300):
        history = _random_history(random.Random(seed))
        expected = _is_linearizable_by_definition(history)
        assert (find_nonlinearizable(history) == ()) == expected, f"seed {seed}: {[str(each) for each in history]}"
        results.add(expected)
    assert results == {True, False}


def test_long_history_is_checked_fast() -> None:
    """600 operations of four concurrent clients, some without a response, as on a real register."""
    rng = random.Random(1)
    state, history, clock, written = None, [], 0, 0
    for _ in range(150):
        batch = []
        for client in range(4):
            written += 1
            kind = rng.choice([R, R, U if state else C, X if state and rng.random() < 0.2 else R])
            value = state[1] if state and kind is R else "" if kind in (R, X) else f"v{written}"
            expected = "" if state is None or kind is R else state[0] if kind is X else state[1]
            operation = op(f"c{client}", kind, 0, 1, value, expected)
            possible, after = operation.after(state)
            assert possible
            state = after
            batch.append((operation, written))
        starts = rng.sample(range(clock, clock + 4), 4)
        for (operation, _), start in zip(batch, starts, strict=True):
            returned = None if operation.kind is not R and rng.random() < 0.05 else clock + 10 + start % 4
            history.append(op(operation.client, operation.kind, start, returned, operation.value, operation.expected))
        clock += 20
    assert find_nonlinearizable(history) == ()
    broken = [*history, op("z", R, clock + 1, clock + 2, "no such value")]
    assert broken[-1] in find_nonlinearizable(broken)


def test_reads_of_many_clients_are_checked_fast() -> None:
    """Forty reads overlap with an update, and one read contradicts. There are 2**40 sets of reads, but one order."""
    history = [op("a", C, 1, 2, "1"), op("a", U, 3, 200, "2", "1")]
    history += [op(f"r{number}", R, 4 + number, 100 + number, "12"[number % 2]) for number in range(40)]
    assert find_nonlinearizable(history) == ()
    late = op("z", R, 201, 202, "1")
    assert late in find_nonlinearizable([*history, late])
