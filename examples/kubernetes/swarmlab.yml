# RBAC permissions, and the watchdog that removes scheduling gates and undoes moves while swarmlab is down:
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
# The Lease shows whether an instance acts, and which. The ConfigMap stores settings, pauses and halts, and the
# workloads for which a plugin refuses nodes.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: swarmlab-read-lease, namespace: kube-system}
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [swarmlab], verbs: [get]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [swarmlab-state], verbs: [get]}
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
  # Opens gates, and releases pods for a move. RBAC has no narrower permission: this one also allows changing a pod's
  # image. To limit it, replace the ClusterRoleBinding below by a RoleBinding in each namespace that uses swarmlab.
  # With the admission plugin OwnerReferencesPermissionEnforcement, as on OpenShift, moves also need the verb `delete`,
  # here and in the role swarmlab-watchdog.
  - {apiGroups: [""], resources: [pods], verbs: [patch]}
  # Writes hints, the reasons why pods are pending, and the results of moves.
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
# These two are created here, since the permission to create an object cannot be limited to a name.
apiVersion: v1
kind: ConfigMap
metadata: {name: swarmlab-state, namespace: kube-system}
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: swarmlab, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: swarmlab-write-lease, namespace: kube-system}
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [swarmlab], verbs: [update]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [swarmlab-state], verbs: [update]}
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
  # Removes hints.
  - {apiGroups: [""], resources: [pods/status], verbs: [get, patch]}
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
      annotations: {swarmlab.rebalance: never}  # It opens gates, so it must not get one itself.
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
            # swarmlab is gone if it has not renewed its Lease for this time. A successor needs up to 15 s.
            - {name: LIMIT_SECONDS, value: "60"}
          command:
            - sh
            - -c
            - |
              gate=swarmlab.io/placement

              read_renewal() {
                kubectl get lease swarmlab --namespace kube-system --ignore-not-found -o jsonpath='{.spec.renewTime}'
              }

              is_still_gone() {
                now=$(read_renewal) && [ "$now" = "$renewal" ]
              }

              # Prints `UID VERSION NAMESPACE NAME MORE` for some pods. $1: a template that sets $more for these pods.
              list_pods() {
                template=$1
                shift
                kubectl get pods --all-namespaces "$@" -o go-template='{{range $pod := .items}}{{$more := ""}}'"$template"'
                  {{- if $more}}{{with .metadata}}{{.uid}} {{.resourceVersion}} {{.namespace}} {{.name}} {{end}}
                  {{- $more}}{{"\n"}}{{end}}{{end}}'
              }

              # Sets $value to a field of the note of a move, which is quoted JSON.
              read_field() {
                value=${note#*'\"'"$1"'\":\"'}
                [ "$value" != "$note" ] && value=${value%%\\*}
              }

              # Gives each released pod back to its ReplicaSet, which then deletes the pod that it has too many.
              undo_moves() {
                list_pods '{{range $key, $note := .metadata.annotations}}{{if eq $key "swarmlab.io/move"}}
                  {{- $more = printf "%q" $note}}{{end}}{{end}}' --selector swarmlab.io/released |
                while read -r uid version namespace name note; do
                  read_field pod && [ "$value" = "$uid" ] || continue  # A copy of a pod is not released.
                  read_field templateHash && hash=$value && read_field deploymentUid && deployment=$value &&
                    read_field replicaSet && owner=$value && read_field replicaSetUid && is_still_gone || continue
                  # An admission plugin may require another permission for the first form.
                  for blocks in true false; do
                    kubectl patch pod "$name" --namespace "$namespace" --patch '{"metadata": {
                      "uid": "'"$uid"'", "resourceVersion": "'"$version"'", "annotations": {"swarmlab.io/move": null},
                      "labels": {"pod-template-hash": "'"$hash"'", "swarmlab.io/released": null},
                      "ownerReferences": [{"uid": "'"$deployment"'", "$patch": "delete"},
                        {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "'"$owner"'", "uid": "'"$value"'",
                         "controller": true, "blockOwnerDeletion": '$blocks'}]}}' && break
                  done
                done
              }

              # Gives a pod that has outlasted the undoing of its move its earlier deletion cost.
              remove_marks() {
                list_pods '{{range $key, $cost := .metadata.annotations}}{{if eq $key "swarmlab.io/surplus"}}
                  {{- $more = "null"}}{{if $cost}}{{$more = printf "%q" $cost}}{{end}}{{end}}{{end}}' --selector pod-template-hash |
                while read -r uid version namespace name cost; do
                  kubectl patch pod "$name" --namespace "$namespace" --patch '{"metadata": {"uid": "'"$uid"'",
                    "annotations": {"swarmlab.io/surplus": null, "controller.kubernetes.io/pod-deletion-cost": '"$cost"'}}}'
                done
              }

              # A nomination stays if another program has written it, or if pods on its node are being preempted.
              remove_hints() {
                list_pods '{{range .metadata.managedFields}}{{if eq .manager "swarmlab"}}
                  {{- with index .fieldsV1 "f:status"}}{{range $key, $_ := .}}{{if eq $key "f:nominatedNodeName"}}
                  {{- $more = $pod.status.nominatedNodeName}}{{end}}{{end}}{{end}}{{end}}{{end}}' --field-selector spec.nodeName= |
                while read -r uid version namespace name node; do
                  victims=$(list_pods '{{range .status.conditions}}{{if eq (print .reason) "PreemptionByScheduler"}}
                    {{- $more = "victim"}}{{end}}{{end}}' --field-selector "spec.nodeName=$node") || continue
                  [ -n "$victims" ] || kubectl patch pod "$name" --namespace "$namespace" --subresource status --patch '{
                    "metadata": {"uid": "'"$uid"'", "resourceVersion": "'"$version"'"}, "status": {"nominatedNodeName": null}}'
                done
              }

              # Prints the plugin, as JSON, that has refused nodes for a workload. $1: NAMESPACE/KIND/NAME of a pod's
              # controller. $2: the pod's template hash. All revisions of a Deployment, or Jobs of a CronJob, share a name.
              find_plugin() {
                workload=${1%"-$2"}
                case $workload in */Job/*) workload=${workload%-[0-9][0-9][0-9][0-9][0-9][0-9][0-9][0-9]} ;; esac
                case $restricted in *"$workload "*) ;; *) return ;; esac
                printf '%s\n' "$restricted" | while read -r entry plugin; do
                  [ "$entry" != "$workload" ] || printf '%s' "$plugin"
                done
              }

              # A pod with a further gate keeps both: swarmlab may be back when that one opens.
              # A pod with swarmlab.io/held-by stays, since kube-scheduler might choose a node that a plugin refuses.
              # A new pod of a restricted workload gets that mark, once: swarmlab.io/held stays when a user removes it.
              open_gates() {
                restricted=$(kubectl get configmap swarmlab-state --namespace kube-system --ignore-not-found \
                  -o jsonpath='{.data.restricted}') || return
                list_pods '{{with .spec.schedulingGates}}{{if and (eq (len .) 1) (eq (index . 0).name "'$gate'")}}
                  {{- $owner := print "Pod/" $pod.metadata.name}}{{range $pod.metadata.ownerReferences}}
                  {{- if .controller}}{{$owner = print (urlquery .kind) "/" (urlquery .name)}}{{end}}{{end}}
                  {{- $more = print "new " $owner}}{{range $key, $hash := $pod.metadata.labels}}
                  {{- if eq $key "pod-template-hash"}}{{$more = print $more " " $hash}}{{end}}{{end}}
                  {{- range $key, $_ := $pod.metadata.annotations}}
                  {{- if eq $key "swarmlab.io/held"}}{{$more = "held"}}{{end}}
                  {{- if eq $key "swarmlab.io/held-by"}}{{$more = ""}}{{break}}{{end}}
                  {{- end}}{{end}}{{end}}' --field-selector spec.nodeName= |
                while read -r uid version namespace name state owner hash; do
                  if [ "$state" = held ]; then
                    # Many gates take minutes. A swarmlab that has returned holds back gangs and queues on purpose.
                    is_still_gone || continue
                  elif plugin=$(find_plugin "$namespace/$owner" "$hash"); [ -n "$plugin" ]; then
                    kubectl patch pod "$name" --namespace "$namespace" --patch '{"metadata": {
                      "uid": "'"$uid"'", "resourceVersion": "'"$version"'", "annotations": {"swarmlab.io/held-by": '"$plugin"',
                      "swarmlab.io/held": "swarmlab is down, and a plugin has refused nodes for this workload"}}}'
                    continue
                  fi
                  # With the version, the patch fails if swarmlab has marked the pod since the list.
                  kubectl patch pod "$name" --namespace "$namespace" --patch '{"metadata": {
                    "uid": "'"$uid"'", "resourceVersion": "'"$version"'", "annotations": {"swarmlab.io/held": null}},
                    "spec": {"schedulingGates": [{"name": "'$gate'", "$patch": "delete"}]}}'
                done
              }

              # No clocks are compared: swarmlab is gone if its Lease has stayed the same for four pauses in a row.
              # While the API server is away, swarmlab cannot renew the Lease, so the count begins again.
              pauses=0
              renewal=$(read_renewal) || renewal=unknown
              while sleep $(((LIMIT_SECONDS + 3) / 4)); do
                if ! now=$(read_renewal); then
                  pauses=0 renewal=unknown
                elif [ "$now" != "$renewal" ]; then
                  pauses=0 renewal=$now
                elif [ $((pauses += 1)) -ge 4 ]; then
                  undo_moves
                  remove_hints
                  open_gates
                  # After the ReplicaSets have had a pause for their choice; and rarely, since it lists most pods.
                  [ $((pauses % 20)) != 5 ] || remove_marks
                fi
              done
