name: Soak
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  searches:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests start earlier releases
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make soak MINUTES=60
