# Builds the files of a release, and installs them on each system. `cargo xtask dist` itself tests Linux on x86-64.
name: Packages

on:
  push:
    branches: [main]
  pull_request:
    paths: [".github/**", "Cargo.lock", "node/src/platform/**", "packaging/**", "xtask/src/dist**"]
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  # The server links Apple's frameworks, so it cannot be linked on Linux.
  macos:
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: cargo build --profile dist --locked
      - run: cargo xtask install --binary target/dist/starling && ~/.local/bin/starling version
      - uses: actions/upload-artifact@v7
        with:
          name: server-${{ matrix.runner }}
          path: target/dist/starling
          if-no-files-found: error

  # Runs, reloads and restarts an application on Linux with the fallbacks that macOS uses.
  portable:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: cargo xtask check-macos --portable

  dist:
    needs: macos
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: rustup target add x86_64-unknown-linux-musl aarch64-unknown-linux-musl
      - run: sudo apt-get update && sudo apt-get install --yes qemu-user
      - uses: actions/download-artifact@v8
        with:
          pattern: server-*
          path: target/servers
      - run: cargo xtask dist --macos target/servers/*/starling
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: target/artifacts
          if-no-files-found: error

  install:
    needs: dist
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, macos-15-intel, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: target/artifacts
      - run: cargo xtask dist --test target/artifacts

  windows:
    needs: dist
    runs-on: windows-2025
    timeout-minutes: 15
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: vendor
      - name: The npm packages install, and the command refers to WSL
        run: |
          npm install --save-optional ./vendor/starling-{gateway,worker}-*.tgz
          npm ci
          grep "wsl --install" <(node_modules/.bin/starling 2>&1)
      - name: The wheels install, and the command refers to WSL
        run: |
          pip install vendor/starling_worker-*.whl
          pip install --no-index --find-links vendor starling-gateway
          grep "wsl --install" <(starling 2>&1)
