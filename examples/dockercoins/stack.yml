# Five services that mine coins. The same file runs under both executors:
#   process   commands run in the directory in which swarmlab was started: the root of the checkout
#   docker    commands run in the image `dockercoins`, which build.sh creates from local files, with the same path
# Containers find the other services by name, such as `redis`. Processes use the published ports at 127.0.0.1; only for
# them, redis, rng and hasher publish theirs. The web page is at port 8000 of every node.
x-service: &service
  image: dockercoins
  stop_grace_period: 3s

services:
  redis:
    <<: *service
    command: [python3, examples/dockercoins/redis.py]
    ports: ["8003:8003"]

  rng:
    <<: *service
    command: [python3, examples/dockercoins/rng.py]
    ports: ["8001:8001"]

  hasher:
    <<: *service
    command: [python3, examples/dockercoins/hasher.py]
    ports: ["8002:8002"]

  worker:
    <<: *service
    command: [python3, examples/dockercoins/worker.py]
    deploy: {replicas: 2}

  webui:
    <<: *service
    command: [python3, examples/dockercoins/webui.py]
    ports: ["8000:8000"]
