# swarmlab inside the cluster, with the service account of swarmlab.yml. In a clone of the repository:
#
#     git archive HEAD | docker build -t swarmlab --build-arg EXTRAS=kubernetes -f examples/Dockerfile -
#
# Push the image to a registry that the nodes reach, and write its name below. Then:
#
#     kubectl apply -f examples/kubernetes/swarmlab.yml -f examples/kubernetes/attach.yml
#     kubectl exec --namespace swarmlab deployment/swarmlab -- swarmlab status
#     kubectl port-forward --namespace swarmlab deployment/swarmlab 9377
apiVersion: apps/v1
kind: Deployment
metadata: {name: swarmlab, namespace: swarmlab}
spec:
  selector:
    matchLabels: {app: swarmlab}
  template:
    metadata:
      labels: {app: swarmlab}
      annotations: {swarmlab.rebalance: never}  # It opens gates, so it must not get one itself.
    spec:
      serviceAccountName: swarmlab
      terminationGracePeriodSeconds: 90  # It waits up to a minute for moves.
      securityContext: {runAsNonRoot: true, runAsUser: 65534, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: swarmlab
          image: swarmlab
          command: [swarmlab, attach, --kube, --state-dir=/state/swarmlab]
          args: [--auto, --strategy=rebalance]
          env:
            - {name: SWARMLAB_SOCKET, value: /state/swarmlab/control.sock}
          ports:
            - {name: metrics, containerPort: 9377}  # Other pods cannot reach it. See `swarmlab help monitoring`.
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          volumeMounts:
            - {name: state, mountPath: /state}
      volumes:
        - {name: state, emptyDir: {}}  # Settings, pauses and halts are in the ConfigMap swarmlab-state.
