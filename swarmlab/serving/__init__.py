"""What a leader serves about its decisions, in every kind of cluster.

Duty: the calls behind `explain`, `plan`, `rebalance` and `record` (`lab_service.py`), the `page/` in the browser, the
server of the page and the metrics (`http/`), shadow strategies, the list of recent events, and the settings for these
and for the strategies. Also what every process beside a cluster of others has (`attached_*.py`).
Takes: a `DecisionCore`: that of a manager, or that beside an attached cluster.
Gives: handlers of calls, and streams of decisions and events.
Never: depends on where the state of the cluster comes from.
"""
