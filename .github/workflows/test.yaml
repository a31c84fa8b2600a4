# The test tiers of CONTRIBUTING.md. Runs for pull requests and main; release.yaml and nightly.yaml call it too.
name: test
on:
  pull_request:
  push:
    branches: [main]
  workflow_call:
    inputs:
      all:
        description: Run every case instead of the second tier. This takes hours.
        type: boolean
        default: false
permissions:
  contents: read
defaults:
  run:
    shell: bash

jobs:
  quick:
    strategy:
      fail-fast: false
      matrix:
        machine: [ubuntu-24.04, macos-15, windows-2025]
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-node@48b55a011bda9f5d6aeb4c2d9c7362e8dae4041e # v6.4.0
        with:
          node-version: 24
          package-manager-cache: false
      - run: hack/test.sh

  workflows:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - run: |
          micromamba create -q -y -p "$RUNNER_TEMP/lint" -c conda-forge --override-channels actionlint shellcheck
          PATH=$RUNNER_TEMP/lint/bin:$PATH actionlint

  cluster:
    # A job may run for six hours, which is too short for all of --all.
    strategy:
      fail-fast: false
      matrix:
        shard: ${{ fromJSON(inputs.all && '[1, 2, 3, 4, 5, 6, 7, 8]' || '[1]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.all && 360 || 60 }}
    container:
      image: node:24-bookworm
      # The lab needs root on Debian 12, and creates namespaces, cgroups and overlay mounts. An overlay can't be mounted on top of the container's own overlay.
      options: --privileged --cgroupns=host --init
      volumes: [/tmp, /var/cache/kubectl-etcd, /var/lib/kubectl-etcd-lab]
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - run: apt-get -qq update
      - if: ${{ !inputs.all }}
        run: .ci/run
      - if: ${{ inputs.all }}
        # Empty the record. Otherwise the tests that passed for the last release would be skipped.
        run: |
          : > test/release-run.txt
          KUBECTL_ETCD_TEST_NIGHTLY=yes hack/test.sh --all --shard ${{ matrix.shard }}/8

  coverage:
    if: ${{ inputs.all }}
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: hack/setup.sh
      - run: npx jest --coverage --selectProjects unit
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: coverage
          path: coverage/
