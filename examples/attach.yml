# Rebalances the swarm that it runs on: docker stack deploy -c examples/attach.yml swarmlab
# Build the image from examples/Dockerfile. `swarmlab help docker-swarm` explains which tasks are movable.
version: "3.8"

services:
  attach:
    image: ${SWARMLAB_IMAGE:-swarmlab}
    command: ["--auto", "--strategy", "rebalance"]
    hostname: "{{.Node.Hostname}}"  # Commands show where it runs.
    stop_grace_period: 90s  # It waits up to a minute for moves and deployments.
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock
      - state:/state  # Settings, pauses and halts are in the config swarmlab-state.
    deploy:
      placement:
        constraints: ["node.role == manager"]
      labels:
        swarmlab.rebalance: never  # it does not move itself

volumes:
  state:
