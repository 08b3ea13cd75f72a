#!/bin/sh
# setup.sh PROJECT STORE COPIES
#
# Prepares the mounts of Prometheus and Grafana, which run as other users. PROJECT is the folder `grafana` beside the
# Compose file, and STORE is the folder in which --grafana stores runs.
set -eu
project=$1 store=$2 copies=$3

# Before the first experiment, Docker has created the store as root.
mkdir -p "$store/grafana/runs" "$project/runs"
owner=$(stat -c %u:%g "$project")
if [ ! -e "$store/docker-compose.monitoring.yml" ]; then
    chown -h "$owner" "$store" "$store/grafana" "$store/grafana/runs"
fi
chown -h "$owner" "$project/runs"
chmod -R go+rX "$store/grafana/runs" "$project/runs" "$project/dashboards"

# These may hold passwords, so only their copies in Docker's volumes become readable.
for name in prometheus provisioning; do
    rm -rf "${copies:?}/$name"/*
    cp -R "$project/$name" "$copies/"
    chmod -R go+rX "$copies/$name"
done
