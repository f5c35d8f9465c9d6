#!/usr/bin/env bash
# Builds libquorate and installs it: bash ffi/install.sh --prefix /usr/local
#
# It also runs on macOS, which has bash 3.2 and no GNU tools.
set -euo pipefail
cd "$(dirname "$0")/.."

usage() {
  cat >&2 <<'END'
usage: ffi/install.sh --prefix DIR [OPTION...]
  --libdir DIR     directory of the libraries [default: PREFIX/lib]
  --destdir DIR    put all files below this directory, for a package or a device
  --profile NAME   dev, release, device (smallest) or dist (with symbols) [default: dist]
  --tls NAME       aws-lc or ring [default: ring for the profile device, else aws-lc]
  --target TRIPLE  build for this Rust target [default: CARGO_BUILD_TARGET, or this machine]
  --cc COMPILER    the C compiler and linker for the target
  --from DIR       build nothing, and install the libraries in DIR, relative to the repository
END
  exit 2
}
refuse() { echo "ffi/install.sh: $*" >&2; exit 2; }

prefix='' libdir='' destdir='' built='' profile=dist tls='' target='' cc=''
while [ $# -gt 0 ]; do
  [ $# -ge 2 ] || usage
  case "$1" in
    --prefix) prefix=$2 ;;
    --libdir) libdir=$2 ;;
    --destdir) destdir=$2 ;;
    --profile) profile=$2 ;;
    --tls) tls=$2 ;;
    --target) target=$2 ;;
    --cc) cc=$2 ;;
    --from) built=$2 ;;
    *) usage ;;
  esac
  shift 2
done
case "$prefix" in /*) ;; *) refuse "--prefix must be an absolute path" ;; esac
case "$tls" in '' | aws-lc | ring) ;; *) refuse "--tls must be aws-lc or ring, not $tls" ;; esac
[ -z "$built" ] || [ -z "$tls$target$cc" ] || refuse "--from builds nothing, so leave out --tls, --target and --cc"
libdir=${libdir:-$prefix/lib}

foreign=''
if [ -z "$built" ]; then
  cargo=${CARGO:-cargo}
  host=$("$cargo" -vV | sed -n 's/^host: //p')
  target=${target:-${CARGO_BUILD_TARGET:-}}
  triple=${target:-$host}
  [ "$triple" = "$host" ] || foreign=yes
  build=(build --locked -p quorate-ffi --profile "$profile" --message-format json-render-diagnostics)
  [ -z "$target" ] || build+=(--target "$target")
  case "$profile $tls" in
    "device " | "device ring") build+=(--no-default-features --features device) ;;
    *" ring") build+=(--no-default-features --features ring) ;;
  esac
  if [ -n "$cc" ]; then
    name=${triple//[-.]/_}
    export "CC_$name=$cc" "CARGO_TARGET_$(tr '[:lower:]' '[:upper:]' <<<"$name")_LINKER=$cc"
  fi
  # Rust links musl statically by default, and then builds no shared library.
  case "$triple" in *-musl*) export RUSTFLAGS="${RUSTFLAGS:-} -C target-feature=-crt-static" ;; esac
  # Cargo's configuration can move its output, so only Cargo knows the directory.
  built=$("$cargo" "${build[@]}" | sed -n 's|.*"\([^"]*\)/libquorate\.a".*|\1|p')
fi
version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)

# The compiler adds the C library and the unwinder, which has another name in a static program.
if [ -f "$built/libquorate.a" ] && [ -f "$built/libquorate.so" ]; then
  shared=libquorate.so soname=libquorate.so.0 file=libquorate.so.$version
  private='-lutil -lrt -lpthread -lm -ldl -Wl,--gc-sections' rpath=''
elif [ -f "$built/libquorate.a" ] && [ -f "$built/libquorate.dylib" ]; then
  shared=libquorate.dylib soname=libquorate.0.dylib file=libquorate.$version.dylib
  private='-liconv -Wl,-dead_strip' rpath=" -Wl,-rpath,\${libdir}"
else
  refuse "${built:-the build} has no libquorate.a with a libquorate.so or libquorate.dylib; build quorate-ffi for Linux or macOS"
fi

# A path from the root with a slash after each name, and without . and ..
normal() {
  local path=$1 names name result=/
  [[ $path == /* ]] || path=$PWD/$path
  IFS=/ read -ra names <<<"$path"
  for name in "${names[@]}"; do
    case "$name" in
      '' | .) ;;
      ..) result=${result%/*/}/ ;;
      *) result=$result$name/ ;;
    esac
  done
  echo "$result"
}
# from DIR PATH: the installed files refer to each other by relative paths, so that the prefix can
# be moved.
from() {
  local base to path=''
  base=$(normal "$1") to=$(normal "$2")
  while [[ $to != "$base"* ]]; do
    base=${base%/*/}/ path=../$path
  done
  path=$path${to#"$base"}
  path=${path%/}
  echo "${path:-.}"
}
fill() {
  sed -e "s|@VERSION@|$version|g" -e "s|@PC_PRIVATE@|$private|g" -e "s|@PC_RPATH@|$rpath|g" \
    -e "s|@PC_PREFIX@|$(from "$libdir/pkgconfig" "$prefix")|g" \
    -e "s|@PC_LIBDIR@|$(from "$prefix" "$libdir")|g" \
    -e "s|@CMAKE_PREFIX@|$(from "$libdir/cmake/quorate" "$prefix")|g" \
    -e "s|@CMAKE_LIBDIR@|$(from "$libdir/cmake/quorate" "$libdir")|g" "$1"
}
# put MODE FILE TARGET: a file that has not changed keeps its time, so that programs are not built
# again.
put() { cmp -s "$2" "$3" || install -m "$1" "$2" "$3"; }

lib=$destdir$libdir include=$destdir$prefix/include
mkdir -p "$lib/pkgconfig" "$lib/cmake/quorate" "$include"
put 755 "$built/$shared" "$lib/$file"
ln -sf "$file" "$lib/$soname"
ln -sf "$soname" "$lib/$shared"
put 644 "$built/libquorate.a" "$lib/libquorate.a"
put 644 include/quorate.h "$include/quorate.h"
put 644 include/quorate.hpp "$include/quorate.hpp"
fill ffi/packaging/quorate.pc.in > "$lib/pkgconfig/quorate.pc"
fill ffi/packaging/quorateConfig.cmake.in > "$lib/cmake/quorate/quorateConfig.cmake"
fill ffi/packaging/quorateConfigVersion.cmake.in > "$lib/cmake/quorate/quorateConfigVersion.cmake"
echo "installed libquorate $version in $destdir$prefix"

# On macOS, a program records the directory of the library.
[ -z "$rpath" ] || exit 0
# Programs start only if the loader finds the library: in its cache, or through LD_LIBRARY_PATH.
loader_searches() { ldconfig -N -X -v 2>/dev/null | grep -F "$libdir:" >/dev/null; }
PATH=$PATH:/usr/sbin:/sbin
if [ -n "$destdir$foreign" ]; then
  echo "run ldconfig on the machine where these files end up"
elif [[ ${triple:-} == *-musl* ]]; then
  echo "programs find the library in /usr/lib and /usr/local/lib, or with LD_LIBRARY_PATH=$libdir"
elif ! loader_searches; then
  echo "programs find the library with LD_LIBRARY_PATH=$libdir, or after this, as root:"
  echo "  echo $libdir > /etc/ld.so.conf.d/quorate.conf && ldconfig"
elif ! ldconfig 2>/dev/null; then
  echo "programs find the library after this, as root: ldconfig"
fi
