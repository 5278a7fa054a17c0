name: Set up
description: Installs the Rust of rust-toolchain.toml, Node.js and Python. The default is the oldest supported Python.
inputs:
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
        node-version: 26
    - uses: actions/setup-python@v7
      with:
        python-version: ${{ inputs.python }}
