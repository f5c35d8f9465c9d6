name: nightly
on:
  schedule:
    - cron: "23 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    strategy:
      fail-fast: false
      matrix:
        part: [seeds, long, power-cuts, fuzzing, hunt]
    uses: ./.github/workflows/job.yml
    with:
      job: nightly
      part: ${{ matrix.part }}
