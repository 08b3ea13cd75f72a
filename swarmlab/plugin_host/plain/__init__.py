"""The objects of the plain form, and the calls of functions that take them."""
