"""Log broker: sends log lines of tasks from their nodes to clients.

Duty: sends each listening node the subscriptions for its tasks, and forwards the lines that it publishes.
Takes: subscriptions of clients, listening and publishing calls of nodes, commits, closed connections.
Gives: messages to nodes and to clients.
Never: stores a line, or waits for a slow reader; the edge that passes the lines to it does.
"""

import random
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import Disconnected, Effect, Event, Received, Send
from swarmlab.framework.store import BecameLeader, Committed, Snapshot


class LogSubscription:
    """The nodes that have lines for a client, and their states: open, notified, done.

    Without `follow`, it ends once every node is done or lost; `final_error` then lists the missing lines. With
    `follow`, nodes are added when they get a task, and it lasts as long as the client's call. If only tasks are
    selected, `follow` ends with the last one.
    """

    def __init__(
        self, key: str, client: str, call: int, selector: api.LogSelector, options: api.LogSubscriptionOptions
    ) -> None:
        self.id = key
        self.client = client
        self.call = call
        self.selector = selector
        self.options = options
        #: Nodes that may still send lines.
        self.open: set[api.NodeId] = set()
        #: Nodes that got the subscription, and may publish.
        self.notified_nodes: set[api.NodeId] = set()
        self._missing: list[str] = []
        #: {node: time of its newest line}
        self._newest: dict[api.NodeId, api.Instant] = {}

    def stop_following(self, view: Snapshot) -> bool:
        """Follow no longer if only tasks are selected, and all have ended. Return whether that is so now."""
        if not self.options.follow or self._may_grow(view):
            return False
        self.options = replace(self.options, follow=False)
        return True

    def _may_grow(self, view: Snapshot, node_id: api.NodeId | None = None) -> bool:
        """Return whether new lines may come, of one node or of any. Services and nodes may get new tasks."""
        if self.selector.service_ids or self.selector.node_ids:
            return True
        tasks = [view.task(task_id) for task_id in self.selector.task_ids]
        return any(
            task is not None and task.status.state <= api.TaskState.RUNNING and node_id in (None, task.node_id)
            for task in tasks
        )

    def find_nodes(self, view: Snapshot) -> None:
        """Find the nodes that have lines now."""
        for node_id in self.selector.node_ids:
            self.open.add(node_id)
        for task_id in self.selector.task_ids:
            task = view.task(task_id)
            if task is not None and task.node_id:
                self.open.add(task.node_id)
            elif task is not None and not self.options.follow:
                self._missing.append(f"task {task_id} has not been scheduled")
        for service_id in self.selector.service_ids:
            self.open.update(task.node_id for task in view.tasks_of(service_id) if self._has_lines(task))

    def needs_notice(self, task: api.Task) -> bool:
        """Return whether the node of a changed task must get the subscription now. If so, add the node."""
        if task.service_id not in self.selector.service_ids and task.id not in self.selector.task_ids:
            return False
        if not self.options.follow or not self._has_lines(task) or task.node_id in self.open:
            return False
        self.open.add(task.node_id)
        return True

    def message(self, node_id: api.NodeId, view: Snapshot | None) -> api.SubscriptionMessage:
        """Return the message for the node; None closes the subscription.

        A node that was lost continues after its newest line.
        """
        options = self.options
        if view is not None and options.follow and not self._may_grow(view, node_id):
            options = replace(options, follow=False)  # It may have removed the task, and would wait for it.
        newest = self._newest.get(node_id)
        if newest is not None and view is not None:
            options = replace(options, since=newest, tail=0)
        return api.SubscriptionMessage(id=self.id, selector=self.selector, options=options, close=view is None)

    def record_lines(self, node_id: api.NodeId, lines: tuple[api.LogMessage, ...]) -> None:
        """Note the time of the node's newest line."""
        for line in lines:
            if line.timestamp is not None:
                self._newest[node_id] = max(self._newest.get(node_id, line.timestamp), line.timestamp)

    def mark_done(self, node_id: api.NodeId, reason: str = "") -> None:
        """Mark the node as done. `reason` says why its lines are missing, if they are."""
        self.notified_nodes.discard(node_id)
        if self.options.follow and (reason or self.selector.service_ids or self.selector.node_ids):
            return
        if node_id in self.open:
            self.open.discard(node_id)
            if reason:
                self._missing.append(f"node {node_id} {reason}")

    @property
    def is_finished(self) -> bool:
        """Whether no more lines can come."""
        return not self.options.follow and not self.open

    @property
    def final_error(self) -> api.Precondition | None:
        """The result of the client's call; None if all lines came."""
        if not self._missing:
            return None
        reasons = ", ".join(sorted(self._missing))
        return api.Precondition(f"incomplete log stream: some logs could not be retrieved for these reasons: {reasons}")

    def _has_lines(self, task: api.Task) -> bool:
        # A starting task may run already, and wait for its health check.
        return bool(task.node_id) and (self.options.follow or task.status.state >= api.TaskState.STARTING)


