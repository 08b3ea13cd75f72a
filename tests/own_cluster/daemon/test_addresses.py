"""Listen address and advertised address of a node."""

import socket
from pathlib import Path

import pytest

from swarmlab.api import InvalidSpec
from swarmlab.edges.network_address import Address, parse_address, split_address, to_address
from swarmlab.own_cluster.daemon.config import DaemonConfig, change_addresses, resolve_addresses


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("10.0.0.1", Address("10.0.0.1", 2377)),
        ("10.0.0.1:99", Address("10.0.0.1", 99)),
        ("manager.example:99", Address("manager.example", 99)),
        ("fe80::1", Address("fe80::1", 2377)),
        ("[fe80::1]:99", Address("fe80::1", 99)),
        ("[fe80::1]", Address("fe80::1", 2377)),
    ],
)
def test_addresses_are_read(text: str, expected: Address) -> None:
    """The port is optional. IPv6 needs brackets only before a port."""
    assert parse_address("address", text) == expected
    assert parse_address("address", expected.text) == expected


@pytest.mark.parametrize("text", ["", ":2377", "2377", "host:", "host:x", "host:70000", "a b:1", "[fe80::1:99"])
def test_other_texts_are_refused(text: str) -> None:
    with pytest.raises(InvalidSpec, match=r"^join address: '.*', wanted: HOST or HOST:PORT$"):
        parse_address("join address", text)


@pytest.mark.parametrize(
    ("text", "parts"),
    [("", ("", "")), (":99", ("", "99")), ("[::]:99", ("::", "99")), ("fe80::1", ("fe80::1", "")), ("a", ("a", ""))],
)
def test_addresses_of_peers_may_lack_a_part(text: str, parts: tuple[str, str]) -> None:
    assert split_address(text) == parts


def test_an_address_to_connect_to_needs_a_port() -> None:
    assert to_address("[::1]:99") == ("::1", 99)
    with pytest.raises(ValueError, match="invalid literal"):
        to_address("::1")


def config(**fields: str) -> DaemonConfig:
    return DaemonConfig(state_dir=Path("/nowhere"), **fields)  # type: ignore[arg-type]


def test_others_reach_a_node_where_it_listens() -> None:
    bound, reached = resolve_addresses(config(listen_addr="127.0.0.1:4000"))
    assert (bound, reached) == (Address("127.0.0.1", 4000), Address("127.0.0.1", 4000))


def test_the_advertised_address_has_the_listening_port_unless_it_names_one() -> None:
    assert resolve_addresses(config(), advertise="10.1.1.1")[1] == Address("10.1.1.1", 2377)
    assert resolve_addresses(config(advertise_addr="10.1.1.1:5000"))[1] == Address("10.1.1.1", 5000)


def test_a_request_goes_before_the_process_flags() -> None:
    started = config(listen_addr="0.0.0.0:1000", advertise_addr="10.1.1.1")
    assert resolve_addresses(started, "0.0.0.0:2000", "10.2.2.2") == (
        Address("0.0.0.0", 2000),
        Address("10.2.2.2", 2000),
    )


def test_an_interface_stands_for_its_address() -> None:
    assert resolve_addresses(config(), "lo:4000", "lo") == (Address("127.0.0.1", 4000), Address("127.0.0.1", 4000))


def test_a_node_that_listens_everywhere_is_reached_at_one_address() -> None:
    _, reached = resolve_addresses(config())
    assert not reached.is_wildcard
    assert reached.port == 2377


@pytest.mark.parametrize(
    ("stored", "listen", "advertise", "expected"),
    [
        ("0.0.0.0:1 10.0.0.1:1", "", "", "0.0.0.0:1 10.0.0.1:1"),
        ("0.0.0.0:1 10.0.0.1:1", "0.0.0.0:2", "", "0.0.0.0:2 10.0.0.1:2"),
        ("0.0.0.0:1 10.0.0.1:5", "0.0.0.0:2", "", "0.0.0.0:2 10.0.0.1:5"),
        ("10.0.0.1:1 10.0.0.1:1", "10.0.0.2:0", "", "10.0.0.2:1 10.0.0.2:1"),
        ("10.0.0.1:1 10.0.0.1:1", "", "10.0.0.2", "10.0.0.2:1 10.0.0.2:1"),
        ("10.0.0.1:1 198.51.100.7:1", "", "198.51.100.8", "10.0.0.1:1 198.51.100.8:1"),
        ("10.0.0.1:1 198.51.100.7:1", "10.0.0.1:1", "", "10.0.0.1:1 198.51.100.7:1"),
        ("10.0.0.1:1 10.0.0.1:1", "0.0.0.0:3", "10.0.0.2", "0.0.0.0:3 10.0.0.2:3"),
    ],
)
def test_a_change_of_one_address_follows_through(stored: str, listen: str, advertise: str, expected: str) -> None:
    old_listen, old_advertise = (parse_address("address", text) for text in stored.split())
    changed = change_addresses((old_listen, old_advertise), listen, advertise)
    assert " ".join(address.text for address in changed) == expected


def test_port_0_is_a_free_one() -> None:
    bound, reached = resolve_addresses(config(listen_addr="127.0.0.1:0"))
    assert bound == reached
    assert bound.port > 0


def test_no_other_socket_gets_the_chosen_port_before_the_manager_listens() -> None:
    chosen = {resolve_addresses(config(listen_addr="127.0.0.1:0"))[0].port for _ in range(200)}
    assert len(chosen) == 200
    for _ in range(500):
        with socket.create_server(("127.0.0.1", 0)) as other:
            assert other.getsockname()[1] not in chosen
    for port in chosen:
        socket.create_server(("127.0.0.1", port)).close()


@pytest.mark.parametrize("text", ["0.0.0.0", "[::]:2377", "manager.example"])
def test_an_address_that_others_cannot_use_is_refused(text: str) -> None:
    with pytest.raises(InvalidSpec, match="advertise address"):
        resolve_addresses(config(), advertise=text)
