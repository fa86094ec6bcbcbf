# This workflow has not run on GitHub yet. .ci/run checks it with actionlint.
name: Audit

on:
  schedule:
    - cron: "17 5 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: python -m pip install pip-audit
      - name: Look for known vulnerabilities in the packages that a release contains
        run: python -m pip_audit --strict --disable-pip --require-hashes -r requirements/runtime.txt
