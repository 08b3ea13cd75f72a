"""The answers of the name server, which need no kernel."""

import asyncio
from ipaddress import IPv4Network

import dns.flags
import dns.message
import dns.rcode
import pytest
from msgspec.structs import replace
from overlay_builders import overlay

from swarmlab import api
from swarmlab.own_cluster.executors.docker.networks import overlay_dns
from swarmlab.own_cluster.overlay import host
from swarmlab.own_cluster.overlay.host import ResolverConfig, read_resolver_config
from swarmlab.own_cluster.overlay.names import NameTable
from swarmlab.own_cluster.overlay.resolver import build_answer, query_servers
from swarmlab.own_cluster.overlay.state import OverlaySite, OverlayState
from swarmlab.own_cluster.overlay.wanted import MachineFacts, wanted_state

FRONT = overlay("front", "10.70.1.0/24")
BACK = replace(overlay("back"), spec=api.NetworkSpec(annotations=api.Annotations("Back"), internal=True))


def at(address, *names):
    return api.OverlayAddress(network_id="front" if ".1." in address else "back", address=address, names=names)


def task(name, service, *addresses, node="n1", **more):
    return api.OverlayTask(
        id=name, node_id=node, service_id=service, addresses=addresses, **{"is_serving": True, **more}
    )


def records(*more_tasks):
    state = OverlayState()
    services = (
        api.OverlayService(id="db", addresses=(at("10.70.0.2", "s_db", "db"),)),
        api.OverlayService(id="web", addresses=(at("10.70.1.2", "web"),)),
        api.OverlayService(id="cache", addresses=(api.OverlayAddress(network_id="back", names=("cache",)),)),
    )
    tasks = (
        task("d1", "db", at("10.70.0.3", "s_db.1.d1", "primary", "db")),
        task("d2", "db", at("10.70.0.4", "s_db.2.d2", "leaving"), is_serving=False),
        task("w1", "web", at("10.70.1.3", "web.1.w1"), at("10.70.0.5", "web.1.w1")),
        task("a1", "app", at("10.70.1.4")),
        task("o1", "own", at("10.70.1.5"), has_own_dns=True),
    )
    nodes = tuple(api.OverlayNode(id=f"n{n}", address=f"10.0.0.{n}", machine=f"m{n}", is_down=n == 2) for n in (1, 2))
    state.apply(api.OverlayChanges(nodes=nodes, networks=(FRONT, BACK), services=services, tasks=(*tasks, *more_tasks)))
    return state


def ask(client, name, kind="A", *, names=None, is_stream=False):
    names = names or NameTable(records())
    scope = names.scope(client, "front" if ".1." in client else "back")
    answer, _ = build_answer(dns.message.make_query(name, kind).to_wire(), names, scope, is_stream=is_stream)
    return dns.message.from_wire(answer) if answer is not None else None


def texts(response):
    if response is None:
        return "forwarded"
    found = sorted(record.to_text() for records in response.answer for record in records)
    return " ".join(found) or dns.rcode.to_text(response.rcode())


WEB, APP, DB, OWN = "10.70.1.3", "10.70.1.4", "10.70.0.3", "10.70.1.5"


