# A/B tests the strategy in mine.py against its old version in each pull request. Copy this to .github/workflows/.
# Replace OWNER with the owner of your swarmlab repository.
name: Scheduling
on:
  pull_request:
    types: [opened, synchronize, reopened, labeled, unlabeled]
  merge_group: # a merge queue waits for each required check

concurrency: # a new push cancels the older run
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

permissions:
  contents: read
  pull-requests: write # for the comment; pull requests of forks get their report in the job summary

jobs:
  compare:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the baseline is the merge base with the target branch
      - uses: OWNER/swarmlab/.github/actions/swarmlab-ab@main
        with:
          candidate: ./mine.py:Mine
          baseline-ref: ${{ github.event.merge_group.base_sha || format('origin/{0}', github.base_ref) }}
          inconclusive: warn
          # requirements: requirements.txt # if mine.py needs other packages
          # The target branch defines the objective, metrics, costs and rules, unless the pull request has this label.
          # A merge queue has no labels, and its pull requests have passed this check.
          accept-metrics: ${{ github.event_name == 'merge_group' || contains(github.event.pull_request.labels.*.name, 'swarmlab-accept-metrics') }}
          # A scenario in which the strategy acts. `swarmlab plugin new --file mine` writes both files.
          workload: mine.yml
          # The strategy's objective, `aim`, decides. To use thresholds instead:
          # gates: |
          #   imbalance_cpu <= +20%
          #   pending_p99 <= +5
