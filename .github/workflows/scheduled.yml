# Runs the complete release checks, of which a release runs a selection, and looks for new advisories.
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

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: cargo xtask advisories
