name: swarmlab ab
description: A/B tests a placement strategy or plugin against a baseline, and posts the verdict on the pull request.
inputs:
  candidate:
    description: The strategy to evaluate, NAME or FILE.py:CLASS. Without it, both arms have the baseline's strategy.
    default: ""
  plugin:
    description: Plugins to evaluate, one NAME or FILE.py per line. With `baseline-ref`, the baseline loads their version at that commit.
    default: ""
  baseline:
    description: The strategy to compare with. With `baseline-ref`, the default is the candidate.
    default: ""
  baseline-ref:
    description: The commit, tag or branch with the code of the baseline, such as origin/main. The target branch stands for its merge base with the tested commit. Needs `fetch-depth 0`.
    default: ""
  cluster:
    description: The simulated nodes, such as 20x8cpu/32GiB.
    default: ""
  workload:
    description: A trace, a generator or a scenario file.
    default: ""
  seeds:
    description: Maximum number of seeds.
    default: "30"
  gates:
    description: Regression thresholds, one per line, such as `pending_p99 <= +5%`.
    default: ""
  arguments:
    description: Further arguments of `swarmlab ab`, with shell quoting.
    default: ""
  requirements:
    description: A requirements file with the packages that your code needs, also with hashes. The action has its own Python 3.14 and swarmlab.
    default: ""
  name:
    description: Distinguishes the comments if a pull request has several A/B tests.
    default: ""
  report-only:
    description: If `true`, a worse or inconclusive verdict does not fail the job.
    default: "false"
  inconclusive:
    description: If `warn`, an inconclusive verdict gives a warning. If `fail`, it fails the job.
    default: fail
  accept-metrics:
    description: If `true`, the objective, metrics, costs and rules come from the pull request, not from `baseline-ref`.
    default: "false"
  comment:
    description: If `false`, the report is only in the job summary.
    default: "true"
  token:
    description: Token for the comment. If it is read-only, as for forks, the report is only in the job summary.
    default: ${{ github.token }}
outputs:
  verdict:
    description: better, same, worse or inconclusive.
    value: ${{ steps.compare.outputs.verdict }}
  folder:
    description: Directory with the reports (report.html, report.json, report.md, report.xml).
    value: ${{ steps.compare.outputs.folder }}
  artifact:
    description: Name of the artifact with the reports, unique within the workflow run.
    value: ${{ steps.compare.outputs.artifact }}
runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      id: python
      with:
        python-version: "3.14"
        update-environment: false # later steps of the caller keep their Python
    # Outside /opt/hostedtoolcache, as on self-hosted runners, this Python finds libpython only through LD_LIBRARY_PATH.
    - name: Withdraw the last verdict # a later step may fail, time out or be canceled
      shell: bash
      run: |
        python="${{ steps.python.outputs.python-path }}"
        export LD_LIBRARY_PATH="${python%/*/*}/lib${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}"
        "$python" "${GITHUB_ACTION_PATH}/compare.py" withdraw
      env:
        AB_NAME: ${{ inputs.name }}
        AB_COMMENT: ${{ inputs.comment }}
        AB_TOKEN: ${{ inputs.token }}
    - name: Install swarmlab
      id: install
      shell: bash
      run: |
        python="${{ steps.python.outputs.python-path }}"
        export LD_LIBRARY_PATH="${python%/*/*}/lib${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}"
        # Other steps and jobs may share this Python, and another use of the action may have other requirements.
        venv="$(mktemp -d "${RUNNER_TEMP}/swarmlab-venv-XXXXXX")"
        "$python" -m venv "$venv"
        python="$venv/bin/python"
        echo "python-path=$python" >> "$GITHUB_OUTPUT"
        "$python" -m pip install --quiet "${GITHUB_ACTION_PATH}/../../..[plots]"
        if [ -n "$AB_REQUIREMENTS" ]; then
          "$python" -P -m swarmlab.testing.install_requirements "$AB_REQUIREMENTS"
        fi
      env:
        AB_REQUIREMENTS: ${{ inputs.requirements }}
    - name: Compare
      id: compare
      shell: bash
      run: |
        python="${{ steps.python.outputs.python-path }}"
        export LD_LIBRARY_PATH="${python%/*/*}/lib${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}"
        python="${{ steps.install.outputs.python-path }}"
        PATH="$(dirname "$python"):$PATH" "$python" "${GITHUB_ACTION_PATH}/compare.py"
      env:
        AB_CANDIDATE: ${{ inputs.candidate }}
        AB_PLUGIN: ${{ inputs.plugin }}
        AB_BASELINE: ${{ inputs.baseline }}
        AB_BASELINE_REF: ${{ inputs.baseline-ref }}
        AB_CLUSTER: ${{ inputs.cluster }}
        AB_WORKLOAD: ${{ inputs.workload }}
        AB_SEEDS: ${{ inputs.seeds }}
        AB_GATES: ${{ inputs.gates }}
        AB_ARGUMENTS: ${{ inputs.arguments }}
        AB_NAME: ${{ inputs.name }}
        AB_REPORT_ONLY: ${{ inputs.report-only }}
        AB_INCONCLUSIVE: ${{ inputs.inconclusive }}
        AB_ACCEPT_METRICS: ${{ inputs.accept-metrics }}
        AB_COMMENT: ${{ inputs.comment }}
        AB_TOKEN: ${{ inputs.token }}
    - name: Keep the reports
      if: always() && steps.compare.outputs.folder != ''
      continue-on-error: true # the verdict alone decides whether the job fails
      uses: actions/upload-artifact@v6
      with:
        name: ${{ steps.compare.outputs.artifact }}
        path: ${{ steps.compare.outputs.folder }}
