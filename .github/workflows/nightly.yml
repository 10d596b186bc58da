# The checks that are too slow to run before each merge.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    runs-on: ubuntu-latest
    timeout-minutes: 40
    strategy:
      fail-fast: false
      matrix:
        part: [library, services, fleets, chaos, searches, repeats, drills, loads, toolchains, installation]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the tree is compared with the last release
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
          cache-dependency-path: "**/go.sum"
      - run: make nightly PART=${{ matrix.part }}
