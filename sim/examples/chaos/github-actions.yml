# Tests an application with four seeds on each pull request. Copy it to .github/workflows in the application's repository, and set the
# repository variable TRIALOG_WHEEL to the path or URL of a release's wheel.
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
      - run: pip install confluent-kafka "${{ vars.TRIALOG_WHEEL }}"
      - run: >
          trialog chaos --seed ${{ matrix.seed }} --instances 2 --disrupt kill,pause
          --input orders --feed 10 --processed processed.txt -- python3 early_commit.py --fixed
      - uses: actions/upload-artifact@v4
        if: failure()
        with: { name: "chaos-${{ matrix.seed }}", path: chaos-runs }
