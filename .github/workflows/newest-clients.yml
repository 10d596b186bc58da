# Users upgrade go-redis and rueidis without nearcache. This workflow finds a new version that fails a start-up check or
# changes a reply.
name: Newest clients

on:
  schedule:
    - cron: "17 4 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  versions:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache-dependency-path: "**/go.sum"
      - run: make test-versions

  suite:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        command:
          - make test RACE=1
          - RACE=1 scripts/test --slow
          - go test ./goredis/differentialtest -timeout 40m -seeds 100
          - go test ./goredis/librarytest
          - scripts/test-go-redis
          - scripts/test-rueidis-helpers
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: stable # a new client may need a newer Go than go.mod names
          cache-dependency-path: "**/go.sum"
      - name: Require the newest go-redis and rueidis
        run: |
          GOWORK=off go get github.com/redis/rueidis@latest
          GOWORK=off go get -C goredis github.com/redis/go-redis/v9@latest github.com/redis/rueidis@latest
          go work use
          go list -m github.com/redis/go-redis/v9 github.com/redis/rueidis
      - run: scripts/install redis-server redis-cli
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0 # go-redis's tests need their own network
      - run: ${{ matrix.command }}
