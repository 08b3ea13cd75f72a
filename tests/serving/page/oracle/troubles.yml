description: >
  One service never fits, one exits again and again, and a pinned one loses its node and is removed. An update raises
  reservations slowly.
strategies: [spread, binpack]
nodes: [{name: w, count: 2, cpus: 2}, {name: big, cpus: 8}]
services:
  web: {replicas: 3, cpus: 0.2}
  db: {cpus: 0.5, constraints: [node.hostname == w1]}
  exits: {tasks: {run: 40s}, restart: {delay: 20s}}
  huge: {cpus: 900}
events:
  - {at: 20s, update: {web: {replicas: 3, cpus: 1.5, update: {delay: 30s}}}}
  - {at: 100s, drain: w1}
  - {at: 120s, remove: db}
  - {at: 140s, stop: w2}
  - {at: 180s, start: w2}
  - {at: 200s, stop: big}
until: 5m
