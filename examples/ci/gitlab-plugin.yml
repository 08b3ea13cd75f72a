# A/B tests the plugin in mine.py against its old version in each merge request. Include this in .gitlab-ci.yml.
# Set SWARMLAB to the URL for pip: git+https://... of your swarmlab repository, or file:///... of a clone.
# The plugin's objective decides. State it in mine.py, such as: aim = "spread"
compare-plugin:
  image: python:3.12
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
  variables:
    GIT_DEPTH: 0 # the baseline is the target branch
  script:
    - pip install --quiet "swarmlab[plots] @ $SWARMLAB"
    - git fetch --quiet origin "$CI_MERGE_REQUEST_TARGET_BRANCH_NAME"
    # The target branch defines the objective and the custom metrics, unless the merge request has this label.
    - case ",$CI_MERGE_REQUEST_LABELS," in *,swarmlab-accept-metrics,*) accept=--accept-metrics;; esac
    # Services with uneven usage on nodes that fail and return, so that tasks are placed, and can move.
    # If your plugin names services or labels, replace --cluster and --workload with: --workload your-scenario.yml
    - >-
      swarmlab ab --plugin ./mine.py --baseline-ref FETCH_HEAD --allow-new --cluster 6x8cpu/32GiB
      --workload 'services:count=6,replicas=choice:3:6:9,cpu=choice:0.5:1 | usage:cpu=uniform:0.2:1,daily=0,span=2h
      | failures:mtbf=3h,mttr=5m,span=2h' --html report.html --junit report.xml --markdown report.md
      --json report.json $accept || code=$?
    # Fail if the results have changed, and the target branch declares no objective.
    - if grep -qs '"unjudged change"' report.json; then exit 1; fi
    - exit "${code:-0}"
  allow_failure:
    exit_codes: 3 # inconclusive: the job warns, and does not stop the merge
  artifacts:
    when: always
    expose_as: Scheduling plugin
    paths: [report.html, report.md]
    reports:
      junit: report.xml
