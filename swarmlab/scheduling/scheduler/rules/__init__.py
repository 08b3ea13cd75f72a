"""The rules that say which nodes may take a task: built-in filters and affinity terms. Begin with `filters`."""