@pytest.mark.parametrize(
    ("client", "question", "answer"),
    [
        (WEB, "db", "10.70.0.2"),
        (WEB, "S_DB.", "10.70.0.2"),
        (WEB, "db.back", "10.70.0.2"),
        (WEB, "db.swarmlab.internal", "10.70.0.2"),
        (WEB, "tasks.db", "10.70.0.3"),
        (WEB, "primary", "10.70.0.3"),
        (WEB, "s_db.2.d2", "10.70.0.4"),
        (WEB, "db AAAA", "NOERROR"),
        (WEB, "3.0.70.10.in-addr.arpa PTR", "s_db.1.d1.Back."),
        (WEB, "db MX", "NOERROR"),
        (WEB, "db TXT", "forwarded"),
        (WEB, "cache SRV", "forwarded"),
        (WEB, "db.swarmlab.internal TXT", "NOERROR"),
        (DB, "db TXT", "NOERROR"),
        (OWN, "web TXT", "REFUSED"),
        (WEB, "cache", "NXDOMAIN"),
        (WEB, "example.org.swarmlab.internal", "NXDOMAIN"),
        (WEB, "db.example.org", "forwarded"),
        (APP, "web", "10.70.1.2"),
        (APP, "db", "forwarded"),
        (APP, "3.0.70.10.in-addr.arpa PTR", "forwarded"),
        (DB, "web", "NXDOMAIN"),
        (DB, "leaving", "NXDOMAIN"),
        (DB, "example.org", "NXDOMAIN"),
        (OWN, "web", "10.70.1.2"),
        (OWN, "example.org", "REFUSED"),
    ],
)
def test_a_client_sees_the_names_of_its_networks(client, question, answer):
    assert texts(ask(client, *question.split())) == answer


def test_a_long_answer_is_whole_over_tcp():
    names = NameTable(records(*(task(f"c{one}", "cache", at(f"10.70.0.{one}")) for one in range(10, 210))))
    cut, whole = (ask(DB, "cache", names=names, is_stream=is_stream) for is_stream in (False, True))
    assert (bool(cut.flags & dns.flags.TC), len(cut.answer[0]), len(whole.answer[0])) == (True, 29, 200)


@pytest.mark.parametrize(
    ("answering", "has_other", "wanted"), [((), False, []), (["10.0.0.2"], False, [9]), (["10.0.0.2"], True, [3])]
)
def test_the_task_of_a_node_that_is_down_serves_while_its_machine_answers_and_no_other_does(
    answering, has_other, wanted
):
    state, site = (
        records(task("d9", "db", at("10.70.0.9"), node="n2", is_serving=False, is_lost=True)),
        OverlaySite("c", "m1"),
    )
    state.apply(api.OverlayChanges(removed=() if has_other else ("d1",)))
    addresses = [f"10.70.0.{number}" for number in wanted]
    kernel = wanted_state(state, site, MachineFacts([site.bridge("back")], answering=answering))
    assert [address for _, address in kernel.backends] == addresses
    assert texts(ask(WEB, "tasks.db", names=NameTable(state, answering))) == (" ".join(addresses) or "NXDOMAIN")


@pytest.mark.parametrize(
    ("given", "machine", "settings"),
    [
        ({"Dns": ["10.0.0.53"]}, ResolverConfig(), {"Dns": ["10.70.1.1", "10.0.0.53"]}),
        ({"DnsOptions": ["ndots:2"]}, ResolverConfig(search=("lan",)), {"DnsSearch": ["swarmlab.internal", "lan"]}),
        ({"DnsSearch": ["."]}, ResolverConfig(options=("ndots:5",)), {"DnsSearch": ["swarmlab.internal"]}),
        (
            {"DnsOptions": ["ndots:0", "rotate"]},
            ResolverConfig(),
            {"DnsOptions": ["rotate"], "DnsSearch": ["swarmlab.internal"]},
        ),
    ],
)
def test_the_dns_settings_of_a_container(given, machine, settings, monkeypatch):
    monkeypatch.setattr("swarmlab.own_cluster.executors.docker.networks.read_resolver_config", lambda: machine)
    assert overlay_dns(given, FRONT) == {"Dns": ["10.70.1.1"], **settings}


def test_a_network_that_is_no_overlay_gives_a_task_the_names_outside():
    names = NameTable(records(task("x", "other", at("10.70.0.9"), has_other_exit=True)))
    assert [texts(ask(client, "example.org", names=names)) for client in ("10.70.0.9", DB)] == ["forwarded", "NXDOMAIN"]


def test_a_name_stays_on_the_network_that_has_tasks_while_a_service_gets_another():
    state = records()
    state.services["db"] = api.OverlayService(id="db", addresses=(at("10.70.1.9", "db"), at("10.70.0.2", "db")))
    assert [texts(ask(client, "db", names=NameTable(state))) for client in (WEB, APP)] == ["10.70.0.2", "10.70.1.9"]


