# Alerts for operators. `for` is long enough to ignore an election or a restart.
groups:
  - name: swarmlab
    rules:
      - alert: SwarmlabNoLeader
        # The managers of an attached swarm are not scraped: SwarmlabSwarmUnreachable is about them.
        expr: >-
          count by (cluster) (up{job="swarmlab"})
          unless on (cluster) (swarmlab_raft_leader == 1 or swarmlab_attach_connected or up{node_role="attach"})
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader
          description: The cluster's state cannot change, and lost tasks are not replaced; running ones continue. Start managers until more than half of them run. If they are permanently lost, run `swarmlab swarm init --force-new-cluster`.

      - alert: SwarmlabTargetDown
        expr: up{job="swarmlab"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Prometheus cannot scrape {{ $labels.instance }}
          description: Start its process. If that runs, check its `--metrics` address and the firewall.

      - alert: SwarmlabSwarmUnreachable
        expr: swarmlab_attach_connected == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: The attached cluster does not answer
          description: Its API is down, or its managers have no leader. The log of `swarmlab attach` has the error.

      - alert: SwarmlabHintsIgnored
        expr: >-
          sum by (cluster) (increase(swarmlab_kubernetes_hints_total{result="followed"}[30m]))
          / (sum by (cluster) (increase(swarmlab_kubernetes_hints_total[30m])) >= 10) < 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: kube-scheduler follows only {{ $value | humanizePercentage }} of the hints
          description: Pods still get nodes, but not those of the strategy. `swarmlab doctor` shows possible causes.

      - alert: SwarmlabQuorumAtRisk
        expr: >-
          sum by (cluster) (swarmlab_raft_managers{reachability="reachable"})
          - floor(sum by (cluster) (swarmlab_raft_managers) / 2) - 1 < 1
          and sum by (cluster) (swarmlab_raft_managers) > 2
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The quorum is lost if one more manager fails
          description: Start the managers that are missing, or promote other nodes; `swarmlab node ls` shows which ones are unreachable.

      - alert: SwarmlabCertificateExpires
        expr: swarmlab_certificate_expiry_timestamp_seconds - time() < 3 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          description: Nodes renew their certificates by themselves at 50 to 80 % of their validity. Check that the node runs and can connect to a manager.

      - alert: SwarmlabRootExpires
        expr: swarmlab_ca_root_expiry_timestamp_seconds - time() < 90 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The root certificate expires in {{ $value | humanizeDuration }}
          description: "`swarmlab swarm ca --rotate` creates a new one; running nodes accept it."

      - alert: SwarmlabTasksPending
        expr: sum by (cluster, reason) (swarmlab_scheduler_pending_tasks{reason!="turn"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tasks have been pending for five minutes: {{ $labels.reason }}"
          description: "`swarmlab explain SERVICE` shows the reasons and the remedies."

      - alert: SwarmlabReplicaAwaitsData
        expr: max by (cluster, service, data, hostname) (swarmlab_service_replicas_awaiting_data) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A replica of {{ $labels.service }} waits for its data {{ $labels.data }} on {{ or $labels.hostname \"a node of its own\" }}"
          description: It starts when that node takes it again. `swarmlab doctor` shows how to start it without the data.

      - alert: SwarmlabReplicasMissing
        expr: swarmlab_service_replicas_running < swarmlab_service_replicas_desired
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Service {{ $labels.service }} has had too few running tasks for five minutes
          description: "`swarmlab service ps {{ $labels.service }}` shows how its tasks ended."

      - alert: SwarmlabNodeDown
        expr: sum by (cluster) (swarmlab_nodes{state!="ready"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} nodes are not ready"
          description: "`swarmlab node ls` lists them; their tasks were replaced on other nodes."

      - alert: SwarmlabNetworkBroken
        expr: sum by (cluster, cause, hostname, peer) (swarmlab_network_troubles{cause!="nearly-full"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Overlay networks fail at {{ $labels.hostname }} {{ $labels.peer }}: {{ $labels.cause }}"
          description: Traffic between tasks is lost, or a node gets no tasks of these networks. `swarmlab doctor` shows the networks and the remedy.

      - alert: SwarmlabSubnetNearlyFull
        expr: sum by (cluster, network) (swarmlab_network_troubles{cause="nearly-full"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The subnet of network {{ $labels.network }} is nearly full
          description: Each new task needs a free address, also in an update or a move. `swarmlab doctor` shows how many are in use, and the remedy.

      - alert: SwarmlabRebalanceHalted
        expr: max by (cluster) (swarmlab_rebalance_stopped{by="itself"}) > 0
        labels: {severity: warning}
        annotations:
          summary: The rebalancer halted itself
          description: Its last plans undid each other. `swarmlab rebalance status` shows them; `swarmlab rebalance resume` starts it again.

      - alert: SwarmlabNodeStaysShort
        expr: max by (cluster) (swarmlab_rebalance_short_nodes) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: A node stays far below its target load
          description: Single-replica services or bind mounts keep tasks on the other nodes. `swarmlab rebalance status` shows the command that lets them move, and its risk.

      - alert: SwarmlabPolicyDiffers
        expr: max by (cluster, hostname) (swarmlab_manager_policy_differs) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The manager {{ $labels.hostname }} has other strategies or plugins than the cluster"
          description: As the leader, it might lack a rule. `swarmlab doctor` names the difference.

      - alert: SwarmlabPluginFaults
        expr: sum by (cluster, plugin, hook) (increase(swarmlab_plugin_errors_total[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.plugin }} fails in {{ $labels.hook }}"
          description: The scheduler continues without it if necessary. `swarmlab plugin ls` has the last error.
