#!/bin/sh
# start.sh RUNS DATA FLAG...
#
# Runs Prometheus with these flags on the folder DATA, and imports each of RUNS/*.om and RUNS/*/*.om once by its name:
# at the start, and when it appears.
# A running Prometheus would read new blocks only after up to a minute, so it is restarted for them.
set -eu
runs=$1 data=$2
shift 2
imported=$data/imported-runs staged=$data/staged-runs server='' refused=/

# Converts the new runs to blocks, each in a folder of its name.
stage() {
    for file in "$runs"/*.om "$runs"/*/*.om; do
        name=${file##*/}
        [ -f "$file" ] && [ ! -e "$imported/$name" ] && [ ! -e "$staged/$name" ] || continue
        case $refused in *"/$name/"*) continue ;; esac
        # With blocks of two hours, promtool would read the file once for each two hours of the run.
        if ! promtool tsdb create-blocks-from --quiet --max-block-duration=8760h openmetrics "$file" "$staged/$name"; then
            echo "$name cannot be imported; the next start tries again" >&2
            rm -rf "${staged:?}/$name"
            refused=$refused$name/
        fi
    done
}

stop() {
    if [ -n "$server" ]; then
        kill "$server"
        wait "$server"
        server=''
    fi
}

trap 'stop; exit' INT TERM
rm -rf "$staged"
mkdir -p "$imported" "$staged"
while true; do
    stage
    for folder in "$staged"/*.om; do
        [ -d "$folder" ] || continue
        stop
        for block in "$folder"/*/meta.json; do
            [ ! -f "$block" ] || mv "${block%/*}" "$data/"
        done
        : > "$imported/${folder##*/}"
        rm -r "$folder"
        echo "imported ${folder##*/}"
    done
    if [ -z "$server" ]; then
        prometheus --storage.tsdb.path="$data" "$@" &
        server=$!
    fi
    sleep 1
    if ! kill -0 "$server" 2> /dev/null; then
        wait "$server"
        exit
    fi
done
