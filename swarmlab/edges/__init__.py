"""Adapters: real I/O behind the protocols of the other packages.

Duty: clock, timers and seeds (`loop_driver.py`), the gRPC services and the control socket (`grpc/`), certificates and
the TLS port (`tls/`), files (`disk/`), the clients of `docker/` and `kubernetes/`, and the log (`log_output.py`).
Takes: effects of the components.
Gives: events: received messages, results and failures.
Never: holds a policy; never imports the simulator.
"""
