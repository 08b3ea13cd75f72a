"""The cluster as strategies and plugins see it, and its what-if branches. Begin with `view`."""
