# The checks that are too slow for the nightly run, or whose result changes without a commit.
name: Weekly

on:
  schedule:
    - cron: "17 6 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  matrix: # each supported version of Redis and Valkey
    runs-on: ubuntu-latest
    timeout-minutes: 180
    container:
      image: buildpack-deps:trixie # some servers come from Debian, whose keys apt must trust
      options: --init
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
          cache-dependency-path: "**/go.sum"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE" # another user owns the checkout
      - run: make matrix
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: matrix-logs
          path: .cache/matrix/*.log
          include-hidden-files: true

  planted: # the simulation still finds each fault
    runs-on: ubuntu-latest
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
          cache-dependency-path: "**/go.sum"
      - run: make planted DURATION=15m # a search ends at its first finding, and the rarest faults need minutes

  vulnerabilities: # no minimum version of a dependency has a known fault that the library can reach
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: stable # go.mod names a version without the fixes of the standard library
          check-latest: true
          cache-dependency-path: "**/go.sum"
      - run: make vulnerabilities
