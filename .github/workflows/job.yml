# Runs one job of .ci/run as root in Debian 12. The container is privileged for network namespaces, mounts and loop devices.
name: job
on:
  workflow_call:
    inputs:
      job:
        required: true
        type: string
      part:
        type: string

permissions:
  contents: read

jobs:
  run:
    name: ${{ inputs.job }} ${{ inputs.part }}
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The tests of the last release come from its commit.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - run: |
          rustup component add clippy rustfmt
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - if: inputs.part == 'platforms'
        run: rustup target add aarch64-apple-darwin x86_64-pc-windows-msvc
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ inputs.job }}-${{ inputs.part }}
      - run: CARGO_TARGET_DIR=$PWD/target bash .ci/run "$JOB" "$PART"
        env:
          JOB: ${{ inputs.job }}
          PART: ${{ inputs.part }}
      - if: failure() && inputs.part == 'fuzzing'
        uses: actions/upload-artifact@v4
        with:
          name: fuzzing-inputs
          path: tests/fuzz/artifacts
          if-no-files-found: ignore
