"""Component that stores where the local data of each replica lies."""

from collections.abc import Iterable, Iterator, Sequence
from hashlib import blake2s

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import RETRY_TIMER, Effect, Event, ProposalItem, ProposalQueue, Proposed, TimerFired
from swarmlab.framework.store import EMPTY, BecameLeader, Committed, Snapshot
from swarmlab.scheduling.facts.data_nodes import find_lasting_data, remembers_data
from swarmlab.scheduling.facts.replica_data import (
    DATA_EXTENSION,
    DATA_KIND,
    ReplicaData,
    load_replica_data,
    to_replica_data,
)
from swarmlab.scheduling.facts.task_states import SlotKey, node_is_lost

#: Maximum number of data records that are kept for replicas of removed services. The oldest removals are dropped.
MAX_REMOVED = 1_000


class DataKeeper:
    """Keeps a `ReplicaData` in the store for each replica with local data. Lives for one leader term.

    It reads all tasks at the start of a term, so it also adds the records that an earlier version did not write.
    """

    name = "data"

    def __init__(self) -> None:
        self._proposals: ProposalQueue[SlotKey | None] = ProposalQueue()
        self._reset(EMPTY)

    def _reset(self, view: Snapshot) -> None:
        self._view = view
        self._proposals.reset()
        #: Services whose tasks have or had local data.
        self._services: set[api.ServiceId] = set()
        #: {slot to check: its service}. The service is kept here, since it may be removed before the check.
        self._slots: dict[SlotKey, api.Service] = {}
        #: Whether to check all records: a service with data was created or removed, or a machine may have rejoined.
        self._needs_sweep = bool(view.count(api.Resource))
        for service in view.services():
            self._add_service(service)

    @property
    def ignores_routine(self) -> bool:
        """Whether it has no pending work, so that the runner may skip routine commits; see `Component`."""
        return not (self._slots or self._needs_sweep)

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        effects: list[Effect] = []
        match event:
            case Committed():
                self._view = event.view
                self._on_change(event.changes)
            case BecameLeader(view=view):
                self._reset(view)
            case Proposed():
                settled = self._proposals.on_proposal_result(event, now)
                effects += settled.effects
                for key in settled.again:
                    self._needs_sweep |= key is None
                    self._mark(key)
            case TimerFired(name=name) if name == RETRY_TIMER:
                self._proposals.resume()
            case _:
                return ()
        if self._proposals.is_busy or not (self._slots or self._needs_sweep):
            return effects
        items = self._store_slots() or [*self._sweep(now)]
        return effects + self._proposals.propose(items) if items else effects

    def _on_change(self, changes: Iterable[api.Change]) -> None:
        services = self._services
        for change in changes:
            obj = change.object
            if type(obj) is api.Task:
                if services and obj.service_id in services and obj.node_id:
                    self._mark(SlotKey(obj.service_id, obj.slot))
            elif type(obj) is api.Service:
                if change.kind is api.ChangeKind.REMOVED:
                    self._needs_sweep |= obj.id in services
                    services.discard(obj.id)
                elif obj.id not in services:
                    self._add_service(obj)
            elif type(obj) is api.Node:
                is_gone = change.kind is api.ChangeKind.REMOVED or node_is_lost(obj)
                self._needs_sweep |= is_gone or bool(obj.description and obj.description.earlier_ids)

    def _add_service(self, service: api.Service) -> None:
        specs = filter(None, (service.spec, service.previous_spec))
        if any(find_lasting_data(spec.task) for spec in specs) and remembers_data(self._view, service.spec):
            self._services.add(service.id)
            self._needs_sweep = True
            for task in self._view.tasks_of(service.id):
                self._slots[SlotKey(service.id, task.slot)] = service

    def _mark(self, key: SlotKey | None) -> None:
        if key is not None and (service := self._view.service(key.service)) is not None:
            self._slots[key] = service

    def _store_slots(self) -> list[ProposalItem[SlotKey | None]]:
        slots, self._slots = self._slots, {}
        items: list[ProposalItem[SlotKey | None]] = []
        for key in sorted(slots):
            record = load_replica_data(self._view, slots[key], key.number)
            stored = self._view.resource(DATA_KIND, record.name)
            if record.nodes and record != to_replica_data(stored):
                items.append(ProposalItem(key, (_to_action(record, stored),)))
        if items and self._view.by_name(api.Extension, DATA_KIND) is None:
            items.insert(0, ProposalItem(None, (api.Create(DATA_EXTENSION),)))
        return items

    def _sweep(self, now: api.Instant) -> Iterator[ProposalItem[SlotKey | None]]:
        """Yield changes that update the ids of rejoined nodes, and mark the data records of removed services.

        Of the marked records, only the `MAX_REMOVED` most recently removed are kept.
        """
        if not self._needs_sweep:
            return
        self._needs_sweep = False
        removed: list[tuple[ReplicaData, api.Resource]] = []
        for stored in self._view.all(api.Resource):
            if (record := to_replica_data(stored)) is None:
                continue
            if (service := self._view.by_name(api.Service, record.service)) is None:
                removed.append((record, stored))
            else:
                tasks = self._view.tasks_in(service.id, record.slot)
                yield from _update(replace(record.with_rejoined(self._view, tasks), removed_at=None), stored)
        removed.sort(key=lambda pair: (-(pair[0].removed_at or now), pair[0].slot))
        for record, stored in removed[:MAX_REMOVED]:
            yield from _update(replace(record.with_rejoined(self._view), removed_at=record.removed_at or now), stored)
        for _, stored in removed[MAX_REMOVED:]:
            yield ProposalItem(None, (api.Delete(api.Resource, stored.id),))


def _update(record: ReplicaData, stored: api.Resource) -> Iterator[ProposalItem[SlotKey | None]]:
    if record != to_replica_data(stored):
        yield ProposalItem(None, (_to_action(record, stored),))


def _to_action(record: ReplicaData, stored: api.Resource | None) -> api.Action:
    if stored is not None:
        return api.Update(replace(stored, payload=record.to_payload()))
    key = api.ResourceId(blake2s(record.name.lower().encode()).hexdigest()[: len(DATA_EXTENSION.id)])
    name = api.Annotations(record.name)
    return api.Create(api.Resource(id=key, annotations=name, kind=DATA_KIND, payload=record.to_payload()))
