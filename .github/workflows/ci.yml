# Runs the checks, and the tests that are not slow. GitHub sets CI=true, with which a test that cannot run is a failure.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      # Debian, because the tests install its packages of Chromium, Redis, Postgres, NATS and ZooKeeper.
      image: rust:1-bookworm
      # The tests run as root, and create network namespaces and mounts. They also kill processes, whose children
      # need an init process that reaps them.
      options: --privileged --init --shm-size 1g
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      # For ESLint and the accessibility check.
      - uses: actions/setup-node@v6
        with:
          node-version: 22
      - name: Prepare the container
        run: |
          # The checkout belongs to the user of the runner.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
          rustup toolchain install
      - run: .ci/run
