name: CI
on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  run:
    name: ${{ matrix.part }}
    runs-on: ubuntu-latest
    timeout-minutes: 40
    strategy:
      fail-fast: false
      matrix:
        part: [check, quick, coverage, second-python, "slow:1/5", "slow:2/5", "slow:3/5", "slow:4/5", "slow:5/5"]
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # tests start earlier releases
      - uses: actions/setup-python@v6
        if: matrix.part == 'second-python'
        with:
          python-version: "3.15"
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v6
        if: matrix.part == 'check'
        with:
          node-version: "26"
      - uses: mamba-org/setup-micromamba@v3 # for Kubernetes
        if: startsWith(matrix.part, 'slow') || matrix.part == 'second-python'
        with:
          init-shell: none
      - run: sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
      # `make slow` loads kernel modules and starts Docker Engines, which need the machine's control groups.
      - run: sudo .ci/engine install
        if: startsWith(matrix.part, 'slow') || matrix.part == 'second-python'
      - run: sudo env "PATH=$PATH" .ci/run ${{ matrix.part }}
      # `.ci/run` only reports a missing version. Here it is an error.
      - run: .ci/second-python
        if: matrix.part == 'second-python'

  readme:
    name: README (${{ matrix.os }}, Python ${{ matrix.python }}, ${{ matrix.libraries }} libraries)
    runs-on: ${{ matrix.os }}
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        include:
          - { os: macos-latest, python: "3.15", libraries: highest }
          - { os: ubuntu-latest, python: "3.x", libraries: highest }
          - { os: ubuntu-latest, python: "3.14", libraries: lowest-direct }
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
          check-latest: true
      - run: python -m pip install --constraint .ci/constraints.txt uv
      - run: uv pip install --system --resolution ${{ matrix.libraries }} --editable .
      - run: uv pip install --system pytest pytest-asyncio pytest-timeout
      - run: python -m pytest --noconftest -o pythonpath=tests tests/systems -k native
