#!/usr/bin/env bash
# Searches the combinations of features; search.md describes it, and `--help` has the options.
set -euo pipefail
PYTHONPATH=$(dirname "$0") exec "${PYTHON:-python3}" -B -m search "$@"
