# Each job calls a target of the Makefile, so that it can be repeated on any computer.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 19 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests/releases takes the earlier releases from git
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: make test
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: evidence-test-${{ github.run_attempt }}
          path: |
            build/evidence
            build/durations
          include-hidden-files: true # the journal in .redkeep

  # Whole hosts need root on Debian: tests/lab/README.md.
  test-hosts:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: python:3.15-bookworm
      options: --privileged --init --volume /root/.cache
    env:
      REDKEEP_LAB_CACHE: /root/.cache/redkeep-lab # a volume, because the hosts' disks are overlays
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - run: git config --system --add safe.directory "$PWD"
      - run: make test-hosts
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: evidence-test-hosts-${{ github.run_attempt }}
          path: |
            build/evidence
            build/durations
          include-hidden-files: true # the journal in .redkeep

  test-all:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: python:3.15-bookworm
      options: --privileged --init --volume /root/.cache
    env:
      REDKEEP_LAB_CACHE: /root/.cache/redkeep-lab
    strategy:
      fail-fast: false
      matrix:
        part: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - run: git config --system --add safe.directory "$PWD"
      - run: sh tests/install-packages.sh default-jdk-headless maven golang npm
      - run: make test-all PART=${{ matrix.part }}/12
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: evidence-test-all-${{ matrix.part }}-${{ github.run_attempt }}
          path: |
            build/evidence
            build/durations
          include-hidden-files: true # the journal in .redkeep

  # Users get newer libraries than requirements.txt has.
  test-wheel:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    container:
      image: python:3.15-bookworm
      options: --privileged --init --volume /root/.cache
    env:
      REDKEEP_LAB_CACHE: /root/.cache/redkeep-lab
    steps:
      - uses: actions/checkout@v5
      - run: make test-wheel
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: evidence-test-wheel-${{ github.run_attempt }}
          path: |
            build/evidence
            build/durations
          include-hidden-files: true # the journal in .redkeep

  # The lab has only a stand-in for Valkey's repository. A runner is a real Ubuntu with systemd and internet access.
  real-repository:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix:
        system: [ubuntu-22.04, ubuntu-24.04]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: make install PYTHON="$(command -v python)"
      - run: sudo .venv/bin/python .ci/realrepository.py

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: make site dist
      - uses: actions/upload-artifact@v4
        with:
          name: manual-and-packages
          path: |
            build/site
            dist
