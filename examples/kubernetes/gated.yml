# swarmlab's strategy chooses the nodes, and kube-scheduler checks each choice and binds the pod. The gate needs the
# watchdog, or new pods stay pending while swarmlab is down:
#
#     kubectl apply -f examples/kubernetes/swarmlab.yml &&
#     kubectl rollout status -n swarmlab deployment/swarmlab-watchdog &&
#     kubectl apply -f examples/kubernetes/gated.yml
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 6
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      schedulingGates:
        - name: swarmlab.io/placement
      containers:
        - name: web
          image: nginx:alpine
          resources:
            requests: {cpu: 250m, memory: 64Mi}
