# Tests an application with four seeds on each pull request. Copy it to .github/workflows in the application's repository, and set the
# repository variable TRIALOG_GIT_URL to the URL from which you cloned Trialog, and TRIALOG_REVISION to a commit.
name: chaos
on: pull_request
jobs:
  chaos:
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        seed: [1, 2, 3, 4]
    steps:
      - uses: actions/checkout@v4
      - uses: actions/cache@v4
        id: trialog
        with: { path: ~/.cargo/bin/trialog, key: "trialog-${{ vars.TRIALOG_REVISION }}" }
      - if: steps.trialog.outputs.cache-hit != 'true'
        run: cargo install --locked --git "${{ vars.TRIALOG_GIT_URL }}" --rev "${{ vars.TRIALOG_REVISION }}" trialog
      - run: pip install confluent-kafka
      - run: >
          trialog chaos --seed ${{ matrix.seed }} --instances 2 --disrupt kill,pause
          --input orders --feed 10 --processed processed.txt -- python3 early_commit.py --fixed
      - uses: actions/upload-artifact@v4
        if: failure()
        with: { name: "chaos-${{ matrix.seed }}", path: chaos-runs }
