#!/usr/bin/env bash
# Installs a wheel into an empty environment and runs the tests against a real broker.
#
#   python/test.sh [--library FILE] [--broker FILE] [--tests-of TREE] [PYTEST OPTIONS]
#
# --library   the library to pack; default: target/debug/libquorate.so
# --broker    the program `quorate`, which is packed too; default: target/debug/quorate
# --tests-of  run the tests of this source tree, with the package of this checkout
#
# PYTHON names the interpreter, 3.10 or newer, which needs pip 22.3 or newer. CARGO_TARGET_DIR moves
# the defaults.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
target=$(cd "$here/.." && realpath -m "${CARGO_TARGET_DIR:-target}")
library=$target/debug/libquorate.so broker=$target/debug/quorate
suite=$here
while [ $# -gt 0 ]; do
  case $1 in
    --library) library=$(realpath "$2") ;;
    --broker) broker=$(realpath "$2") ;;
    --tests-of) suite=$(realpath "$2")/python ;;
    *) break ;;
  esac
  shift 2
done
for file in "$library" "$broker"; do
  [ -f "$file" ] || { echo "test.sh: $file does not exist; run cargo build --workspace" >&2; exit 1; }
done

work=$(mktemp -d)
tests=
# The tests run in a process group of their own, so that none of their processes outlives this
# script.
trap '[ -z "$tests" ] || kill -- "-$tests" 2>/dev/null || true; rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
unset PYTHONPATH QUORATE_LIBRARY
export PYTHONDONTWRITEBYTECODE=1

"${PYTHON:-python3}" -m venv --without-pip "$work/venv"
python=$work/venv/bin/python
pip_install() {
  "${PYTHON:-python3}" -m pip --python "$python" install --quiet --disable-pip-version-check --no-compile "$@"
}
pip_install -r "$suite/requirements-test.txt"
PYTHON=$python "$here/build.sh" --library "$library" --command "$broker" --out "$work/wheel" >/dev/null
pip_install --no-deps --no-index "$work"/wheel/*.whl

# The tests mostly wait for brokers, so there are more processes than cores.
set -m
QUORATE_BIN=$broker "$python" -m pytest --rootdir "$suite" -c "$suite/pyproject.toml" -n 4 "$@" "$suite/tests" >"$work/log" 2>&1 &
tests=$!
set +m
result=0
wait "$tests" || result=1
tests=
cat "$work/log"
exit "$result"
