# The rights of swarmlab, and the watchdog that opens its gates when it is gone:
#
#     kubectl apply -f examples/kubernetes/swarmlab.yml
#
# The service account `swarmlab-reader` can only read. `swarmlab` can also place and move pods; attach.yml runs with it.
apiVersion: v1
kind: Namespace
metadata: {name: swarmlab}

# ---- Reading: status, explain, top, doctor, rebalance plan and sim place.
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: swarmlab-reader, namespace: swarmlab}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: swarmlab-read}
rules:
  - {apiGroups: [""], resources: [nodes, pods], verbs: [list, watch]}
  # To decide which pods can move.
  - {apiGroups: [""], resources: [services], verbs: [list, watch]}
  - {apiGroups: [apps], resources: [deployments, replicasets], verbs: [list, watch]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: swarmlab-read}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: swarmlab-read}
subjects:
  - {kind: ServiceAccount, name: swarmlab-reader, namespace: swarmlab}
  - {kind: ServiceAccount, name: swarmlab, namespace: swarmlab}
---
# The Lease shows whether an instance acts, and which.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: swarmlab-read-lease, namespace: kube-system}
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [swarmlab], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: swarmlab-read-lease, namespace: kube-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: swarmlab-read-lease}
subjects:
  - {kind: ServiceAccount, name: swarmlab-reader, namespace: swarmlab}
  - {kind: ServiceAccount, name: swarmlab, namespace: swarmlab}
  - {kind: ServiceAccount, name: swarmlab-watchdog, namespace: swarmlab}

# ---- Writing: placing and moving pods.
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: swarmlab, namespace: swarmlab}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: swarmlab-write}
rules:
  # Opens gates, and releases pods for a move. Kubernetes has no narrower right: this one also allows to change a pod's
  # image. To limit it, replace the ClusterRoleBinding below by a RoleBinding in each namespace that uses swarmlab.
  - {apiGroups: [""], resources: [pods], verbs: [patch]}
  # Writes hints, and the reasons why pods wait.
  - {apiGroups: [""], resources: [pods/status], verbs: [patch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  # Only for `schedulerName: swarmlab`.
  - {apiGroups: [""], resources: [pods/binding], verbs: [create]}
  # Only for moves.
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: swarmlab-write}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: swarmlab-write}
subjects:
  - {kind: ServiceAccount, name: swarmlab, namespace: swarmlab}
---
# The Lease is created here, since the right to create one cannot be limited to a name.
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: swarmlab, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: swarmlab-write-lease, namespace: kube-system}
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [swarmlab], verbs: [update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: swarmlab-write-lease, namespace: kube-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: swarmlab-write-lease}
subjects:
  - {kind: ServiceAccount, name: swarmlab, namespace: swarmlab}

# ---- The watchdog. Without it, pods with the gate wait for as long as swarmlab is gone.
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: swarmlab-watchdog, namespace: swarmlab}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: swarmlab-watchdog}
rules:
  # `kubectl patch` reads the pod first.
  - {apiGroups: [""], resources: [pods], verbs: [list, get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: swarmlab-watchdog}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: swarmlab-watchdog}
subjects:
  - {kind: ServiceAccount, name: swarmlab-watchdog, namespace: swarmlab}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: swarmlab-watchdog, namespace: swarmlab}
spec:
  selector:
    matchLabels: {app: swarmlab-watchdog}
  template:
    metadata:
      labels: {app: swarmlab-watchdog}
    spec:
      serviceAccountName: swarmlab-watchdog
      terminationGracePeriodSeconds: 1
      securityContext: {runAsNonRoot: true, runAsUser: 65534, seccompProfile: {type: RuntimeDefault}}
      # The watchdog should not fail together with swarmlab.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: swarmlab}}}
      containers:
        - name: watchdog
          image: alpine/kubectl:1.34.1  # or any other image with kubectl and sh
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          resources:
            requests: {cpu: 10m, memory: 64Mi}
          env:
            # A gate opens after once to twice this time. Keep it above the `--deadline` of swarmlab.
            - {name: LIMIT_SECONDS, value: "60"}
          command:
            - sh
            - -c
            - |
              # No clocks are compared: a pod has waited long enough if two lists in a row have it.
              gate=swarmlab.io/placement

              # Prints a line `UID NAMESPACE NAME [held]` for each pod with the gate.
              list_gated() {
                kubectl get pods --all-namespaces --field-selector spec.nodeName= -o go-template='
                  {{- range $pod := .items}}{{range .spec.schedulingGates}}{{if eq .name "'$gate'"}}
                    {{- with $pod.metadata}}{{.uid}} {{.namespace}} {{.name}}
                      {{- range $key, $_ := .annotations}}{{if eq $key "swarmlab.io/held"}} held{{end}}{{end}}
                    {{- end}}{{"\n"}}
                  {{- end}}{{end}}{{end}}'
              }

              read_renewal() {
                kubectl get lease swarmlab --namespace kube-system --ignore-not-found -o jsonpath='{.spec.renewTime}'
              }

              # The uid protects a new pod with the same name. Other gates stay.
              open_gate() {
                kubectl patch pod "$3" --namespace "$2" --patch '{
                  "metadata": {"uid": "'"$1"'", "annotations": {"swarmlab.io/held": null}},
                  "spec": {"schedulingGates": [{"name": "'$gate'", "$patch": "delete"}]}}'
              }

              before=$(list_gated)
              while true; do
                # swarmlab is gone if its Lease stays the same. While the API server is away, it cannot renew the Lease.
                gone=yes
                first=$(read_renewal) || gone=no
                for _ in 1 2 3 4; do
                  sleep $(((LIMIT_SECONDS + 3) / 4)) || exit
                  renewal=$(read_renewal) && [ "$renewal" = "$first" ] || gone=no
                done
                now=$(list_gated) || continue
                echo "$now" | while read -r uid namespace name held; do
                  case $before in *"$uid $namespace "*) ;; *) continue ;; esac
                  # A living swarmlab holds back gangs and queues on purpose.
                  if [ -z "$held" ] || [ $gone = yes ]; then open_gate "$uid" "$namespace" "$name"; fi
                done
                before=$now
              done
