"""Reads the tables of users into columns, and reports each cell that cannot be read. Begin with `tables`."""
