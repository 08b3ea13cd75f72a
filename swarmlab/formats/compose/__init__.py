"""Compose files.

Duty: parses stack files: the part of the compose format that concerns a swarm.
Takes: files, and the variables in them.
Gives: the specs of a stack; errors begin with FILE:LINE: KEY.
Never: needs a cluster.
"""
