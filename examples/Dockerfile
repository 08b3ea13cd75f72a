# swarmlab beside a Docker Swarm. In a clone of the repository, on a manager:
#
#     git archive HEAD | docker build -t swarmlab -f examples/Dockerfile -
#     docker stack deploy -c examples/attach.yml swarmlab
ARG BASE=python:3.14-slim
FROM ${BASE} AS build

# To build without a package index, pass a directory with wheels and PIP_NO_INDEX=1.
ARG PIP_FIND_LINKS
ARG PIP_NO_INDEX
# Extras of the package. examples/kubernetes/attach.yml needs `kubernetes`.
ARG EXTRAS
# SOLVER=no leaves out OR-Tools and pandas, which the strategy `rebalance` does not need.
ARG SOLVER=yes
COPY . /source
RUN python3 -m venv /opt/swarmlab && /opt/swarmlab/bin/pip install --no-cache-dir "/source${EXTRAS:+[$EXTRAS]}"
RUN [ "$SOLVER" != no ] || /opt/swarmlab/bin/pip uninstall --yes ortools pandas

FROM ${BASE}
COPY --from=build /opt/swarmlab /opt/swarmlab
RUN install -d -o 65534 -g 65534 -m 700 /state
ENV PATH=/opt/swarmlab/bin:$PATH SWARMLAB_SOCKET=/state/control.sock XDG_CACHE_HOME=/state/cache
VOLUME /state
# The metrics and the web UI listen on the container's loopback. See `swarmlab help monitoring`.
EXPOSE 9377
HEALTHCHECK --interval=20s --start-period=60s CMD ["python3", "-S", "-c", "from http.client import HTTPConnection as C; c = C('127.0.0.1', 9377, timeout=5); c.request('GET', '/healthz'); raise SystemExit(c.getresponse().status != 200)"]

# The process starts as root, joins the group of Docker's socket, and drops its root privileges.
ENTRYPOINT ["sh", "-c", "exec setpriv --reuid 65534 --regid 65534 --groups \"$(stat -c %g /var/run/docker.sock)\" --no-new-privs swarmlab attach --state-dir /state \"$@\"", "--"]
