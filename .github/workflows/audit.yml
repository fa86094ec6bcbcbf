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
      - name: Look for known vulnerabilities in the packages that a release contains
        run: pipx run pip-audit --strict --disable-pip --require-hashes -r requirements/runtime.txt
