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
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The checks of a release build the earlier releases.
          fetch-depth: 0
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install --yes --no-install-recommends iproute2 python3-venv
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - if: ${{ !inputs.release-checks }}
        run: .ci/run
      - if: inputs.release-checks
        run: cargo xtask release-checks "$GROUP"
        env:
          GROUP: ${{ inputs.release-checks }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: test-steps-${{ inputs.release-checks || 'ci' }}
          path: target/test-steps
