name: Set up
description: Installs the Rust of rust-toolchain.toml, and the oldest supported Node.js and Python.
runs:
  using: composite
  steps:
    - run: rustup toolchain install
      shell: bash
    - uses: actions/setup-node@v5
      with:
        node-version: 20
    - uses: actions/setup-python@v6
      with:
        python-version: "3.11"
