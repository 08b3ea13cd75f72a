"""The command for a cluster that others keep running: a Docker Swarm, or Kubernetes.

Duty: stays beside the cluster, explains it and moves its tasks; on Kubernetes, it places the pods that opt in.
Takes: the address of a manager's Docker API, or a context of the kubeconfig.
Gives: the control socket, on which the other commands work.
Never: creates or changes objects of the cluster, apart from what a placement or a move needs.
"""
