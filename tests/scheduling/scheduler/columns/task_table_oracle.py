"""A strategy that compares the task tables of random branches with their tasks as objects."""

import numpy as np

from swarmlab.plugin import Move, Moves, Placement, Strategy, declared_run_time

CENTURY = 100 * 365 * 24 * 3600 * 10**9


def to_row(task, view):
    service = view.services.get(task.service)
    # The test's services keep their label while they are being removed.
    labels = service.labels if service else task.kind.labels if task.kind else {"swarmlab.runtime": "1h"}
    return (
        task.id,
        view.nodes.index(task.node_id),
        task.service,
        not (service and service.is_node_bound),
        task.reservation.nano_cpus,
        task.reservation.memory_bytes,
        task.age,
        task.run_time,
        view.now - task.run_time + min(declared_run_time(labels) or CENTURY, CENTURY),
        task.service,
        task.reservation,
    )


def read_rows(table):
    columns = [table.ids, table.node, table.service, table.is_guest, table.nano_cpus, table.memory_bytes]
    columns += table.age, table.run_time, table.expected_end
    assert not any(column.flags.writeable for column in columns)
    assert len(table) == len(table.ids)
    columns = [column.tolist() for column in columns]
    for indexes, values in table.by_service, table.by_reservation:
        assert [*dict.fromkeys(indexes.tolist())] == [*range(len(values))]
        assert all(values.count(value) == 1 for value in values)
        columns.append([values[index] for index in indexes])
    return [*zip(*columns, strict=True)]


def list_stored(view):
    return [task for task in view.all_tasks() if task.active and view.nodes.index(task.node_id) is not None]


def check_view(view):
    assert read_rows(view.stored_tasks) == [to_row(task, view) for task in list_stored(view)]
    rows = read_rows(view.tasks)
    wanted = [to_row(task, view) for tasks in view._list_node_tasks()[1].values() for task in tasks]
    assert sorted(rows, key=repr) == sorted(wanted, key=repr)
    assert [row[0] for row in rows] == sorted((row[0] for row in rows), key=lambda task: (not task, task))


def draw_change(view, rng):
    """Return a move, a placement or a removal."""
    node, kind = rng.randrange(len(view.nodes)), rng.choice(["move", "place", "remove"])
    present = [task for task in view.all_tasks() if task.id in view.tasks.ids or not task.active]
    present = [task for task in present if view.nodes.index(task.node_id) is not None]
    if kind == "move" and present:
        return Move(rng.choice(present).id, view.nodes.ids[node], "")
    group, counts = view.group_of(rng.choice([*view.services])), np.zeros(len(view.nodes), np.int64)
    held = np.bincount(view.tasks.node[view.tasks.service == group.service], minlength=len(counts))
    if kind == "remove" and held.any():
        counts[held.argmax()] = -rng.randint(1, int(held.max()))
    else:
        counts[node] = rng.randint(1, 2)
    return Placement.of(group.id, counts)


class Oracle(Strategy):
    """Checks branches in any order, and reports their number as its imbalance."""

    name = "oracle"

    def rebalance(self, view, trigger):
        rng, branches = view.rng, [view]
        assert np.bincount(view.tasks.node, minlength=len(view.nodes)).tolist() == view.nodes.tasks.tolist()
        for _ in range(4):
            before = rng.choice([branches[-1], *branches])
            branches.append(before.after(draw_change(before, rng)))
        for branch in rng.sample(branches, len(branches)):
            check_view(branch)
        return Moves(imbalance_before=len(branches))
