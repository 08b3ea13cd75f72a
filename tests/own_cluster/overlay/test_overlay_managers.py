"""What the managers do for overlays: choose carriers and subnets, send records, and keep tasks from broken nodes."""

import random
import subprocess
import sys
from ipaddress import ip_network

import pytest
from fleet.earlier_release import unpack_release
from msgspec.structs import replace
from overlay_builders import overlay, own_node, service_on, task_on
from scheduling.allocator.allocator_harness import AllocatorHarness, network, node

from swarmlab import api
from swarmlab.api.dispatcher import NO_ENGINE
from swarmlab.cli.diagnosis.doctor_checks import CHECKS, ClusterFacts, run_checks
from swarmlab.control_plane.manager.controlapi import create_network, remove_network
from swarmlab.control_plane.manager.dispatcher.assignments import NodeStatusUpdate, _with_update
from swarmlab.control_plane.manager.dispatcher.dispatcher import _reached_at
from swarmlab.control_plane.manager.overlay_table import OverlayTable, all_records
from swarmlab.control_plane.manager.route_distributor import RouteDistributor, TasksWithdrawn
from swarmlab.framework.component import DELAY_TIMER, PostEvent, Received, Send, TimerFired
from swarmlab.framework.store import BecameLeader, ImmediateProposer, Store
from swarmlab.framework.store.codec import decode_snapshot, encode_change, encode_entry, encode_snapshot
from swarmlab.own_cluster.overlay.state import OverlayState, serving_addresses
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness

BACK = overlay()
WEB = service_on(BACK)


def allocated(*objects):
    harness = AllocatorHarness()
    harness.become_leader()
    for one in objects:
        harness.put(one)
    return harness


def spec(*, subnet="", ipv6=False, **options):
    ipam = api.IPAMOptions(configs=(api.IPAMConfig(subnet=subnet),)) if subnet else None
    driver = api.Driver("overlay", options)
    return api.NetworkSpec(annotations=api.Annotations("a"), driver_config=driver, ipam=ipam, ipv6_enabled=ipv6)


ENGINES = [node(f"e{number}", "overlay", stock=True) for number in (1, 2)]


@pytest.mark.parametrize(
    ("nodes", "wanted", "driver"),
    [
        ([own_node(1)], spec(), api.OWN_OVERLAY),
        ([own_node(1), own_node(2), ENGINES[0]], spec(), api.OWN_OVERLAY),
        ([own_node(1), own_node(2), *ENGINES], spec(), "overlay"),
        ([own_node(1), *ENGINES], spec(**{"swarmlab.nodes": "swarmlab"}), api.OWN_OVERLAY),
        ([own_node(1), own_node(2), ENGINES[0]], spec(**{"swarmlab.nodes": "docker"}), "overlay"),
        ([own_node(1), own_node(2), ENGINES[0]], spec(ipv6=True), "overlay"),
        ([own_node(1), own_node(2)], spec(**{"swarmlab.nodes": "one-machine"}), "local@m1"),
        ([own_node(1)], spec(ipv6=True), "local@m1"),
        ([own_node(1, encrypts=False)], spec(encrypted=""), "local@m1"),
        ([own_node(1, lacks="no root")], spec(), "local@m1"),
        ([own_node(1, availability=api.Availability.DRAIN), own_node(2, lacks="no root")], spec(), "local@m2"),
        ([own_node(1, availability=api.Availability.DRAIN)], spec(), api.OWN_OVERLAY),
    ],
)
def test_a_network_belongs_to_one_kind_of_node(nodes, wanted, driver):
    harness = allocated(*nodes)
    changes, created = create_network(harness.view, wanted, random.Random(1))
    harness.commit(changes)
    assert harness.view.network(created.id).driver_state.name == driver


def test_a_node_without_names_is_named_and_still_gets_tasks():
    nodes = own_node(1), own_node(2, errors={api.NAMES_ERROR + "back": "dropped"})
    text = "network back: the tasks on n2 resolve no names: dropped"
    assert (findings(*nodes), placed_on(*nodes)) == ([("ERROR", text)], ["n1", "n2"])


