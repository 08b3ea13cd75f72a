# Prometheus and Grafana, for the runs that `swarmlab ab --grafana` has stored and for clusters on this machine:
#
#   docker compose -f docker-compose.monitoring.yml up
#
# Dashboards: http://localhost:3000 (no login). Prometheus: http://localhost:9090. Both listen only on this machine.
name: swarmlab-monitoring

services:
  # Runs once at each start. It lets the other two read their files, whatever your umask is.
  setup:
    image: prom/prometheus:v3.16.0
    user: "0"
    network_mode: none
    entrypoint: [sh, /project/prometheus/setup.sh, /project, /store, /copies]
    volumes:
      - ./grafana:/project:z
      - ${XDG_DATA_HOME:-~}/.swarmlab-monitoring:/store:z
      - configuration:/copies/prometheus
      - dashboards:/copies/dashboards
      - provisioning:/copies/provisioning

  prometheus:
    image: prom/prometheus:v3.16.0
    # The script imports the stored runs, also those that come later, and starts Prometheus with the flags.
    entrypoint: [sh, /etc/prometheus/start.sh, /runs, /prometheus]
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      # Simulated runs have the time of their trace, which may be long ago.
      # Prometheus 3 prefers these limits in prometheus.yml, but an upgrade of swarmlab keeps your edited copy of that file.
      - --storage.tsdb.retention.time=10y
      - --storage.tsdb.retention.size=5GB
    extra_hosts:
      # Only live clusters need it. With rootless Docker or Podman, set SWARMLAB_HOST to an address of this machine.
      - host.docker.internal:${SWARMLAB_HOST:-host-gateway}
    volumes:
      - configuration:/etc/prometheus:ro
      - ${XDG_DATA_HOME:-~}/.swarmlab-monitoring/grafana/runs:/runs/store:ro,z
      - ./grafana/runs:/runs/project:ro,z
      - prometheus:/prometheus
    ports:
      - 127.0.0.1:9090:9090
    depends_on:
      setup:
        condition: service_completed_successfully
    restart: unless-stopped

  grafana:
    image: grafana/grafana:13.3.2
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      # Viewers may use Explore, and change panels without saving them.
      GF_USERS_VIEWERS_CAN_EDIT: "true"
      # Grafana creates no account admin:admin, and accepts no password for an account that an older database has.
      GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_AUTH_BASIC_ENABLED: "false"
      # No requests to the internet. A failed update of the Prometheus plugin would leave Grafana without a data source.
      GF_PLUGINS_PREINSTALL_DISABLED: "true"
      GF_PLUGINS_PUBLIC_KEY_RETRIEVAL_DISABLED: "true"
      GF_ANALYTICS_CHECK_FOR_PLUGIN_UPDATES: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_NEWS_NEWS_FEED_ENABLED: "false"
      GF_SECURITY_DISABLE_GRAVATAR: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /var/lib/grafana/dashboards/cluster.json
    volumes:
      - provisioning:/etc/grafana/provisioning:ro
      - dashboards:/var/lib/grafana/dashboards:ro
    ports:
      - 127.0.0.1:3000:3000
    depends_on:
      - prometheus
    restart: unless-stopped

volumes:
  configuration:
  dashboards:
  prometheus:
  provisioning:
