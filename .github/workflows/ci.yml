# The targets of .ci/run, as parallel jobs. Tests that need the reference data are skipped and listed.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  make:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-24.04 # includes Chromium
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        target: [check, test, test-slow]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the version counts commits
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - name: Install micromamba, with which make installs the RTSP server
        if: matrix.target == 'test-slow'
        uses: mamba-org/setup-micromamba@v2
      - name: Free disk space for PyTorch's CUDA libraries
        run: sudo rm -rf /usr/local/lib/android
      - run: make setup
      - run: make ${{ matrix.target }}
