name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  # Another seed each night.
  torture:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        backend: [redis, redlock, pg-lease, pg-advisory, pg-row, mysql-lease, mysql-advisory, mysql-row, etcd, zk]
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - run: make torture SEED=${{ github.run_number }} BACKEND=${{ matrix.backend }} DURATION=90s
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: torture-${{ matrix.backend }}
          path: /tmp/fencelock-torture-*
  # The long tests, with sabotage, other servers, the newest clients and the released commits.
  long:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: make test-long FUZZTIME=1m