def test_a_network_of_an_earlier_release_stays_on_its_machine():
    earlier = replace(network("old"), driver_state=api.Driver("local@m1"))
    assert allocated(own_node(1), own_node(2), earlier).view.network("old").driver_state.name == "local@m1"
    drained = own_node(1, availability=api.Availability.DRAIN)
    assert allocated(drained, earlier).view.network("old").driver_state.name == "local@m1"
    assert allocated(drained, own_node(2), earlier).view.network("old").driver_state.name == "local@m2"


@pytest.mark.parametrize(
    ("nodes", "wanted", "text"),
    [
        ([own_node(n, lacks="nft is missing") for n in (1, 2)], spec(), "cannot connect the machines.*on n1, nft is"),
        ([own_node(n, encrypts=False) for n in (1, 2)], spec(encrypted=""), "no node has WireGuard"),
        ([own_node(1), own_node(2)], spec(ipv6=True), "no IPv6.*swarmlab.nodes=one-machine"),
        ([own_node(1)], spec(subnet="10.0.0.0/16"), "overlaps with the route to 10.0.0.0/24 on eth0 of node n1"),
        ([own_node(1), own_node(2)], spec(**{api.VXLAN_LIST: "99999999"}), "ids of swarmlab's overlays are 4096 to"),
        ([own_node(1)], spec(**{api.MTU_OPTION: "big"}), "'big', wanted: bytes from 68"),
        ([own_node(1)], spec(**{"swarmlab.nodes": "all"}), "'all', wanted: swarmlab or docker or one-machine"),
    ],
)
def test_a_network_that_cannot_be_had_is_refused_by_name(nodes, wanted, text):
    with pytest.raises(api.SwarmlabError, match=f"^network a.*{text}"):
        create_network(allocated(*nodes).view, wanted, random.Random(1))


@pytest.mark.parametrize(
    ("routes", "within"),
    [((), "10.64.0.0/11"), (("10.64.0.0/10",), "10.128.0.0/9"), (("10.0.0.0/8",), "172.16.0.0/16")],
)
def test_no_node_has_a_route_to_a_chosen_subnet(routes, within):
    view = allocated(own_node(1), own_node(2, routes=routes), network("a")).view
    assert ip_network(view.network("a").ipam.configs[0].subnet).subnet_of(ip_network(within))


@pytest.mark.parametrize(
    ("advertised", "is_detected", "connected_from", "reached_at"),
    [
        ("10.0.0.1", False, "127.0.0.1", "10.0.0.1"),
        ("10.0.0.1", True, "127.0.0.1", "10.0.0.1"),
        ("10.0.0.1", False, "192.168.0.1", "10.0.0.1"),
        ("10.0.0.1", True, "192.168.0.1", "192.168.0.1"),
        ("127.0.0.1", False, "192.168.0.1", "192.168.0.1"),
    ],
)
def test_a_node_is_reached_at_the_address_that_it_advertises(advertised, is_detected, connected_from, reached_at):
    description = api.NodeDescription(network=api.NodeNetwork(address=advertised, is_detected=is_detected))
    assert _reached_at(description, connected_from) == reached_at


# Records


def new_store(on_commit=lambda _: None):
    store = Store(ImmediateProposer(), lambda: api.Instant(1), on_commit=on_commit)

    def put(obj, *, remove=False):
        old = store.view.get(type(obj), obj.id)
        if old is None:
            action = api.Create(obj)
        else:
            action = api.Delete(type(obj), obj.id) if remove else api.Update(replace(obj, meta=old.meta))
        store.propose(api.Changes.atomic(action), lambda result: None)

    return store, put


