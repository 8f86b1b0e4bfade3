# Runs 2,000 seeds in eight jobs and merges their results. Copy it to .github/workflows in a checkout of Trialog.
name: simulation
on:
  workflow_dispatch:
  schedule:
    - cron: "0 3 * * *"
jobs:
  build:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - run: cargo build --locked --release -p trialog
      - uses: actions/upload-artifact@v7
        with: { name: trialog, path: target/release/trialog }
  shard:
    needs: build
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6, 7, 8]
    env:
      SHARD: ${{ matrix.shard }}
    steps:
      - uses: actions/download-artifact@v8
        with: { name: trialog }
      - run: chmod +x trialog && echo "$PWD" >> "$GITHUB_PATH"
      - run: trialog sim run --nodes 3 --seeds 1..2000 --shard "$SHARD/8" --out runs
      - uses: actions/upload-artifact@v7
        if: ${{ !cancelled() }}
        with: { name: "runs-${{ matrix.shard }}", path: runs }
  merge:
    needs: shard
    if: ${{ !cancelled() }}
    runs-on: ubuntu-latest
    steps:
      - uses: actions/download-artifact@v8
        with: { name: trialog }
      - uses: actions/download-artifact@v8
        with: { pattern: "runs-*", path: runs, merge-multiple: true }
      - run: chmod +x trialog && echo "$PWD" >> "$GITHUB_PATH"
      - run: trialog sim merge runs
