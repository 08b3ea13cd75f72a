# swarmlab's strategy chooses the nodes, and swarmlab binds the pods itself. They stay pending while swarmlab is down:
#
#     kubectl apply -f examples/kubernetes/bound.yml
apiVersion: apps/v1
kind: Deployment
metadata: {name: lab}
spec:
  replicas: 6
  selector:
    matchLabels: {app: lab}
  template:
    metadata:
      labels: {app: lab}
    spec:
      schedulerName: swarmlab
      containers:
        - name: lab
          image: nginx:alpine
          resources:
            requests: {cpu: 250m, memory: 64Mi}
