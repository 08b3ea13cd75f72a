"""Reads and writes the files of traces as text, JSON, YAML and CSV, whatever they contain."""
