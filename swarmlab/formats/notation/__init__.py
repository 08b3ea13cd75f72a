"""The notation of values that users write, in flags and in stack files.

Duty: parses numbers, paths, KEY=VALUE texts, ports, mounts and the other values of a service.
Takes: texts, and the files that they name.
Gives: parts of specs, or errors that show the text and what is wanted.
Never: needs a cluster. What the help of a command uses imports `swarmlab.api` only at a call, so that it stays fast.
"""
