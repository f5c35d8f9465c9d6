#!/usr/bin/env bash
# Builds libquorate and installs it: bash ffi/install.sh --prefix /usr/local
set -euo pipefail
cd "$(dirname "$0")/.."

usage() {
  echo "usage: ffi/install.sh --prefix DIR [--libdir DIR] [--destdir DIR] [--profile dev|release|dist | --from BUILD_DIR]" >&2
  exit 2
}

prefix='' libdir='' destdir='' built='' profile=dist
while [ $# -gt 0 ]; do
  [ $# -ge 2 ] || usage
  case "$1" in
    --prefix) prefix=$2 ;;
    --libdir) libdir=$2 ;;
    --destdir) destdir=$2 ;;
    --profile) profile=$2 ;;
    --from) built=$2 ;;
    *) usage ;;
  esac
  shift 2
done
case "$prefix" in /*) ;; *) echo "ffi/install.sh: --prefix must be an absolute path" >&2; exit 2 ;; esac
libdir=${libdir:-$prefix/lib}

# --from names a directory with the built libraries, such as target/debug, relative to the repository.
if [ -z "$built" ]; then
  cargo build --locked -p quorate-ffi --profile "$profile"
  target=${CARGO_TARGET_DIR:-target}
  case "$profile" in dev) built=$target/debug ;; *) built=$target/$profile ;; esac
fi
version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)

# The installed files refer to each other by relative paths, so that the prefix can be moved.
from() { realpath -m -s --relative-to="$1" "$2"; }
fill() {
  sed -e "s|@VERSION@|$version|g" \
    -e "s|@PC_PREFIX@|$(from "$libdir/pkgconfig" "$prefix")|g" \
    -e "s|@PC_LIBDIR@|$(from "$prefix" "$libdir")|g" \
    -e "s|@CMAKE_PREFIX@|$(from "$libdir/cmake/quorate" "$prefix")|g" \
    -e "s|@CMAKE_LIBDIR@|$(from "$libdir/cmake/quorate" "$libdir")|g" "$1"
}

lib=$destdir$libdir include=$destdir$prefix/include
mkdir -p "$lib/pkgconfig" "$lib/cmake/quorate" "$include"
install -m 755 "$built/libquorate.so" "$lib/libquorate.so.$version"
ln -sf "libquorate.so.$version" "$lib/libquorate.so.0"
ln -sf libquorate.so.0 "$lib/libquorate.so"
install -m 644 "$built/libquorate.a" "$lib/libquorate.a"
install -m 644 include/quorate.h include/quorate.hpp "$include/"
fill ffi/packaging/quorate.pc.in > "$lib/pkgconfig/quorate.pc"
fill ffi/packaging/quorateConfig.cmake.in > "$lib/cmake/quorate/quorateConfig.cmake"
fill ffi/packaging/quorateConfigVersion.cmake.in > "$lib/cmake/quorate/quorateConfigVersion.cmake"
echo "installed libquorate $version in $destdir$prefix"

# Programs start only if the loader finds the library: in its cache, or through LD_LIBRARY_PATH.
loader_searches() { ldconfig -N -X -v 2>/dev/null | grep -F "$libdir:" >/dev/null; }
PATH=$PATH:/usr/sbin:/sbin
if [ -n "$destdir" ]; then
  echo "run ldconfig on the machine where these files end up"
elif ! loader_searches; then
  echo "programs find the library with LD_LIBRARY_PATH=$libdir, or after this, as root:"
  echo "  echo $libdir > /etc/ld.so.conf.d/quorate.conf && ldconfig"
elif ! ldconfig 2>/dev/null; then
  echo "programs find the library after this, as root: ldconfig"
fi
