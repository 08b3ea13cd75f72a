# A/B tests the plugin in mine.py against its old version in each pull request. Copy this to .github/workflows/.
# Replace OWNER with the owner of your swarmlab repository.
name: Scheduling plugin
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
          # The plugin's objective decides. State it in mine.py, such as: aim = "spread"
          plugin: ./mine.py
          # Without this line, the baseline has no plugin.
          baseline-ref: ${{ github.event.merge_group.base_sha || format('origin/{0}', github.base_ref) }}
          inconclusive: warn
          # requirements: requirements.txt # if mine.py needs other packages
          # The target branch defines the objective, metrics, costs and rules, unless the pull request has this label.
          # A merge queue has no labels, and its pull requests have passed this check.
          accept-metrics: ${{ github.event_name == 'merge_group' || contains(github.event.pull_request.labels.*.name, 'swarmlab-accept-metrics') }}
          # A scenario in which the plugin acts. `swarmlab plugin new --score --file mine` writes both files.
          workload: mine.yml
          # For a queue, replace `plugin` and `workload` with:
          # arguments: --queue ./mine.py --workload mine.csv --cluster 4x1cpu/1GiB
