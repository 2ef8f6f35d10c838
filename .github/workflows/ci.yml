name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * 1" # runs all stages, and finds new vulnerabilities

permissions:
  contents: read

jobs:
  stages:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        run: echo "names=$(.ci/run --list ${{ github.event_name == 'schedule' && 'all' || '' }} | jq -cnR '[inputs]')" >>"$GITHUB_OUTPUT"

  stage:
    name: ${{ matrix.stage }}
    needs: stages
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.stages.outputs.names) }}
    runs-on: ubuntu-24.04
    # These stages unpack servers of newer Debian releases, from the mirror in the machine's apt settings.
    container: ${{ contains(fromJSON('["databases:19", "databases:11.8", "databases:9.7", "newest:rabbitmq"]'), matrix.stage) && 'buildpack-deps:bookworm' || '' }}
    timeout-minutes: 60
    steps:
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE" # in a container, another user owns the checkout
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests build earlier commits
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache-dependency-path: "**/go.sum"
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: "25"
      - uses: stCarolas/setup-maven@v5
        with:
          maven-version: "3.10.3"
      - uses: mamba-org/setup-micromamba@v2 # installs the MySQL servers
      - name: Pin the merge result, in this checkout only
        if: github.event_name == 'pull_request'
        run: |
          git config user.name CI
          git config user.email ci@example.com
          git checkout -B main
          make pin
      - run: .ci/run ${{ matrix.stage }}
