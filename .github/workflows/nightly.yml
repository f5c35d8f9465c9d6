name: nightly
on:
  schedule:
    - cron: "23 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    strategy:
      fail-fast: false
      matrix:
        part: [simulator, packages, platforms, tools, scale, links, last-release]
    uses: ./.github/workflows/job.yml
    with:
      job: full
      part: ${{ matrix.part }}

  nightly:
    strategy:
      fail-fast: false
      matrix:
        part: [advisories, newest, properties, seeds, long, power-cuts, fuzzing, hunt]
    uses: ./.github/workflows/job.yml
    with:
      job: nightly
      part: ${{ matrix.part }}
