"""The command line.

Duty: converts arguments and files to requests, and responses to tables, JSON and exit codes; the live views; the demo;
the benchmarks.
Takes: arguments, environment variables, files, and a cluster behind its control socket or in this process.
Gives: results on standard output, errors on standard error, a documented exit code.
Never: makes decisions of the cluster, keeps state, or imports a large library before a command needs it.

`main.py` finds the command in the table of `commands.py`. The commands of a group are in the folder with its name,
those for experiments in `laboratory`. There, `commands.py` has a function `VERB(options)` for each command, and longer
ones have a module of their own. `VERB_arguments(parser)` in `arguments.py` declares the flags, and its docstring is
shown in the help. `arguments.py` has only flags, so that help and completion stay fast. `help_examples.py` has
the examples, `help_screen.py` the groups of flags, and `hints.py` the advice for command lines that do not parse.
"""
