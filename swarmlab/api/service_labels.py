"""Labels of services that several packages read."""

#: The name of the stack, on its services and on all its other objects.
STACK_LABEL = "com.docker.stack.namespace"
#: On Kubernetes: NAMESPACE/KIND/NAME of the controller of its pods, as kubectl names it.
WORKLOAD = "swarmlab.io/workload"
