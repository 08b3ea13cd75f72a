"""Plugin host: loads and calls strategies and plugins. Plugin authors import nothing from this package.

Duty: finds and loads strategies and plugins, calls them within their deadlines, and validates their results.
For a queue, it also keeps the jobs and the reservations.
Takes: names or files, options, and views of a cluster.
Gives: valid decisions, or a `PluginError` that names the plugin.
Never: is imported by a strategy, a plugin, or a module of `swarmlab.plugin`.

Begin with `host`, which the scheduler and the rebalancer call. `hook_calls` has a method for each hook, and `calls/`
handles the exceptions and timeouts of each call. `placement/` narrows the nodes for a strategy.
"""
