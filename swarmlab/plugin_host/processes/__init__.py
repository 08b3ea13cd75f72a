"""The processes in which strategies and plugins run, and their limits.

Duty: runs the code of users in a confined process (`plugin_process.py`, `plugin_server.py`), ends overdue calls of
shipped code (`call_alarm.py`), and runs shadow strategies.
Takes: names of strategies and plugins, and their calls.
Gives: the results of these calls, or a `PluginError`.
Never: lets a call that hangs or crashes stop a manager.
"""
