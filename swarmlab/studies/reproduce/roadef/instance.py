"""An instance of the machine reassignment problem, and its text format."""

import warnings

import numpy as np
from numpy.typing import NDArray

from swarmlab import api

Ints64 = NDArray[np.int64]

#: Largest number in a file, and largest cost of an assignment.
LARGEST, LARGEST_COST = 2**31 - 1, 2**62


class Instance(api.Value, frozen=True, kw_only=True):
    """The constant data: M machines, P processes, S services, R resources, G balance goals. All indexes start at 0."""

    name: str
    #: R: whether a moved process also uses the resource on its old machine.
    transient: NDArray[np.bool_]
    #: R: cost of one unit above the safety capacity.
    load_weight: Ints64
    #: M each.
    neighborhood: Ints64
    location: Ints64
    #: M x R each.
    capacity: Ints64
    safety: Ints64
    #: M x M: cost of a move from the row's machine to the column's.
    distance: NDArray[np.int32]
    #: S: minimum number of distinct locations.
    spread: Ints64
    #: Pairs (service, required service), in the order of the file, without self-references and duplicates.
    dependencies: Ints64
    #: P: service of each process.
    service: Ints64
    #: P x R.
    requirement: Ints64
    #: P.
    move_cost: Ints64
    #: G x 4: resource r1, resource r2, target, weight.
    balances: Ints64
    process_move_weight: int
    service_move_weight: int
    machine_move_weight: int

    @property
    def machines(self) -> int:
        return len(self.location)

    @property
    def processes(self) -> int:
        return len(self.service)

    @property
    def services(self) -> int:
        return len(self.spread)

    @property
    def resources(self) -> int:
        return len(self.load_weight)


def parse_instance(data: bytes, name: str) -> Instance:
    """Parse a `model_*.txt` of the challenge. `name` is the name of the file.

    Raises:
        InvalidSpec: The message has file, line and position, the value seen and the value wanted.
    """
    numbers = _Numbers(data, name)
    count = numbers.one("the number of resources", 1)
    resources = numbers.block(count, 2)
    numbers.within(resources[:, 0], "whether resource {} is transient", most=1)
    machines = numbers.one("the number of machines", 1)
    table = numbers.block(machines, 2 + 2 * count + machines)
    numbers.within(table, "what machine {} has")
    services = numbers.one("the number of services", 1)
    spread = np.zeros(services, np.int64)
    pairs: list[tuple[int, int]] = []
    for service in range(services):
        spread[service] = numbers.one(f"the least number of locations of service {service}")
        number = numbers.one(f"the number of services that service {service} depends on")
        others = numbers.block(number, 1)
        numbers.within(others, f"a service that service {service} depends on", most=services - 1)
        pairs += [(service, int(other)) for other in dict.fromkeys(others[:, 0].tolist()) if other != service]
    processes = numbers.one("the number of processes", 1)
    work = numbers.block(processes, 2 + count)
    numbers.within(work[:, :1], "the service of process {}", most=services - 1)
    numbers.within(work[:, 1:], "what process {} wants", first=1)
    goals = numbers.block(numbers.one("the number of balance goals"), 4)
    numbers.within(goals[:, :2], "a resource of balance goal {}", most=count - 1)
    numbers.within(goals[:, 2:], "target and weight of balance goal {}", first=2)
    weights = [numbers.one(f"the weight of {what} moves") for what in ("process", "service", "machine")]
    numbers.end("the weights")
    instance = Instance(
        name=name,
        transient=resources[:, 0] != 0,
        load_weight=resources[:, 1].copy(),
        neighborhood=_dense(table[:, 0]),
        location=_dense(table[:, 1]),
        capacity=table[:, 2 : 2 + count].copy(),
        safety=table[:, 2 + count : 2 + 2 * count].copy(),
        distance=table[:, 2 + 2 * count :].astype(np.int32),
        spread=spread,
        dependencies=np.array(pairs, np.int64).reshape(-1, 2),
        service=work[:, 0].copy(),
        requirement=work[:, 1:-1].copy(),
        move_cost=work[:, -1].copy(),
        balances=goals.copy(),
        process_move_weight=weights[0],
        service_move_weight=weights[1],
        machine_move_weight=weights[2],
    )
    most = _most_cost(instance)
    if most > LARGEST_COST:
        raise api.InvalidSpec(f"{name}: an assignment may cost {most}, wanted: at most {LARGEST_COST}")
    return instance