def test_the_name_servers_of_the_engine_come_before_those_of_the_machine(tmp_path):
    (tmp_path / "resolv.conf").write_text("nameserver 127.0.0.53\nsearch lan\n")
    assert read_resolver_config(tmp_path) == ResolverConfig(("127.0.0.53",), ("lan",))
    (tmp_path / "docker").mkdir()
    (tmp_path / "docker" / "daemon.json").write_text('{"dns": ["127.0.0.2"], "dns-opts": ["ndots:2"], "debug": true}')
    assert read_resolver_config(tmp_path) == ResolverConfig(("127.0.0.2",), ("lan",), ("ndots:2",))


@pytest.mark.parametrize(
    ("servers", "answer"),
    [
        (["late", "silent"], "NOERROR"),
        (["late", "REFUSED"], "NOERROR"),
        (["silent", "closed", "NXDOMAIN"], "NXDOMAIN"),
        (["SERVFAIL", "NOERROR"], "NOERROR"),
        (["REFUSED", "closed"], "REFUSED"),
        (["closed"], "SERVFAIL"),
        (["silent"], "SERVFAIL"),
    ],
)
async def test_an_outside_server_may_answer_after_the_next_one_was_queried(servers, answer, monkeypatch):
    monkeypatch.setattr("swarmlab.own_cluster.overlay.resolver._NEXT_SERVER_SECONDS", 0.001)
    monkeypatch.setattr(
        "swarmlab.own_cluster.overlay.resolver._FORWARD_SECONDS", 0.01 if servers == ["silent"] else None
    )
    query, last_queried = dns.message.make_query("example.org", "A"), asyncio.Event()

    async def send(server, _):
        if server == servers[-1]:
            last_queried.set()
        if server == "closed":
            raise ConnectionRefusedError
        if server in ("late", "silent"):
            await (last_queried if server == "late" else asyncio.Event()).wait()
        response = dns.message.make_response(query)
        response.set_rcode(dns.rcode.from_text(server.replace("late", "NOERROR")))
        return response.to_wire()

    assert texts(dns.message.from_wire(await query_servers(servers, query.to_wire(), send))) == answer


@pytest.mark.parametrize("wide", ["10.0.0.0/8", "10.0.0.0/9", "10.64.0.0/10"])
def test_an_overlay_may_lie_within_a_wide_route_but_not_over_the_machine_or_its_router(wide, monkeypatch):
    table = [(IPv4Network(wide), "tun0", ""), (IPv4Network("0.0.0.0/0"), "tun0", "10.70.2.1")]
    monkeypatch.setattr(host, "_routes", lambda: table)
    monkeypatch.setattr(host, "_addresses", lambda _: {"10.70.1.5": "tun0"})
    routes = host.read_routes(OverlaySite("c", "m1"))
    found = (api.overlapping_route(routes, one) for one in ("10.70.0.0/24", "10.70.1.0/24", "10.70.2.0/24", wide))
    assert [route and route.subnet for route in found] == [None, "10.70.1.5/32", "10.70.2.1/32", wide]


@pytest.mark.parametrize("code", [0, 1])
async def test_a_node_whose_rules_do_not_load_claims_no_overlays(code, tmp_path, monkeypatch):
    (tmp_path / "nft").write_text(f"#!/bin/sh\necho 'Error: no fib' >&2\nexit {code}\n")
    (tmp_path / "nft").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv(host.OVERLAY_VARIABLE, "on")
    monkeypatch.setattr("os.geteuid", lambda: 0)
    for name in ("_has_capabilities", "_shares_network", "_load_bridge_filter"):
        monkeypatch.setattr(host, name, lambda *_: True)
    obstacle = await host.find_obstacle("")
    assert obstacle.endswith("(nft: Error: no fib)") if code else obstacle == ""
