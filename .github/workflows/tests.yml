# Runs the tests of CI on each change. The workflow `full` calls it for all tests.
name: tests

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      all:
        description: Run tests/run --all
        type: boolean
        default: false

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.all && 360 || 90 }}
    # As root in Debian, .ci/run installs its own tools. The power loss tests need FUSE and loop devices.
    container:
      image: rust:1.100-bookworm
      options: --privileged --volume /dev:/dev
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade test builds the previous release.
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      # Debian has no Helm, and its Go is too old.
      - uses: azure/setup-helm@v5
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      # It installs nextest, SeaweedFS, and the tools that build the manual's site.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Install the languages that are too old in Debian
        run: |
          micromamba create -y -q -p /opt/languages -c conda-forge python=3.15 openjdk=25 maven=3.10 nodejs=26
          echo /opt/languages/bin >>"$GITHUB_PATH"
      # .ci/run decides what it may reuse, so any earlier entry is safe. A release starts from nothing.
      - uses: actions/cache@v5
        if: ${{ !inputs.all }}
        with:
          path: |
            ~/.cache/trialog
            /usr/local/cargo/registry
          key: ci-${{ github.sha }}
          restore-keys: ci-
      - run: .ci/run ${{ inputs.all && '--all' || '' }}
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: test-logs-${{ github.run_attempt }}
          path: |
            target/test-logs
            target/nextest

  macos:
    runs-on: macos-15
    timeout-minutes: 45
    env:
      RUSTUP_TOOLCHAIN: "1.100"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo check --locked -p trialog
      - run: cargo build --locked --no-default-features
      - name: Run the README's quick start
        timeout-minutes: 5
        shell: bash
        run: |
          export PATH="$PATH:$PWD/target/debug"
          trialog dev > "$RUNNER_TEMP/dev.out" &
          node=$!
          until grep -qs '^bootstrap.servers=' "$RUNNER_TEMP/dev.out"; do
            kill -0 "$node"
            sleep 1
          done
          awk '/^trialog topic create greetings/ { found = 1 } found && !/^(trialog|seq) / { exit } found' README.md |
            tee "$RUNNER_TEMP/quick-start"
          bash -eo pipefail "$RUNNER_TEMP/quick-start" | tee "$RUNNER_TEMP/quick-start.out"
          test "$(grep -c 'hello ' "$RUNNER_TEMP/quick-start.out")" = 10
          grep 'Lag: 990$' "$RUNNER_TEMP/quick-start.out"
          kill "$node"
          wait "$node"
