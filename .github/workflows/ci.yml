# .ci/run for each change, and all tests once a week.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04 # includes Chromium
    timeout-minutes: ${{ (github.event_name == 'push' || github.event_name == 'pull_request') && 60 || 240 }}
    env:
      COMMAND: ${{ (github.event_name == 'push' || github.event_name == 'pull_request') && '.ci/run' || 'make test-all' }}
      CI_PART: ${{ github.run_number }} # the parts of the long tests take turns
      GWM_TEST_REQUIRE_SHARED: "false" # tests that need the reference data are skipped and listed
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the version counts commits
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - name: Install micromamba, with which make installs the RTSP server, kustomize and PostgreSQL
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          post-cleanup: none
      - name: Free disk space for PyTorch's CUDA libraries
        run: sudo rm -rf /usr/local/lib/android
      - name: Let root read the history of the checkout
        run: sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - name: Test as root, without which the clusters in network namespaces are skipped
        run: sudo --preserve-env --set-home env "PATH=$PATH" sh -c "$COMMAND"
