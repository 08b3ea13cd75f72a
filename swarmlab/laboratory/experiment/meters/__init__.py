"""Meters (`meter.py`) measure and record a run, and never change it. `measures.py` is the catalog of their metrics."""
