"""Reads the code of an author's function without running it: whether it is pure, and which values it names."""
