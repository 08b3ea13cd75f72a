# A/B tests the strategy in mine.py against its old version in each merge request. Include this in .gitlab-ci.yml.
# Set SWARMLAB to the URL for pip: git+https://... of your swarmlab repository, or file:///... of a clone.
compare-strategy:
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
    - >-
      swarmlab ab --baseline ./mine.py:Mine --baseline-ref FETCH_HEAD --allow-new --candidate ./mine.py:Mine
      --cluster 10x8cpu/32GiB --workload poisson:rate=1/s,span=3m,lifetime=exponential:1m,cpu=choice:0.5:1:2
      --gate 'imbalance_cpu <= +20%' --gate 'pending_p99 <= +5' --html report.html --junit report.xml --markdown report.md
      --json report.json $accept || code=$?
    # Fail if the results have changed, and the target branch declares no objective.
    - if grep -qs '"unjudged change"' report.json; then exit 1; fi
    - exit "${code:-0}"
  allow_failure:
    exit_codes: 3 # inconclusive: the job warns, and does not stop the merge
  artifacts:
    when: always
    expose_as: Scheduling
    paths: [report.html, report.md]
    reports:
      junit: report.xml
