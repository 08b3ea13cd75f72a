# A/B tests the plugin in mine.py against its old version in each merge request. Copy this into .gitlab-ci.yml.
# The plugin's objective decides. State it in mine.py, such as: aim = "spread"

# GitLab checks only the merge request pipeline before a merge. These rules add your jobs that have no `rules` to it.
# Merge them into your own `workflow`, if any. Jobs with `rules` or `only` must allow merge requests themselves.
# The `workflow` applies to your whole pipeline, also if you `include` this file.
workflow:
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
    - if: $CI_COMMIT_BRANCH && $CI_OPEN_MERGE_REQUESTS && $CI_PIPELINE_SOURCE == "push"
      when: never # it would duplicate the merge request pipeline
    - when: always

compare-plugin:
  image: python:3.14
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
  variables:
    GIT_DEPTH: 0 # the baseline is a commit of the target branch
    # The URL of your swarmlab repository, for pip. Set it here, since a fork lacks the variables of its parent project.
    SWARMLAB: git+https://example.org/OWNER/swarmlab.git
  script:
    - pip install --quiet "swarmlab[plots] @ $SWARMLAB"
    # If mine.py needs other packages. The file may come from `pip freeze` or `uv export`.
    # - python -P -m swarmlab.testing.install_requirements requirements.txt
    # The commit that the tested code is based on. Only merged results pipelines have the first variable.
    - base=${CI_MERGE_REQUEST_TARGET_BRANCH_SHA:-$CI_MERGE_REQUEST_DIFF_BASE_SHA}
    - echo "Testing $CI_COMMIT_SHA against its merge base $base."
    # The target branch defines the objective, metrics, costs and rules, unless the merge request has this label.
    - case ",$CI_MERGE_REQUEST_LABELS," in *,swarmlab-accept-metrics,*) accept=--accept-metrics;; esac
    # mine.yml is a scenario in which the plugin acts. `swarmlab plugin new --score --file mine` writes both files.
    # For a queue, replace --plugin and --workload with: --queue ./mine.py --workload mine.csv --cluster 4x1cpu/1GiB
    - >-
      swarmlab ab --plugin ./mine.py --baseline-ref "$base" --allow-new --workload mine.yml
      --html report.html --junit report.xml --markdown report.md
      --json report.json --skip-estimates $accept || code=$?
    # Fail if the target branch cannot judge the change, or a hook has lost its effect.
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
