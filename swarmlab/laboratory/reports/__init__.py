"""Reports of runs and comparisons: HTML, Markdown, JUnit, OpenMetrics, plots and the scenes of a page.

Duty: one module for each format, and the sentences that all of them share (`report_text.py`).
Takes: results of runs, and comparisons.
Gives: texts and pictures.
Never: changes a result or a verdict.
"""
