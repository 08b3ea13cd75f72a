"""The speed survey: CPU time and memory of each feature at a usual size and at ten times that size.

`rows` lists the commands, and `inputs` writes their files. `runner` measures a row, and `table` formats the results.
It needs Linux, and connects to no Docker Engine or Kubernetes cluster.
"""
