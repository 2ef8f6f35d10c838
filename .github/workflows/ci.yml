name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * 1" # new vulnerabilities are found without new commits

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests build earlier commits
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          cache-dependency-path: "**/go.sum"
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: "17"
      - uses: mamba-org/setup-micromamba@v2 # installs the MySQL servers
      - name: Pin the merge result, in this checkout only
        if: github.event_name == 'pull_request'
        run: |
          git config user.name CI
          git config user.email ci@example.com
          git checkout -B main
          make pin
      - run: bash .ci/run # also runs make test on the oldest and the newest Go

  # The core alone, on the exact Go version in its go.mod and with the race detector.
  oldest-go:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - run: go test -race ./...
        env:
          GOTOOLCHAIN: local
          GOWORK: "off" # the workspace needs a newer Go than the core
