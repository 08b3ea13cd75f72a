"""The HTTP API of a Docker Engine in swarm mode, for unmodified Docker clients.

Duty: translates requests of Docker's API to calls of the control API, and the answers to Docker's JSON.
Takes: HTTP requests on a unix socket, or over TLS with client certificates.
Gives: the answers, errors and streams of a Docker Engine.
Never: decides anything; the control API does.
"""
