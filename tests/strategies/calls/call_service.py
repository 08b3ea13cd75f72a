"""The program in the containers of measure_calls.py. It needs only the standard library.

`serve WORK_MS [CALLEE]` computes, calls the next service, and answers with the nodes that the request has passed.
`load RATE SECONDS` sends requests to `web` at random times, and prints the mean time and the share of remote calls.
"""

import itertools
import os
import random
import socket
import socketserver
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import cache

PORT = 7000
#: Persistent connections to a callee. The overlay balances connections, not calls.
CONNECTIONS = 240


@cache
def connect(service):
    return [socket.create_connection((service, PORT), timeout=30) for _ in range(CONNECTIONS)]


def call(service):
    connection = connect(service).pop(0)
    connection.sendall(b"?")
    answer = connection.recv(100)
    connect(service).append(connection)
    return answer


def serve(work_ms, callee=""):
    def handle(connection, *_):
        while connection.recv(1):
            end = time.thread_time() + float(work_ms) / 1000 * random.uniform(0.5, 1.5)
            while time.thread_time() < end:
                pass
            connection.sendall(os.environ["NODE"].encode() + (call(callee) if callee else b""))

    os.sched_setaffinity(0, [sorted(os.sched_getaffinity(0))["ab".index(os.environ["NODE"])]])
    socketserver.TCPServer.request_queue_size = 4 * CONNECTIONS
    socketserver.ThreadingTCPServer(("", PORT), handle).serve_forever()


def load(rate, seconds):
    def request():
        start, nodes = time.perf_counter(), call("web")
        return time.perf_counter() - start, [one != other for one, other in itertools.pairwise(nodes)]

    for _ in range(30):  # Opens all connections.
        request()
    rng, start, sent = random.Random(1), time.monotonic(), []
    with ThreadPoolExecutor(CONNECTIONS) as pool:
        for at in sorted(rng.uniform(0, int(seconds)) for _ in range(int(rate) * int(seconds))):
            time.sleep(max(0, start + at - time.monotonic()))
            sent.append(pool.submit(request))
    times, hops = zip(*(one.result() for one in sent), strict=True)
    print(1000 * sum(times) / len(times), sum(map(sum, hops)) / sum(map(len, hops)))


if __name__ == "__main__":
    {"serve": serve, "load": load}[sys.argv[1]](*sys.argv[2:])
