"""Process: the one way to run a program of swarmlab in a process of its own.

Duty: starts a Python program, exchanges messages with it, starts it again after a failure, and ends it.
Takes: a `Program`, which says what runs, with what, and how it ends.
Gives: messages, results of functions, exit codes.
Never: interprets a message, or runs the programs of users' tasks (`executors/process` does).

The program gets a socket as its standard input: messages of its owner come from there, and its own go there. It ends
when that connection ends, so it does not outlive an owner that is killed.

`resources`, `connection_settings` and `system_calls` hide the differences between systems from all such programs.
`standard_streams` lets a program finish when nobody reads its output.
"""
