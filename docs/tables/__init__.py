"""Functions that return the generated parts of the manual."""
