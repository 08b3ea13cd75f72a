"""Load tests of published ports, for `swarmlab bench requests`.

Duty: clients, servers and hosts in network namespaces, and the count of requests that fail while tasks move.
Takes: rates, durations, and the events to cause.
Gives: numbers of failed requests, latencies, and the cost of relays.
Never: sends traffic to anything but the loopback and the hosts that it has made.
"""