def check_request(
    view: Snapshot, selector: api.LogSelector | None, options: api.LogSubscriptionOptions
) -> api.LogSelector:
    """Return the selector if the request is valid.

    Raises:
        InvalidSpec: The selector is empty, or a stream is unknown.
        NotFound: A selected object does not exist.
    """
    if selector is None or not (selector.service_ids or selector.node_ids or selector.task_ids):
        raise api.InvalidSpec("selector: nothing, wanted: the id of a service, a node or a task")
    for stream in options.streams:
        if stream not in (api.LogStream.LOG_STREAM_STDOUT, api.LogStream.LOG_STREAM_STDERR):
            raise api.InvalidSpec(f"options.streams: {int(stream)}, wanted: 1 (stdout) or 2 (stderr)")
    wanted: dict[type[api.StoreObject], Iterable[str]] = {
        api.Service: selector.service_ids,
        api.Node: selector.node_ids,
        api.Task: selector.task_ids,
    }
    for kind, ids in wanted.items():
        for object_id in ids:
            if view.get(kind, object_id) is None:
                raise api.NotFound(f"{api.KINDS[kind]} {object_id} not found")
    return selector


class LogBroker:
    """Forwards log lines while this manager leads.

    * `SubscribeLogsRequest` is answered by `SubscribeLogsMessage`s, until all lines came (None ends the call), some are
      not available (`Precondition` with the reasons), or the client is `Disconnected`.
    * `ListenSubscriptionsRequest` is answered by a `SubscriptionMessage` for each subscription to the node's tasks, and
      by another one with `close` once no more lines are needed. A newer call of a node replaces an older one.
    * The `PublishLogsMessage`s of one call belong to one subscription. The one with `close` is answered.

    A node may only publish lines of its own tasks.
    """

    name = "logbroker"
    #: Classes of the messages that it handles.
    takes = frozenset({api.ListenSubscriptionsRequest, api.SubscribeLogsRequest, api.PublishLogsMessage})

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._view: Snapshot | None = None
        #: {node: number of its listening call}
        self._listening: dict[api.NodeId, int] = {}
        self._subscriptions: dict[str, LogSubscription] = {}
        #: {(node, number of its call): subscription that it publishes for}
        self._publishing: dict[tuple[api.NodeId, int], str] = {}

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:  # noqa: ARG002 - nothing here depends on the time
        match event:
            case Received(sender, message, call):
                try:
                    return self._handle_call(sender, message, call)
                except api.SwarmlabError as error:
                    self._publishing.pop((api.NodeId(sender), call), None)
                    return [Send(sender, error, call)]
            case Committed(view, changes):
                self._view = view
                return self._on_commit(view, changes)
            case Disconnected(peer):
                return self._on_disconnected(peer)
            case BecameLeader(view):
                return self._become_leader(view)
        return []

    def _become_leader(self, view: Snapshot) -> list[Effect]:
        """End the calls of an earlier term. Clients and nodes that are still there call again."""
        ended: list[Effect] = [Send(node, api.NotLeader(), call) for node, call in sorted(self._listening.items())]
        ended += [Send(node, api.NotLeader(), call) for node, call in sorted(self._publishing)]
        ended += [Send(each.client, api.NotLeader(), each.call) for _, each in sorted(self._subscriptions.items())]
        self._listening, self._publishing, self._subscriptions = {}, {}, {}
        self._view = view
        return ended

    def _handle_call(self, sender: str, message: object, call: int) -> list[Effect]:
        if self._view is None:
            raise api.NotLeader
        match message:
            case api.SubscribeLogsRequest():
                return self._subscribe(self._view, sender, message, call)
            case api.ListenSubscriptionsRequest():
                return self._listen(self._view, api.NodeId(sender), call)
            case api.PublishLogsMessage():
                return self._publish(self._view, api.NodeId(sender), message, call)
        raise api.InvalidSpec(f"{type(message).__name__} is not a call that a log broker takes")

    # --- clients

    def _subscribe(self, view: Snapshot, client: str, request: api.SubscribeLogsRequest, call: int) -> list[Effect]:
        options = request.options or api.LogSubscriptionOptions()
        selector = check_request(view, request.selector, options)
        subscription = LogSubscription(api.new_id(self._rng), client, call, selector, options)
        subscription.stop_following(view)
        subscription.find_nodes(view)
        self._subscriptions[subscription.id] = subscription
        effects: list[Effect] = []
        for node_id in sorted(subscription.open):
            if node_id in self._listening:
                effects += self._send_subscription(view, subscription, node_id)
            else:
                subscription.mark_done(node_id, "is not available")
        return effects + self._end_if_finished(subscription)

    def _end_if_finished(self, subscription: LogSubscription) -> list[Effect]:
        if not subscription.is_finished:
            return []
        del self._subscriptions[subscription.id]
        return [Send(subscription.client, subscription.final_error, subscription.call)]

    def _on_task_changed(self, view: Snapshot, task: api.Task) -> list[Effect]:
        """Add the node of the task to the subscriptions that follow it, and end those whose tasks have all ended."""
        effects: list[Effect] = []
        for _, subscription in sorted(self._subscriptions.items()):
            if task.id in subscription.selector.task_ids and subscription.stop_following(view):
                for node_id in sorted(subscription.open - subscription.notified_nodes):
                    subscription.mark_done(node_id, "is not available")
                effects += self._end_if_finished(subscription)
            elif view.task(task.id) is not None and subscription.needs_notice(task) and task.node_id in self._listening:
                effects += self._send_subscription(view, subscription, task.node_id)
        return effects

    def _unsubscribe(self, subscription: LogSubscription) -> list[Effect]:
        """Close the subscription of a disconnected client on its nodes."""
        del self._subscriptions[subscription.id]
        return [
            Send(node_id, subscription.message(node_id, None), self._listening[node_id])
            for node_id in sorted(subscription.notified_nodes & self._listening.keys())
        ]

    # --- nodes

    def _listen(self, view: Snapshot, node_id: api.NodeId, call: int) -> list[Effect]:
        if view.node(node_id) is None:
            raise api.NotFound(f"node {node_id} is not a member of this cluster")
        effects: list[Effect] = []
        earlier = self._listening.get(node_id)
        if earlier is not None and earlier != call:
            effects.append(Send(node_id, api.InvalidSpec(f"node {node_id} opened another listening call"), earlier))
        self._listening[node_id] = call
        for _, subscription in sorted(self._subscriptions.items()):
            if node_id in subscription.open:
                effects += self._send_subscription(view, subscription, node_id)
        return effects

    def _send_subscription(self, view: Snapshot, subscription: LogSubscription, node_id: api.NodeId) -> list[Effect]:
        subscription.notified_nodes.add(node_id)
        return [Send(node_id, subscription.message(node_id, view), self._listening[node_id])]

    def _publish(self, view: Snapshot, node_id: api.NodeId, message: api.PublishLogsMessage, call: int) -> list[Effect]:
        subscription = self._subscription(node_id, message.subscription_id, call)
        for line in message.messages:
            context = line.context
            task = view.task(context.task_id)
            if context.node_id != node_id or (task is not None and task.node_id != node_id):
                whose = context.node_id if context.node_id != node_id else f"{task.node_id if task else ''}"
                raise api.Forbidden(f"node {node_id} cannot publish a line of task {context.task_id} on node {whose!r}")
        self._publishing[node_id, call] = subscription.id
        effects: list[Effect] = []
        if message.messages:
            subscription.record_lines(node_id, message.messages)
            effects.append(Send(subscription.client, api.SubscribeLogsMessage(message.messages), subscription.call))
        if message.close:
            del self._publishing[node_id, call]
            subscription.mark_done(node_id)
            effects += [Send(node_id, api.PublishLogsResponse(), call), *self._end_if_finished(subscription)]
        return effects

    def _subscription(self, node_id: api.NodeId, key: str, call: int) -> LogSubscription:
        """Return the subscription that the node may publish for by this call.

        Raises:
            InvalidSpec: The id is missing, or differs from that of the earlier messages.
            NotFound: There is no such subscription for this node.
        """
        if not key:
            raise api.InvalidSpec("subscription_id: '', wanted: the id of the subscription")
        before = self._publishing.get((node_id, call), key)
        if before != key:
            raise api.InvalidSpec(f"subscription_id: {key!r}, wanted: {before!r} as in the messages before")
        subscription = self._subscriptions.get(key)
        if subscription is None or node_id not in subscription.notified_nodes:
            raise api.NotFound(f"subscription {key} not found")
        return subscription

    def _on_node_lost(self, node_id: api.NodeId, reason: str) -> list[Effect]:
        """Mark the node as done in all subscriptions, because it is not available."""
        self._listening.pop(node_id, None)
        for key in [key for key in self._publishing if key[0] == node_id]:
            del self._publishing[key]
        effects: list[Effect] = []
        for _, subscription in sorted(self._subscriptions.items()):
            subscription.mark_done(node_id, reason)
            effects += self._end_if_finished(subscription)
        return effects

    # --- other events

    def _on_disconnected(self, peer: str) -> list[Effect]:
        effects: list[Effect] = []
        for _, subscription in sorted(self._subscriptions.items()):
            if subscription.client == peer:
                effects += self._unsubscribe(subscription)
        return effects + self._on_node_lost(api.NodeId(peer), "disconnected unexpectedly")

    def _on_commit(self, view: Snapshot, changes: Iterable[api.Change]) -> list[Effect]:
        effects: list[Effect] = []
        for change in changes:
            obj = change.object
            if isinstance(obj, api.Task) and self._subscriptions:
                effects += self._on_task_changed(view, obj)
            elif isinstance(obj, api.Node) and obj.id in self._listening:
                if change.kind is api.ChangeKind.REMOVED:
                    effects += self._on_node_lost(obj.id, "was removed")
                elif obj.status.state is api.NodeState.DOWN:
                    effects += self._on_node_lost(obj.id, "is down")
        return effects
