#!/usr/bin/env bash
# Installs a wheel into an empty environment and runs lints, types and tests against a real broker.
#
#   python/test.sh [--library FILE] [--broker FILE] [PYTEST OPTIONS]
#
# --library  the library to pack; default: target/debug/libquorate.so
# --broker   the program `quorate`; default: target/debug/quorate
#
# PYTHON names the interpreter, 3.10 or newer, which needs pip 22.3 or newer. CARGO_TARGET_DIR moves the
# defaults.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
target=$(cd "$here/.." && realpath -m "${CARGO_TARGET_DIR:-target}")
library=$target/debug/libquorate.so broker=$target/debug/quorate
while [ $# -gt 0 ]; do
  case $1 in
    --library) library=$(realpath "$2") ;;
    --broker) broker=$(realpath "$2") ;;
    *) break ;;
  esac
  shift 2
done
for file in "$library" "$broker"; do
  [ -f "$file" ] || { echo "test.sh: $file does not exist; run cargo build --workspace" >&2; exit 1; }
done

work=$(mktemp -d)
running=()
finish() {
  for group in "${running[@]}"; do
    kill -- "-$group" 2>/dev/null || true
  done
  rm -rf "$work"
}
trap finish EXIT
trap 'exit 130' INT TERM
unset PYTHONPATH QUORATE_LIBRARY
export PYTHONDONTWRITEBYTECODE=1

# environment NAME: an empty environment. install NAME ARGUMENTS: installs packages there.
environment() {
  "${PYTHON:-python3}" -m venv --without-pip "$work/$1"
}
install() {
  "${PYTHON:-python3}" -m pip --python "$work/$1/bin/python" install --quiet \
    --disable-pip-version-check --no-compile "${@:2}"
}
# start NAME COMMAND...: runs a command beside others, in a group of its own that ends with this script.
start() {
  set -m
  "${@:2}" >"$work/$1.log" 2>&1 &
  set +m
  running+=($!)
}

environment venv
python=$work/venv/bin/python

# Lints and types only read files, so they run beside the tests.
check() {
  cd "$here"
  environment lint
  install lint -r requirements-lint.txt
  "$work/lint/bin/ruff" check --no-cache .
  "$work/lint/bin/ruff" format --no-cache --check .
  "$work/lint/bin/mypy" --cache-dir /dev/null --python-executable "$python"
  for directory in tests/conformance tests/kubernetes packaging; do
    cd "$here/../$directory"
    "$work/lint/bin/ruff" check --no-cache .
    "$work/lint/bin/ruff" format --no-cache --check .
    "$work/lint/bin/mypy" --cache-dir /dev/null
  done
}
install venv -r "$here/requirements-test.txt"
start check check
PYTHON=$python "$here/build.sh" --library "$library" --out "$work/wheel" >/dev/null
install venv --no-deps --no-index "$work"/wheel/*.whl

# The tests mostly wait for brokers, so there are more processes than processors.
export QUORATE_BIN=$broker
start tests "$python" -m pytest --rootdir "$here" -c "$here/pyproject.toml" -n 4 "$@" "$here/tests"
result=0
for group in "${running[@]}"; do
  wait "$group" || result=1
done
running=()
cat "$work/check.log" "$work/tests.log"
exit "$result"
