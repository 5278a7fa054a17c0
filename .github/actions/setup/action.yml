name: Set up
description: Installs the Rust of rust-toolchain.toml, Node.js and Python. The defaults are the oldest supported versions.
inputs:
  node:
    description: The version of Node.js
    default: "20"
  python:
    description: The version of Python
    default: "3.11"
runs:
  using: composite
  steps:
    - run: rustup toolchain install
      shell: bash
    - uses: actions/setup-node@v7
      with:
        node-version: ${{ inputs.node }}
    - uses: actions/setup-python@v7
      with:
        python-version: ${{ inputs.python }}