@pytest.mark.search(10)
def test_the_changes_add_up_to_the_records_of_the_whole_store(seed):
    rng, received = random.Random(seed), OverlayState()
    store, put = new_store(
        lambda commit: received.apply(table.changes(table.apply_commit(commit.view, commit.changes).ids))
    )
    table = OverlayTable(store.view)
    for _ in range(150):
        number = rng.randrange(1, 4)
        service = service_on(BACK, f"s{number}", rng.choice(("", f"10.70.0.{number + 1}/24")))
        states = {
            "state": rng.choice(list(api.TaskState)),
            "desired": rng.choice((api.TaskState.RUNNING, api.TaskState.SHUTDOWN)),
        }
        task = task_on(BACK, service, rng.randrange(10, 16), f"n{number}", **states)
        machine = own_node(number, state=rng.choice(list(api.NodeState)), lacks=rng.choice(("", "", "no root")))
        machine = with_report(machine, outage=rng.choice(("", "", "silent")))
        put(rng.choice((BACK, service, machine, task, task, task)), remove=rng.random() < 0.3)
        assert received.nodes | received.networks | received.services | received.tasks == all_records(store.view)


def test_a_removed_overlay_keeps_its_records_and_its_name_under_any_leader():
    store, put = new_store()
    for one in (own_node(1), BACK, task_on(BACK, WEB, 5, "n1")):
        put(one)
    store.propose(remove_network(store.view, BACK.id)[0], lambda result: None)
    changes = OverlayTable(store.view).changes(["back", "t5", "n1"])
    assert (changes.removed, [(api.name_of(one), one.pending_delete) for one in changes.networks]) == (
        (),
        [("back", True)],
    )


def with_report(node, **fields):
    return replace(node, description=replace(node.description, network=replace(node.description.network, **fields)))


@pytest.mark.parametrize(("machine", "stays"), [("m1", True), ("booted", False)])
def test_key_and_troubles_outlast_a_restart_of_the_node_process(machine, stays):
    stored = with_report(own_node(1, failed={2: 0}, errors={"": "no memory"}), public_key="key")
    started = with_report(own_node(1), machine=machine, is_partial=True).description
    for update in ({"description": started}, {"network": started.network}):
        report = api.node_network(_with_update(stored, NodeStatusUpdate(api.NodeState.READY, **update)) or stored)
        assert [bool(one) for one in (report.public_key, report.failed_probes, report.errors)] == [stays] * 3


def test_tasks_of_a_silent_engine_serve_only_if_no_other_does():
    store, put = new_store()
    nodes = own_node(1), replace(own_node(2), status=api.NodeStatus(api.NodeState.DISCONNECTED, NO_ENGINE, "10.0.0.2"))

    def serving(*objects):
        for one in objects:
            put(one)
        state = OverlayState()
        state.apply(OverlayTable(store.view).changes())
        return serving_addresses(state.live_tasks(()))[WEB.id, "back"]

    other = task_on(BACK, WEB, 5, "n1")
    assert serving(*nodes, BACK, WEB, task_on(BACK, WEB, 6, "n2")) == ["10.70.0.6"]
    assert serving(other) == ["10.70.0.5"]
    unhealthy = api.ContainerStatus(networks=(api.ContainerNetwork("back", is_unhealthy=True),))
    assert serving(replace(other, status=replace(other.status, container=unhealthy))) == ["10.70.0.6"]
    assert placed_on(*nodes) == ["n1"]
    [finding] = run_checks(ClusterFacts(now=0, nodes=nodes), {"nodes": CHECKS["nodes"]})
    assert finding.remedy.startswith(f"on n2, {NO_ENGINE}")


