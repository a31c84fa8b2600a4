# Every test case, long fuzzing and simulation, and the coverage report.
name: nightly
on:
  schedule:
    - cron: '17 1 * * *'
  workflow_dispatch:
permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yaml
    with:
      all: true
