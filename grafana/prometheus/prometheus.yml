# Service discovery: `/sd` of any manager, or of a local cluster, lists every node with its address.
# `host.docker.internal` is the machine that runs docker compose. For another cluster, list its managers here.
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files:
  - rules.yml

scrape_configs:
  - job_name: swarmlab
    http_sd_configs:
      - url: http://host.docker.internal:9377/sd
        refresh_interval: 5s
      # A local cluster takes the next port if that one is in use.
      - url: http://host.docker.internal:9378/sd
        refresh_interval: 15s