def parse_assignment(data: bytes, name: str, instance: Instance) -> Ints64:
    """Parse an assignment: the machine of each process.

    Raises:
        InvalidSpec: The message has file, line and position, the value seen and the value wanted.
    """
    numbers = _Numbers(data, name)
    machines = numbers.block(instance.processes, 1, f"a machine for each of {instance.processes} processes")
    numbers.within(machines, "the machine of process {}", most=instance.machines - 1)
    numbers.end(f"the machine of process {instance.processes - 1}, the last one")
    return machines[:, 0].copy()


def assignment_text(assignment: Ints64) -> str:
    """Format an assignment as one line, as in the challenge."""
    return " ".join(map(str, assignment.tolist())) + "\n"


def _dense(values: Ints64) -> Ints64:
    """Renumber groups without gaps, since counts are stored in arrays as long as the largest number."""
    return np.unique(values, return_inverse=True)[1].reshape(-1).astype(np.int64)


def _most_cost(instance: Instance) -> int:
    """Return an upper bound of the cost of any assignment."""
    use = [int(total) for total in instance.requirement.sum(axis=0)]
    room = [int(total) for total in instance.capacity.sum(axis=0)]
    load = sum(int(weight) * total for weight, total in zip(instance.load_weight, use, strict=True))
    balance = sum(int(weight * target) * (room[r1] + room[r2]) for r1, r2, target, weight in instance.balances.tolist())
    moves = instance.process_move_weight * int(instance.move_cost.sum()) + instance.processes * (
        instance.service_move_weight + instance.machine_move_weight * int(instance.distance.max())
    )
    return int(load + balance + moves)


class _Numbers:
    """Reads the integers of a text in order."""

    def __init__(self, data: bytes, name: str) -> None:
        self._data, self._name = data, name
        self._at = self._block_at = 0
        self._block_width = 1
        self._values: Ints64 = np.zeros(0, np.int64)
        if data.strip():
            with warnings.catch_warnings():
                warnings.simplefilter("error", DeprecationWarning)
                try:
                    self._values = np.fromstring(data, np.int64, sep=" ")
                except DeprecationWarning, ValueError:
                    self._raise_not_a_number()

    def one(self, what: str, least: int = 0) -> int:
        """Return the next number."""
        value = int(self.block(1, 1, what)[0, 0])
        if not least <= value <= LARGEST:
            self._raise_invalid(self._at - 1, f"{what}, {least} to {LARGEST}")
        return value

    def block(self, rows: int, width: int, what: str = "") -> Ints64:
        """Return the next `rows` x `width` numbers as a view."""
        if self._at + rows * width > len(self._values):
            where = f"{self._name}: ends after {len(self._values)} numbers"
            raise api.InvalidSpec(
                f"{where}, wanted: {what or f'{rows} x {width} numbers from number {self._at + 1} on'}"
            )
        self._block_at, self._block_width = self._at, width
        self._at += rows * width
        return self._values[self._block_at : self._at].reshape(rows, width)

    def within(self, values: Ints64, what: str, first: int = 0, most: int = LARGEST) -> None:
        """Check that values are from 0 to `most`. `values` are columns of the last block, from column `first` on."""
        wrong = np.argwhere((values < 0) | (values > most))
        if len(wrong):
            line, column = (int(place) for place in (*wrong[0], 0)[:2])
            self._raise_invalid(
                self._block_at + line * self._block_width + first + column, f"{what.format(line)}, 0 to {most}"
            )

    def end(self, what: str) -> None:
        """Check that no numbers are left."""
        if self._at < len(self._values):
            self._raise_invalid(self._at, f"nothing after {what}")

    def _raise_invalid(self, index: int, wanted: str) -> None:
        seen = 0
        for number, line in enumerate(self._data.splitlines(), 1):
            words = line.split()
            if index < seen + len(words):
                word = words[index - seen].decode(errors="replace")
                where = f"{self._name}, line {number}, number {index - seen + 1} of it"
                raise api.InvalidSpec(f"{where}: {word!r}, wanted: {wanted}")
            seen += len(words)
        raise AssertionError(f"number {index} of {seen}")

    def _raise_not_a_number(self) -> None:
        for number, line in enumerate(self._data.splitlines(), 1):
            for place, word in enumerate(line.split(), 1):
                if not word.removeprefix(b"-").isdigit():
                    shown = word[:40].decode(errors="replace")
                    where = f"{self._name}, line {number}, number {place} of it"
                    raise api.InvalidSpec(f"{where}: {shown!r}, wanted: a whole number")
        raise api.InvalidSpec(f"{self._name}: not whole numbers separated by white space")
