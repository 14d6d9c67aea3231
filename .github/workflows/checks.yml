# Runs .ci/run, which holds every check. The other workflows call this one.
name: Checks

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      steps:
        description: The arguments of .ci/run. Without any, it runs the gate.
        type: string
        default: ""
      vulnerabilities:
        description: The version of the vulnerability database, if not the one in .ci/run.
        type: string
        default: ""

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: ${{ inputs.steps == 'full' && 300 || 75 }}
    # As root on Debian, .ci/run installs the programs that it needs.
    container:
      image: golang:1.27
      # Tests kill processes, whose remains need an init. PostgreSQL and Chromium need shared memory.
      options: --init --shm-size=10g
    env:
      GOCACHE: /go/build-cache
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the step install fetches earlier commits
          persist-credentials: false
      - name: Trust the clone, which another user owns
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/cache@v5
        with:
          path: |
            /go/pkg/mod
            /go/build-cache
          key: go-${{ inputs.steps || 'gate' }}-${{ hashFiles('**/go.sum', '.ci/run') }}
          restore-keys: go-gate-
      - name: Check
        shell: bash
        env:
          STEPS: ${{ inputs.steps }}
          VULNERABILITIES: ${{ inputs.vulnerabilities }}
        run: |
          read -ra steps <<<"$STEPS"
          .ci/run "${steps[@]}"
