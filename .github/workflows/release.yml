# For a version's tag, attaches the tested files and the manual's site to a draft release. The owner publishes it.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  checks:
    strategy:
      fail-fast: false
      matrix:
        group: [compat, long, machines, stock, upgrade, apps, model, plant]
    uses: ./.github/workflows/ci.yml
    with:
      release-checks: ${{ matrix.group }}

  packages:
    uses: ./.github/workflows/packages.yml

  manual:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - name: The tag names the version in Cargo.toml
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: cargo xtask docs
      - run: tar -czf "starling-${GITHUB_REF_NAME#v}-manual.tar.gz" -C target site
      - uses: actions/upload-artifact@v7
        with:
          name: manual
          path: starling-*-manual.tar.gz
          if-no-files-found: error

  draft:
    needs: [test, checks, packages, manual]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release
      - uses: actions/download-artifact@v8
        with:
          name: manual
      - run: sha256sum starling-*-manual.tar.gz >> SHA256SUMS && sha256sum --check SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Starling ${GITHUB_REF_NAME#v}" --notes "$NOTES" ./*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          NOTES: The [changelog](${{ github.server_url }}/${{ github.repository }}/blob/${{ github.ref_name }}/CHANGELOG.md) lists what has changed.
