# Keeps the report of `npm run coverage` as an artifact of the run. It is apart from CI, because counting slows the tests down.
name: Coverage

on:
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  coverage:
    runs-on: ubuntu-24.04
    container:
      image: node:26-bookworm
      # Tests kill processes, and an init process must collect them.
      options: --init
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
      # The checkout belongs to another user than that of the container.
      - run: git config --system --add safe.directory '*'
      - run: .ci/run install tools
      - run: npm run coverage
      - uses: actions/upload-artifact@v7
        if: ${{ !cancelled() }}
        with:
          name: coverage
          path: coverage/
          if-no-files-found: error
