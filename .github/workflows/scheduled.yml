# The checks that are too long for each change, or whose result changes without a commit.
name: Scheduled

on:
  schedule:
    - cron: "17 2 * * 0"
    - cron: "43 5 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    if: github.event_name == 'workflow_dispatch' || github.event.schedule == '17 2 * * 0'
    uses: ./.github/workflows/checks.yml
    with:
      steps: full

  vulnerabilities:
    if: github.event_name == 'workflow_dispatch' || github.event.schedule == '43 5 * * *'
    uses: ./.github/workflows/checks.yml
    with:
      steps: vulnerabilities
      vulnerabilities: latest
