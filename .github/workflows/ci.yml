# This workflow has not run on GitHub yet. .ci/run checks it with actionlint.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "47 3 * * 1"

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        # Each change passes the gate. The checks of a release run once a week, and for tags.
        command: ${{ fromJSON((github.event_name == 'schedule' || github.ref_type == 'tag') && '[".ci/run", "make check-release"]' || '[".ci/run"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: debian:12
      # The tests create network namespaces and mounts, and leave processes for init to collect.
      options: --privileged --init --shm-size=2g
    steps:
      - name: Install what the actions and .ci/run need
        run: |
          apt-get update
          apt-get install -y --no-install-recommends bzip2 ca-certificates curl git make procps zstd
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade test starts from an earlier commit or tag
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: ${{ matrix.command }}

  release:
    if: github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: debian:12
    steps:
      - name: Install the compilers
        run: |
          apt-get update
          apt-get install -y --no-install-recommends bzip2 ca-certificates curl gcc git libc6-dev make \
            gcc-aarch64-linux-gnu libc6-dev-arm64-cross
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install Python where the package looks for it
        run: |
          version=$(cat .python-version)
          micromamba create -qy -p "/opt/python$version" -c conda-forge "python=$version"
          ln -s "/opt/python$version/bin/python$version" /usr/local/bin/
      - name: Build the release files
        run: SOURCE_DATE_EPOCH="$(git log -1 --format=%ct)" make dist
      - name: Check that the tag names this version
        run: ls "dist/quorumdns-${GITHUB_REF_NAME#v}.tar.gz"
      - name: Install the package
        run: |
          apt-get install -y --no-install-recommends ./dist/*_amd64.deb
          qdns version
      - uses: actions/upload-artifact@v4
        with:
          name: quorumdns-${{ github.ref_name }}
          path: dist/
          if-no-files-found: error
