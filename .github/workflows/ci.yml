# Runs the lints and the tests. GitHub sets CI=true, with which a test that cannot run is a failure.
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
  lint:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup toolchain install && rustup target add wasm32-unknown-unknown
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: cargo xtask lint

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
      # For Kubernetes, and for the recent Node.js and Python in the tests of the tracers.
      - uses: mamba-org/setup-micromamba@v2
      # For the tracer, the packages and the accessibility check.
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - name: Prepare the container
        run: |
          # The checkout belongs to the user of the runner.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
          rustup toolchain install
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      # As in .ci/run, but the lints have their own job.
      - run: cargo test
      - run: cargo xtask test --ignored --no-lint

  # The integration tests look into /proc, so this job runs the tests of the portable calls, and the demo under load.
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: cargo test --package cleave-os --package cleave-common -- --include-ignored
      - name: Run the shop together and apart
        run: |
          # Exit code 4 says only that the load generator was too slow for a measurement.
          cargo run -- load --demo --compare together,apart --rate 10 --duration 2s --json report.json || [ $? = 4 ]
          jq --exit-status '.placements | length == 2 and all(.requests > 0 and .errors == 0)' report.json
