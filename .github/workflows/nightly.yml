# What takes too long for a merge: the release check, an hour of soak, seeds of the simulator that no earlier run has tried,
# a deeper search of Raft, and other people's tools.
# docs/internals/testing.md says how to read and repeat a failure.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: nightly

jobs:
  check:
    uses: ./.github/workflows/ci.yml
    with:
      full: true

  soak:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: npm ci --no-audit --no-fund
      - run: npm run soak -- --minutes 60 --out soak
      - uses: actions/upload-artifact@v7
        if: ${{ always() }}
        with:
          name: soak
          path: soak/
          if-no-files-found: error

  simulator:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: npm ci --no-audit --no-fund
      # The first seed follows from the number of the run, so running a failed job again repeats its seeds.
      - run: npm run sim -- --seed "$((10000000 + 2000 * GITHUB_RUN_NUMBER))" --seeds 2000 --jobs "$(nproc)" --all

  search:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: npm ci --no-audit --no-fund
      - run: npm run search -- --states 300000
      # A sample of each step reaches longer schedules. The seed is the number of the run.
      - run: npm run search -- --states 300000 --width 100 --seed "$GITHUB_RUN_NUMBER"

  # The runner has Java, Maven, Go and Python.
  tools:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: sudo apt-get update -qq && sudo apt-get install -y -qq nginx python3-venv
      - run: npm ci --no-audit --no-fund
      - run: npm run test:nightly
