"""The formats in which other programs describe a cluster.

Duty: translates stack files (`compose/`), Docker's JSON (`docker_json/`), and nodes and pods (`kubernetes/`).
Takes: documents in these formats.
Gives: the objects of `swarmlab.api`, and Docker's JSON of them.
Never: contacts a server.
"""
