#!/bin/sh
# setup.sh PROJECT STORE COPIES
#
# Prepares the mounts of Prometheus and Grafana, which run as other users. PROJECT is the folder `grafana` beside the
# Compose file, and STORE is the folder in which --grafana stores runs.
set -eu
project=$1 store=$2 copies=$3

# Docker creates a missing mount as root, with this mode. A read-only clone must not keep the servers from starting.
mkdir -p "$store/grafana/runs" "$project/runs"
owner=$(stat -c %u:%g "$project")
for folder in "$store" "$project/runs"; do
    if [ "$(stat -c %u:%a "$folder")" = 0:755 ]; then
        find "$folder" -type d -user 0 -exec chown -h "$owner" {} + || echo "$folder still belongs to root" >&2
    fi
done
chmod 700 "$store" || echo "other users may be able to read the store" >&2
find "$store/grafana/runs" "$project/runs" -maxdepth 1 \( -name runs -o -name '*.om' \) ! -type l ! -perm -004 \
    -exec chmod go+rX {} + || echo "Prometheus cannot read all runs" >&2

# These may hold passwords, so only their copies in Docker's volumes become readable.
for name in dashboards prometheus provisioning; do
    rm -rf "${copies:?}/$name"/*
    cp -R "$project/$name" "$copies/"
    chmod -R go+rX "$copies/$name"
done
