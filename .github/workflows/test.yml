# Runs the parts of `.ci/run` as parallel jobs: the first two test tiers, and the checks.
name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

# A new push to a pull request cancels its earlier run. Other runs have a group of their own.
concurrency:
  group: test-${{ github.event.pull_request.number || github.run_id }}
  cancel-in-progress: true

jobs:
  test:
    strategy:
      # One run reports every failure.
      fail-fast: false
      matrix:
        part: [test, check, sim, compat]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      # The suites expect root on Debian 12.
      image: rust:1-bookworm
      # They create namespaces and mounts, and their orphans need a parent. The brokers' data belongs on a real
      # file system, and not on the container's overlay.
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # The checkout belongs to the runner's user.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
          generate-run-shell: false
      - run: rustup toolchain install
      - run: .ci/run ${{ matrix.part }}
