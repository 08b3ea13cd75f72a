name: Long tests
on:
  schedule:
    - cron: "43 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  run:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-latest
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        target:
          - long SHARD=1/7
          - long SHARD=2/7
          - long SHARD=3/7
          - long SHARD=4/7
          - long SHARD=5/7
          - long SHARD=6/7
          - long SHARD=7/7
          - second-python TARGETS=solver-long
          - interop
          - fleet
          - operations
          - month
          - ray
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # tests start earlier releases
      - uses: actions/setup-python@v6
        if: startsWith(matrix.target, 'second-python')
        with:
          python-version: "3.15"
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v3 # for Kubernetes
        with:
          init-shell: none
      - run: sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
      # The tests load kernel modules and start Docker Engines, which need the machine's control groups.
      - run: sudo .ci/engine install
      - run: sudo env "PATH=$PATH" make ${{ matrix.target }}
