"""The formats in which people and other programs describe a cluster.

Duty: translates stack files (`compose/`), Docker's JSON (`docker_json/`), and nodes and pods (`kubernetes/`).
`notation/` reads the values that flags and stack files share.
Takes: documents in these formats.
Gives: the objects of `swarmlab.api`, and Docker's JSON of them.
Never: contacts a server.
"""
