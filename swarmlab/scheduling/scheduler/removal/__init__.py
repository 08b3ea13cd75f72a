"""Chooses the replicas that a scale-down removes. Begin with `scale_down`."""
