"""The object API (*plain form*): the task, node and service objects, and the calls of functions that take them."""