def test_a_task_stops_when_all_nodes_have_dropped_it_and_its_name_has_expired():
    routes, effects, now = RouteDistributor(), [], 0

    def step(event):
        effects[:] = routes.step(event, api.Instant(now))

    def released():
        return [one.event for one in effects if isinstance(one, PostEvent) and isinstance(one.event, TasksWithdrawn)]

    store, put = new_store(step)
    for one in (own_node(1), own_node(2), BACK, WEB, task_on(BACK, WEB, 5, "n1")):
        put(one)
    step(BecameLeader(store.view))
    for name in ("n1", "n2"):
        step(Received(name, api.WatchRoutesRequest(), 1))
    put(task_on(BACK, WEB, 5, "n1", desired=api.TaskState.SHUTDOWN))
    sent = [one.message for one in effects if isinstance(one, Send)]
    assert [[task.is_serving for task in message.overlay.tasks] for message in sent] == [[False], [False]]
    step(Received("n1", api.ReportRoutesRequest(sent[0].version), 2))
    now = api.SECOND // 2
    step(Received("n2", api.ReportRoutesRequest(sent[0].version), 2))
    now += api.SECOND - 1
    step(TimerFired(DELAY_TIMER))
    assert ("t5" in routes.withdrawing, released()) == (True, [])
    now += 1
    step(TimerFired(DELAY_TIMER))
    assert released() == [TasksWithdrawn(("t5",))]


def test_texts_of_a_node_do_not_reach_the_configuration_of_others():
    store, put = new_store()
    bad = own_node(1)
    report = replace(bad.description.network, public_key="x\n[Peer]")
    task = task_on(BACK, WEB, 5, "n1")
    container = api.ContainerStatus(networks=(api.ContainerNetwork("back", mac_address="ff:ff:ff:ff:ff:ff"),))
    for one in (replace(bad, description=replace(bad.description, network=report)), BACK, WEB):
        put(one)
    put(replace(task, status=replace(task.status, container=container)))
    records = OverlayTable(store.view).changes()
    assert (records.nodes[0].public_key, records.tasks[0].addresses[0].mac_address) == ("", "")


def test_release_0_3_refuses_a_store_with_an_overlay_and_reads_any_other(tmp_path):
    release = unpack_release("e66017d7", tmp_path)
    program = "import sys; from swarmlab.store.codec import decode_snapshot as read; read(sys.stdin.buffer.read())"
    store, put = new_store()

    def error_of_release():
        data = encode_snapshot(store.view)
        assert decode_snapshot(data).networks() == store.view.networks()
        return subprocess.run([sys.executable, "-c", program], cwd=release, input=data, capture_output=True).stderr

    local = replace(network(api.OWN_OVERLAY), driver_state=api.Driver("local@m1"))
    put(own_node(1))
    put(local)
    assert error_of_release() == b""
    put(BACK)
    assert b"these bytes are of schema 2; this version reads schema 1" in error_of_release()
    entries = [
        encode_entry(1, [encode_change(api.Change(api.ChangeKind.UPDATED, one))]) for one in (local, own_node(1), BACK)
    ]
    assert [entry[1] for entry in entries] == [1, 1, 2]


# Troubles


def findings(*nodes, networks=(BACK,), tasks=()):
    facts = ClusterFacts(now=0, nodes=nodes, networks=networks, services=(WEB,), tasks=tuple(tasks))
    return [(one.level.name, one.text) for one in run_checks(facts, {"networks": CHECKS["networks"]})]


def placed_on(*objects, strategy="spread", network=BACK):
    """Return the nodes that get any of twelve new tasks."""
    tasks = [task_on(network, WEB, number) for number in range(20, 32)]
    view = SchedulerHarness(network, WEB, *objects, *tasks, host=Host.load(strategy, strict=True)).view
    return sorted({view.task(task.id).node_id for task in tasks})


BLOCKED = (own_node(1, failed={3: 0}), own_node(2, failed={3: 0}), own_node(3, failed={1: 0, 2: 0}))


@pytest.mark.parametrize("strategy", ["spread", "random", "optimal", "rebalance"])
def test_no_strategy_uses_a_node_that_the_network_does_not_reach(strategy):
    assert "n3" not in placed_on(*BLOCKED, strategy=strategy)
    assert "" not in placed_on(*BLOCKED, strategy=strategy)


