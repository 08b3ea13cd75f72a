# Rebalances the swarm that it runs on: docker stack deploy -c examples/attach.yml swarmlab
# The image is that of examples/Dockerfile. docs/guides/docker-swarm.md explains what moves.
version: "3.8"

services:
  attach:
    image: ${SWARMLAB_IMAGE:-swarmlab}
    command: ["--auto", "--strategy", "rebalance"]
    hostname: "{{.Node.Hostname}}"  # Commands show where it runs.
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
