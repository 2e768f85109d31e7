# Runs what is too slow for each change, or needs the tools of other projects. A release waits for it too.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  xtask:
    strategy:
      fail-fast: false
      matrix:
        command: [soak, interop, languages, dist, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      # As in ci.yml, which gives the reasons.
      image: rust:1-bookworm
      options: --privileged --init --shm-size 1g
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # `soak` builds the previous release from the history.
          fetch-depth: 0
      - uses: actions/setup-node@v6
        with:
          node-version: 22
      - if: matrix.command == 'languages'
        uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
          apt-get install --yes python3-venv redis-server
          rustup toolchain install
      - run: cargo xtask ${{ matrix.command }}

  fuzz:
    strategy:
      fail-fast: false
      matrix:
        folder: [server, server/protocol]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install nightly && cargo +nightly install --locked cargo-fuzz
      - name: Run each target for ten minutes
        working-directory: ${{ matrix.folder }}
        run: |
          for target in $(cargo +nightly fuzz list); do
            cargo +nightly fuzz run "$target" -- -max_total_time=600
          done
