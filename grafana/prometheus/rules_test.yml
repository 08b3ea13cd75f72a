# promtool test rules grafana/prometheus/rules_test.yml
rule_files:
  - rules.yml
evaluation_interval: 15s

tests:
  - name: the leader of three managers fails, another one leads, and fails too
    interval: 15s
    input_series:
      - series: up{job="swarmlab", instance="m1"}
        values: 1x40
      - series: swarmlab_raft_leader{job="swarmlab", instance="m1"}
        values: 1x3 _x37
      - series: swarmlab_raft_leader{job="swarmlab", instance="m2"}
        values: 0x3 1x4 _x33
      - series: swarmlab_raft_leader{job="swarmlab", instance="m3"}
        values: 0x40
      - series: swarmlab_raft_managers{job="swarmlab", reachability="reachable"}
        values: 3x3 2x37
      - series: swarmlab_raft_managers{job="swarmlab", reachability="unreachable"}
        values: 0x3 1x37
    alert_rule_test:
      - eval_time: 1m30s
        alertname: SwarmlabNoLeader
      - eval_time: 2m30s
        alertname: SwarmlabQuorumAtRisk
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The quorum is lost if one more manager fails
              description: Start the managers that are missing, or promote other nodes; `swarmlab node ls` shows which ones are unreachable.
      - eval_time: 9m
        alertname: SwarmlabNoLeader
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: The cluster has no leader
              description: The cluster's state cannot change, and lost tasks are not replaced; running ones continue. Start managers until more than half of them run. If they are permanently lost, run `swarmlab swarm init --force-new-cluster`.

  - name: a healthy cluster raises no alert
    interval: 1m
    input_series:
      - series: up{job="swarmlab", instance="m1"}
        values: 1x20
      - series: swarmlab_raft_leader{instance="m1"}
        values: 1x20
      - series: swarmlab_raft_managers{reachability="reachable"}
        values: 3x20
      - series: swarmlab_scheduler_pending_tasks{reason="resources"}
        values: 0x20
      - series: swarmlab_service_replicas_running{service="web"}
        values: 4x20
      - series: swarmlab_service_replicas_desired{service="web"}
        values: 4x20
      - series: swarmlab_plugin_errors_total{plugin="mine", hook="score"}
        values: 3x20
      - series: swarmlab_rebalance_stopped{by="itself"}
        values: 0x20
      - {series: 'swarmlab_kubernetes_hints_total{result="followed"}', values: 0+19x20}
      - {series: 'swarmlab_kubernetes_hints_total{result="not-followed"}', values: 0+1x20}
    promql_expr_test:
      - expr: count(ALERTS) or vector(0)
        eval_time: 15m
        exp_samples:
          - labels: "{}"
            value: 0

  - name: the leader of one cluster does not hide that another has none, and attached swarms have their own alerts
    interval: 1m
    input_series:
      - {series: 'up{job="swarmlab", cluster="well", instance="m1"}', values: 1x20}
      - {series: 'swarmlab_raft_leader{cluster="well", instance="m1"}', values: 1x20}
      - {series: 'swarmlab_raft_managers{cluster="well", reachability="reachable"}', values: 3x20}
      - {series: 'up{job="swarmlab", cluster="split", instance="m1"}', values: 1x20}
      - {series: 'swarmlab_raft_leader{cluster="split", instance="m1"}', values: 0x20}
      - {series: 'up{job="swarmlab", cluster="detached", node_role="attach"}', values: 0x20}
      - {series: 'up{job="swarmlab", cluster="silent", node_role="attach"}', values: 1x20}
      - {series: 'swarmlab_attach_connected{cluster="silent"}', values: 0x20}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="SwarmlabNoLeader", cluster="split"}', value: 1}
          - {labels: '{alertname="SwarmlabTargetDown", cluster="detached"}', value: 1}
          - {labels: '{alertname="SwarmlabSwarmUnreachable", cluster="silent"}', value: 1}

  - name: a blocked pair is one alert for all its networks, until it is mended
    interval: 1m
    input_series:
      - {series: 'swarmlab_network_troubles{cause="blocked", network="front", hostname="w1", peer="w2"}', values: 1x5 stale}
      - {series: 'swarmlab_network_troubles{cause="blocked", network="back", hostname="w1", peer="w2"}', values: 1x5 stale}
      - {series: 'swarmlab_network_troubles{cause="nearly-full", network="back"}', values: 1x20}
    promql_expr_test:
      - expr: count by (alertname, hostname, peer) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="SwarmlabNetworkBroken", hostname="w1", peer="w2"}', value: 1}
      - expr: count by (alertname, network) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="SwarmlabSubnetNearlyFull", network="back"}', value: 1}

  - name: every other alert
    interval: 1m
    input_series:
      - series: swarmlab_scheduler_pending_tasks{reason="resources"}
        values: 3x20
      - series: swarmlab_service_replicas_running{service="web"}
        values: 2x20
      - series: swarmlab_service_replicas_desired{service="web"}
        values: 4x20
      - series: swarmlab_nodes{state="down"}
        values: 1x20
      - series: swarmlab_certificate_expiry_timestamp_seconds{instance="w1"}
        values: 86400x20
      - series: swarmlab_ca_root_expiry_timestamp_seconds
        values: 864000x20
      - series: swarmlab_plugin_errors_total{plugin="mine", hook="score"}
        values: 0+1x20
      - {series: 'swarmlab_service_replicas_awaiting_data{service="db", data="rows", hostname="w1"}', values: 1x20}
      - {series: 'swarmlab_manager_policy_differs{hostname="m2"}', values: 1x20}
      - series: swarmlab_rebalance_stopped{by="itself"}
        values: 0x5 1x15
      - {series: 'swarmlab_kubernetes_hints_total{result="followed"}', values: 0+8x20}
      - {series: 'swarmlab_kubernetes_hints_total{result="not-followed"}', values: 0+2x20}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="SwarmlabCertificateExpires"}', value: 1}
          - {labels: '{alertname="SwarmlabHintsIgnored"}', value: 1}
          - {labels: '{alertname="SwarmlabNodeDown"}', value: 1}
          - {labels: '{alertname="SwarmlabPluginFaults"}', value: 1}
          - {labels: '{alertname="SwarmlabPolicyDiffers"}', value: 1}
          - {labels: '{alertname="SwarmlabRebalanceHalted"}', value: 1}
          - {labels: '{alertname="SwarmlabReplicaAwaitsData"}', value: 1}
          - {labels: '{alertname="SwarmlabReplicasMissing"}', value: 1}
          - {labels: '{alertname="SwarmlabRootExpires"}', value: 1}
          - {labels: '{alertname="SwarmlabTasksPending"}', value: 1}
