# Runs fresh seeds of all simulated worlds every night. Each job draws its own first seed.
name: soak

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      duration:
        description: How long each job starts seeds, up to 5h
        default: 4h

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      RUSTUP_TOOLCHAIN: "1.100"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo build --locked --release -p trialog
      # A seed replays only on the code that ran it.
      - uses: actions/upload-artifact@v7
        with:
          name: trialog
          path: target/release/trialog
          overwrite: true

  soak:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        worlds:
          - single
          - cluster
          - roles
          - replication
          - tiered
          - storage,quorum,groups,transactions,backup
        copy: [1, 2]
    env:
      DURATION: ${{ inputs.duration || '4h' }}
      WORLDS: ${{ matrix.worlds }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: trialog
      - run: chmod +x trialog && echo "$PWD" >> "$GITHUB_PATH"
      - run: trialog sim soak --strict --for "$DURATION" --worlds "$WORLDS" --shrink-for 5m > summary.txt
        timeout-minutes: 330
      - if: ${{ !cancelled() }}
        run: sed 's/^/    /' summary.txt | tee -a "$GITHUB_STEP_SUMMARY"
      - uses: actions/upload-artifact@v7
        if: ${{ !cancelled() }}
        with:
          name: soak-${{ strategy.job-index }}-${{ github.run_attempt }}
          path: soak
