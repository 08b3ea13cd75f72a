"""The host of strategies and plugins. Their authors need nothing from here.

Duty: finds and loads strategies and plugins, calls them within their deadlines, and validates their results.
For a queue, it also keeps the jobs and the reservations; `queue_runner` is the place to begin.
Takes: names or files, options, and views of a cluster.
Gives: valid decisions, or a `PluginError` that names the plugin.
Never: is imported by the modules for authors beside this folder.
"""
