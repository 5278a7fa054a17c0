# Runs the complete release checks, of which a release runs a selection, tries the newest libraries, and looks for new advisories.
name: Scheduled

on:
  schedule:
    - cron: "17 2 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  checks:
    strategy:
      fail-fast: false
      matrix:
        group: [compat, long, machines, stock, upgrade, apps, model, plant]
    uses: ./.github/workflows/ci.yml
    with:
      release-checks: ${{ matrix.group }}
      all: true

  # The worker packages use private members of these libraries, and applications install releases that no lock file pins.
  newest-libraries:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: false
      - name: Remove the pins
        run: |
          sed --in-place 's/==[^ ;]*//' worker/python/requirements-dev.txt
          cd worker/js
          npm install --package-lock-only --save-dev socket.io@latest socket.io-client@latest
          npm update --package-lock-only engine.io engine.io-client engine.io-parser socket.io-adapter socket.io-parser
      - run: cargo xtask test --quick --only worker-js --only worker-py --keep-going

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: cargo xtask advisories
