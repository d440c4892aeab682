name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          # The step `lines` compares with earlier commits.
          fetch-depth: 0
      - name: Install the compiler with which the instruction counts were recorded
        run: rustup default "$(awk '$1 == "compiler" { print $3 }' bench/ratchet.txt)"
      - uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: tools
          create-args: cargo-deny actionlint
          condarc: "channels: [conda-forge]"
      # Root is needed for network namespaces, loop devices and kernel bypass.
      - name: cargo xtask ci
        shell: bash -el {0}
        run: |
          sudo --preserve-env env "PATH=$PATH" .ci/install
          sudo --preserve-env env "PATH=$PATH" cargo xtask ci

  advisories:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          command: check advisories

  nightly-parts:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v4
        with:
          # A conditional part is compared with the commit of its last run.
          fetch-depth: 0
      - id: list
        shell: bash
        run: |
          names=$(cargo xtask nightly --list | jq --raw-input --null-input --compact-output '[inputs | select(contains(" not due ") | not) | split(" ")[0]]')
          echo "names=$names" >>"$GITHUB_OUTPUT"

  nightly:
    needs: nightly-parts
    runs-on: ubuntu-24.04
    # Debian, because the bypass tests boot its kernels.
    container:
      image: rust:bookworm
      options: --privileged --shm-size=4g
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.nightly-parts.outputs.names) }}
    steps:
      - uses: actions/checkout@v4
        with:
          # The part `upgrade` builds the commits of earlier releases.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$PWD"
      - if: matrix.part == 'podman'
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - run: .ci/run nightly ${{ matrix.part }}
