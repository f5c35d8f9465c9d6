#!/usr/bin/env bash
# Builds libquorate and a wheel that contains it.
#
#   python/build.sh [--profile dev|release|dist] [--library FILE] [--out DIR]
#
# --profile  how to build the library; default: dist
# --library  pack this library instead of building one
# --out      where to put the wheel; default: python/dist
#
# PYTHON names the interpreter, which needs pip or hatchling. Prints the path of the wheel.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
profile=dist library='' out=$here/dist

fail() {
  echo "build.sh: $1" >&2
  exit 1
}

while [ $# -gt 0 ]; do
  [ $# -gt 1 ] || fail "$1 needs a value, or is unknown"
  case $1 in
    --profile) profile=$2 ;;
    --library) library=$(realpath "$2") ;;
    --out) out=$(realpath -m "$2") ;;
    *) fail "unknown option $1" ;;
  esac
  shift 2
done

if [ -z "$library" ]; then
  case $profile in
    dev) directory=debug ;;
    release | dist) directory=$profile ;;
    *) fail "--profile is $profile; it must be dev, release or dist" ;;
  esac
  (cd "$here/.." && cargo build --locked --profile "$profile" -p quorate-ffi >&2)
  library=$(cd "$here/.." && realpath "${CARGO_TARGET_DIR:-target}")/$directory/libquorate.so
fi
[ -f "$library" ] || fail "$library does not exist"

# The platform tag names the oldest glibc that has every function that libquorate calls.
case $(objdump -f "$library") in
  *x86-64*) machine=x86_64 ;;
  *aarch64*) machine=aarch64 ;;
  *) fail "$library is for another machine than x86_64 and aarch64" ;;
esac
allowed='lib(c|m|dl|rt|pthread|gcc_s)\.so\.[0-9]+|ld-linux.*'
needed=$(objdump -p "$library" | awk '$1 == "NEEDED" { print $2 }')
others=$(grep -vxE "$allowed" <<<"$needed" || true)
[ -z "$others" ] || fail "$library needs libraries that not every Linux has: $others"
glibc=$(objdump -T "$library" | grep -oE 'GLIBC_[0-9]+\.[0-9]+' | sort -uV | tail -n 1)
version=${glibc#GLIBC_}
# There are no tags for older versions.
version=$(printf '2.17\n%s\n' "$version" | sort -V | tail -n 1)

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# Without debug symbols, the wheel is a third as large.
strip --strip-unneeded -o "$work/libquorate.so" "$library"
export QUORATE_WHEEL_LIBRARY=$work/libquorate.so
export QUORATE_WHEEL_PLATFORM=manylinux_${version/./_}_$machine
python=${PYTHON:-python3}
export QUORATE_WHEEL_NOTICES=$work/THIRD-PARTY-NOTICES
"$python" "$here/../packaging/notices.py" quorate-ffi >"$QUORATE_WHEEL_NOTICES"
if "$python" -c "import hatchling" 2>/dev/null; then
  (cd "$here" && "$python" -m hatchling build --target wheel --directory "$work/wheel") \
    >"$work/log" 2>&1 || { cat "$work/log" >&2; exit 1; }
else
  # pip downloads hatchling.
  "$python" -m pip wheel --quiet --disable-pip-version-check --no-deps \
    --wheel-dir "$work/wheel" "$here" >&2
fi
mkdir -p "$out"
wheel=$(basename "$work"/wheel/*.whl)
mv "$work/wheel/$wheel" "$out"
echo "$out/$wheel"
