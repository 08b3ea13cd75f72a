"""Which failed requests an outage explains, and the clients that measure it."""

import socket
import threading

from swarmlab.studies.bench.ports.connection_load import NO_ANSWER, ConnectionLoad
from swarmlab.studies.bench.ports.held_connections import open_connections
from swarmlab.studies.bench.ports.outages import Outage, SentRequest, record_outage, summarize_requests

UP, DOWN = "10.0.0.1:80", "10.0.0.2:80"
#: A machine lost its power after 10 s. The managers knew after 40 s that it was back.
POWER = Outage(10.0, 10.1, frozenset({DOWN}))


def test_failures_are_divided_by_what_explains_them() -> None:
    requests = [
        SentRequest(9.0, 9.25, UP, ""),
        SentRequest(9.9, 15.0, UP, "no answer"),  # It was open on the lost machine.
        SentRequest(20.0, 20.0, DOWN, "Connection refused"),
        SentRequest(41.0, 41.0, DOWN, "Connection refused"),
        SentRequest(41.0, 41.5, DOWN, ""),
        SentRequest(5.0, 5.0, DOWN, "Connection refused"),
        SentRequest(20.0, 25.0, UP, "no answer"),
        SentRequest(50.0, 50.0, DOWN, "Connection refused"),
    ]
    found = summarize_requests(requests, [POWER], start=10.0, known=40.0)
    assert found == {
        "requests": 8,
        "failures": 3,
        "failures_open": 1,
        "failures_down": 2,
        "reasons": {f"{DOWN}: Connection refused": 2, f"{UP}: no answer": 1},
        "seconds_until_all_answer": 10.0,
        "seconds_until_return": 10.0,
        "latency_p50_ms": 250.0,
        "latency_p99_ms": 250.0,
        "latency_max_ms": 250.0,
    }


def test_a_killed_process_explains_only_what_was_open() -> None:
    killed = record_outage(lambda: None)
    requests = [
        SentRequest(killed.since - 0.1, killed.until + 0.1, UP, "Connection reset by peer"),
        SentRequest(killed.until + 0.1, killed.until + 0.2, UP, "Connection refused"),
    ]
    found = summarize_requests(requests, [killed], start=killed.since, known=killed.until)
    assert (found["failures_open"], found["failures"]) == (1, 1)


def test_clients_ask_in_turn_whatever_the_answers_are() -> None:
    """One address answers, one refuses, one is silent."""
    ours, theirs = socket.socketpair()
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_server(("127.0.0.1", 0)) as silent:
        with socket.create_server(("127.0.0.1", 0)) as closed:
            refusing = f"127.0.0.1:{closed.getsockname()[1]}"
        answering, waiting = (f"127.0.0.1:{one.getsockname()[1]}" for one in (server, silent))

        def serve() -> None:
            for _ in range(5):
                connection, _ = server.accept()
                with connection:
                    connection.recv(1000)
                    connection.sendall(b"HTTP/1.1 200 OK\r\n\r\nok\n")
            ours.close()

        threading.Thread(target=serve).start()
        with theirs:
            load = ConnectionLoad("tcp", [answering, refusing, waiting], rate=200, timeout=1)
            requests = [SentRequest(*one) for one in load.run(theirs.fileno())]
    reasons = {answering: "", refusing: "Connection refused", waiting: NO_ANSWER}
    assert len(requests) >= 13
    assert all(request.failure == reasons[request.address] for request in requests)


def test_vanishing_clients_reset_their_connections() -> None:
    ours, theirs = socket.socketpair()
    received: list[bytes] = []
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            connection, _ = server.accept()
            with connection:
                try:
                    while data := connection.recv(1000):
                        received.append(data)
                except ConnectionResetError:
                    received.append(b"reset")
            ours.close()

        threading.Thread(target=serve).start()
        with theirs:
            load = ConnectionLoad("vanishing", [f"127.0.0.1:{server.getsockname()[1]}"], rate=50, timeout=5)
            requests = load.run(theirs.fileno())
    assert received[-1] == b"reset"
    assert {failure for *_, failure in requests} == {""}


def test_held_connections_are_open_after_their_answers() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            connections = [server.accept()[0] for _ in range(3)]
            for connection in connections:
                connection.recv(1000)
                connection.sendall(b"HTTP/1.1 200 OK\r\n\r\nok\n")
            for connection in connections:
                assert connection.recv(1000) == b"more"
                connection.close()

        thread = threading.Thread(target=serve)
        thread.start()
        for connection in open_connections(server.getsockname(), 3, await_answers=True):
            connection.sendall(b"more")
            assert connection.recv(1000) == b""
            connection.close()
        thread.join()


def test_each_request_of_udp_has_an_address_of_its_own() -> None:
    ours, theirs = socket.socketpair()
    clients = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))

        def serve() -> None:
            for _ in range(5):
                _, client = server.recvfrom(1000)
                clients.append(client)
                server.sendto(b"\r\n\r\nok\n", client)
            ours.close()

        threading.Thread(target=serve).start()
        with theirs:
            load = ConnectionLoad("udp", [f"127.0.0.1:{server.getsockname()[1]}"], rate=200, timeout=1)
            requests = load.run(theirs.fileno())
    assert [failure for *_, failure in requests[:5]] == [""] * 5
    assert len(set(clients)) == 5
