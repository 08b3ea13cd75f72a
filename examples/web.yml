# Four web servers and a checker. They run as containers of an image with python3. Without Docker, add
# --executor process to run them with this host's python3; otherwise they are only simulated.
#
#   swarmlab --strategy=rebalance                       # in another terminal
#   swarmlab stack deploy -c examples/web.yml site --wait
#   swarmlab service logs site_checker
#   swarmlab node stop w4; swarmlab stack ps site
#
services:
  web:
    image: ${IMAGE:-python:3-alpine}
    # Each task picks a free port of its node.
    command: [python3, -m, http.server, "0", --bind, 127.0.0.1]
    environment:
      PYTHONUNBUFFERED: "1"
    stop_grace_period: 2s
    deploy:
      replicas: 4
      resources:
        reservations: {cpus: "0.1", memory: 32M}
      restart_policy: {condition: any, delay: 1s}
      update_config: {parallelism: 2, order: start-first, monitor: 2s}

  checker:
    image: ${IMAGE:-python:3-alpine}
    command: [sh, -c, "while true; do date; sleep 5; done"]
    stop_grace_period: 2s
    deploy:
      # One on each node.
      mode: global