def test_of_a_broken_pair_the_node_with_the_tasks_stays():
    pair = own_node(1, failed={2: 0}), own_node(2, failed={1: 0})
    assert [placed_on(*pair, task_on(BACK, WEB, 5, name)) for name in ("n1", "n2")] == [["n1"], ["n2"]]
    elsewhere = [task_on(overlay("front"), WEB, number, "n2") for number in (6, 7)]
    assert placed_on(*pair, task_on(BACK, WEB, 5, "n1"), *elsewhere) == ["n2"], "the same node on all networks"


def test_a_machine_that_has_died_is_not_taken_for_a_blocked_port():
    nodes = own_node(1, failed={2: 0}), own_node(2)
    assert findings(*nodes) == [("OK", "1 overlay on 2 machines; no probe fails")]
    assert placed_on(*nodes) == ["n1", "n2"]


@pytest.mark.parametrize("key", ["", "back"])
def test_no_port_is_blamed_for_a_node_that_has_reported_an_error(key):
    [(_, text)] = findings(own_node(1, failed={2: 0}), own_node(2, failed={1: 0}, errors={key: "nft failed"}))
    assert text == "network back: n2 cannot set up its part: nft failed"


def test_each_trouble_names_its_nodes_and_its_cause():
    assert [text for _, text in findings(*BLOCKED)] == [
        f"network back: UDP port 4789 is blocked between n{one} (10.0.0.{one}) and n3 (10.0.0.3)" for one in (1, 2)
    ]
    narrow, small = (
        (own_node(1, failed={2: 1350}), own_node(2, failed={1: 1350})),
        overlay("small", **{api.MTU_OPTION: "1300"}),
    )
    assert findings(*narrow, networks=(BACK, small)) == [
        (
            "ERROR",
            "network back: packets are too large between n1 (10.0.0.1) and n2 (10.0.0.2): "
            "1450 bytes do not pass, 1350 do",
        )
    ]
    assert (placed_on(*narrow), placed_on(*narrow, network=replace(small, id="back"))) == (["n1"], ["n1", "n2"])
    routed = own_node(1), own_node(2, routes=["10.70.0.0/16"])
    text = "network back: subnet 10.70.0.0/24 overlaps with the route to 10.70.0.0/16 on eth0 of n2"
    assert (findings(*routed), placed_on(*routed)) == ([("ERROR", text)], ["n1"])
    failing = own_node(1), own_node(2, errors={"": "nft: no memory"})
    text = "network back: n2 cannot set up its part: nft: no memory"
    assert (findings(*failing), placed_on(*failing)) == ([("ERROR", text)], ["n1"])


def test_a_subnet_is_nearly_full_at_four_fifths():
    small = overlay(subnet="10.70.0.0/28")
    tasks = [task_on(small, WEB, number, "n1") for number in range(3, 13)]
    assert findings(own_node(1), networks=(small,), tasks=tasks[1:])[0][0] == "OK"
    assert findings(own_node(1), networks=(small,), tasks=tasks) == [
        ("WARNING", "network back: subnet 10.70.0.0/28 is nearly full: 11 of 13 addresses are in use")
    ]


def test_tasks_on_a_node_that_has_lost_its_overlays_are_an_error():
    found = findings(own_node(1), own_node(2, lacks="no root"), tasks=[task_on(BACK, WEB, 5, "n2")])
    assert found == [("ERROR", "the tasks on n2 are cut off from their overlays: no root")]


def test_a_node_without_wireguard_gets_no_task_of_an_encrypted_network():
    secret, nodes = overlay(encrypted=""), (own_node(1), own_node(2, encrypts=False), own_node(3, lacks="no root"))
    assert placed_on(*nodes, network=secret) == ["n1"]
    assert [text for _, text in findings(*nodes, networks=(secret,))] == [
        "no task of encrypted networks runs on n2: WireGuard is missing (apt install wireguard-tools)",
        "no task of overlays runs on n3: no root",
    ]
