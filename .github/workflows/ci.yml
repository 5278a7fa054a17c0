name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      release-checks:
        description: A group of `cargo xtask release-checks`, which runs instead of .ci/run
        type: string
      all:
        description: Whether that group runs with `--all`
        type: boolean

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}-${{ inputs.release-checks }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.release-checks && 360 || 180 }}
    # The tests install Debian's packages and create namespaces, as root. They also need a process 1 that collects orphans.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The release checks build the latest release.
          fetch-depth: 0
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install --yes --no-install-recommends iproute2 python3-venv
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # The release checks build other trees, and need the incremental compilation that this action turns off.
      - if: ${{ !inputs.release-checks }}
        uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - if: ${{ !inputs.release-checks }}
        run: .ci/run
      - if: inputs.release-checks
        run: cargo xtask release-checks ${{ inputs.all && '--all' || '' }} "$GROUP"
        env:
          GROUP: ${{ inputs.release-checks }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: test-steps-${{ inputs.release-checks || 'ci' }}
          path: target/test-steps
      # The cache would restore the other folders without their files, and a tool's folder must be complete or absent.
      - if: ${{ !inputs.release-checks }}
        name: Keep only the build for the cache
        run: find target -mindepth 1 -maxdepth 1 -type d ! -name debug -exec rm -rf {} +

  # The job above has the oldest supported Python. The worker package uses private members of its runtime.
  workers:
    if: ${{ !inputs.release-checks }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          python: "3.15"
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: cargo xtask test --quick --only worker-js --only worker-py --keep-going
