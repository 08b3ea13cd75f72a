# A/B tests the plugin in mine.py against its old version in each pull request. Copy this to .github/workflows/.
# Replace OWNER with the owner of your swarmlab repository.
name: Scheduling plugin
on:
  pull_request:
    types: [opened, synchronize, reopened, labeled, unlabeled]

permissions:
  contents: read
  pull-requests: write # for the comment; pull requests of forks get their report in the job summary

jobs:
  compare:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the baseline is the target branch
      - uses: OWNER/swarmlab/.github/actions/swarmlab-ab@main
        with:
          # The plugin's objective decides. State it in mine.py, such as: aim = "spread"
          plugin: ./mine.py
          # Without this line, the baseline has no plugin.
          baseline-ref: origin/${{ github.base_ref }}
          inconclusive: warn
          # requirements: requirements.txt # if mine.py needs other packages
          # The target branch defines the objective and the custom metrics, unless the pull request has this label.
          accept-metrics: ${{ contains(github.event.pull_request.labels.*.name, 'swarmlab-accept-metrics') }}
          # Services with uneven usage on nodes that fail and return, so that tasks are placed, and can move.
          # If your plugin names services or labels, replace both lines with: workload: your-scenario.yml
          cluster: 6x8cpu/32GiB
          workload: >-
            services:count=6,replicas=choice:3:6:9,cpu=choice:0.5:1 | usage:cpu=uniform:0.2:1,daily=0,span=2h
            | failures:mtbf=3h,mttr=5m,span=2h
