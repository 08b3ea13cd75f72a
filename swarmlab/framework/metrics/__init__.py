"""Metrics: their definitions, their values, and measures of placement quality.

Duty: the catalogue of all series (`catalogue.py`), a registry for their values (`registry.py`), a writer for values
over time (`openmetrics_writer.py`), the series of an arm of a comparison (`arm_sample.py`), and functions that measure
the quality of a placement (`quality.py`).
Takes: numbers and arrays, live or simulated.
Gives: definitions for the exporter, the documentation and the dashboards; snapshots, and their text.
Never: opens a port, reads a clock, or has a label with an open set of values.
"""
