# Builds the packages of a tag, and attaches them to a draft release of this repository.
name: release
on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.100"

defaults:
  run:
    shell: bash

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  sdist:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: The tag names the version of the workspace
        run: grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo xtask package sdist dist
      - uses: actions/upload-artifact@v4
        with:
          name: sdist
          path: dist
          if-no-files-found: error

  packages:
    name: ${{ matrix.target }}
    needs: sdist
    strategy:
      fail-fast: false
      matrix:
        include:
          - { target: x86_64-unknown-linux-gnu, runner: ubuntu-24.04 }
          - { target: x86_64-unknown-linux-musl, runner: ubuntu-24.04 }
          - { target: aarch64-unknown-linux-gnu, runner: ubuntu-24.04-arm }
          - { target: aarch64-unknown-linux-musl, runner: ubuntu-24.04-arm }
          - { target: x86_64-apple-darwin, runner: macos-15-intel }
          - { target: aarch64-apple-darwin, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    env:
      TRIPLE: ${{ matrix.target }}
      PROFILE_NAME: ${{ endsWith(matrix.target, '-gnu') && 'pgo' || 'dist' }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component llvm-tools --target "$TRIPLE"
      - run: cargo xtask package binary dist --target "$TRIPLE" --profile "$PROFILE_NAME"
      - run: cargo xtask package wheel dist --target "$TRIPLE" --profile "$PROFILE_NAME"
      - if: endsWith(matrix.target, '-gnu')
        run: cargo xtask package deb dist --target "$TRIPLE" --profile "$PROFILE_NAME"
      - name: The tutorial and the wheel on Linux
        if: runner.os == 'Linux'
        run: |
          sudo apt-get update -q
          sudo apt-get install -q -y musl
          packaging/test-platforms dist
      - name: The tutorial and the wheel on macOS
        if: runner.os == 'macOS'
        run: |
          ulimit -n 4096
          python3 -m venv "$RUNNER_TEMP/venv"
          source "$RUNNER_TEMP/venv/bin/activate"
          pip install --no-index dist/*.whl
          cargo xtask tutorial "$(command -v quorate)"
          quorate dev --nodes 1 -- python -c '
          from quorate.blocking import Client
          with Client() as client:
              client.admin.create_topic("orders")
              print(client.publish("orders", "3 apples"))'
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.target }}
          path: dist
          if-no-files-found: error

  images:
    name: image for ${{ matrix.machine }}
    needs: sdist
    strategy:
      fail-fast: false
      matrix:
        include:
          - { machine: amd64, runner: ubuntu-24.04 }
          - { machine: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    env:
      MACHINE: ${{ matrix.machine }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component llvm-tools
          sudo apt-get update -q
          sudo apt-get install -q -y buildah
      - run: |
          cargo xtask package image dist --profile pgo
          mv dist/quorate-*.tar "dist/quorate-${GITHUB_REF_NAME#v}-image-$MACHINE.tar"
      - uses: actions/upload-artifact@v4
        with:
          name: image-${{ matrix.machine }}
          path: dist
          if-no-files-found: error

  windows:
    name: the SDK on Windows
    needs: sdist
    runs-on: windows-2025
    timeout-minutes: 90
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo test --locked -p quorate --lib

  release:
    needs: [ci, sdist, packages, images, windows]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          path: dist
          merge-multiple: true
      - working-directory: dist
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum quorate* libquorate* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Quorate ${GITHUB_REF_NAME#v}" \
            --notes "CHANGELOG.md has the changes." ./*
