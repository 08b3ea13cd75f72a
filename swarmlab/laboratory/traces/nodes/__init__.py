"""The machines of a trace: their shapes, names and labels, and the tasks that begin on them."""
