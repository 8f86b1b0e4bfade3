# Tests an application with eight seeds on each pull request. Copy it to .github/workflows in the application's repository, and set the
# repository variable TRIALOG_WHEEL to the path or URL of a release's wheel.
name: chaos
on: pull_request
jobs:
  chaos:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - run: pip install confluent-kafka "${{ vars.TRIALOG_WHEEL }}"
      - run: >
          trialog chaos --seeds 1..8 --until-covered 10m --junit chaos-runs/junit.xml --instances 2 --disrupt kill,pause
          --input orders --feed 10 --processed processed.txt -- python3 early_commit.py --fixed
      - uses: actions/upload-artifact@v7
        if: failure()
        with: { name: chaos, path: chaos-runs }
