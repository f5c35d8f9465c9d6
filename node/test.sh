#!/usr/bin/env bash
# Packs the package, installs it outside the checkout, and runs the tests there against real
# brokers.
#
#   node/test.sh [--browser] [--tests-of TREE] [--skip PATTERN]...
#
# --browser   run the tests of the entry for web pages instead; needs Chromium and chromedriver
# --tests-of  compile and run the tests of this source tree, with the package of this checkout
# --skip      leave out the tests whose names match this regular expression
#
# QUORATE_BIN names the program `quorate`; default: target/debug/quorate, or that of
# CARGO_TARGET_DIR.
set -euo pipefail
other_tree=
browser=
options=(--test-reporter=spec)
while [ $# -gt 0 ]; do
  case $1 in
    --browser) browser=1; shift; continue ;;
    --tests-of) other_tree=$(realpath "$2") ;;
    --skip) options+=("--test-skip-pattern=$2") ;;
    *) echo "test.sh: unknown argument $1; the header of this script has its usage" >&2; exit 2 ;;
  esac
  shift 2
done

cd "$(dirname "$0")/.."
QUORATE_BIN=$(realpath -m "${QUORATE_BIN:-${CARGO_TARGET_DIR:-target}/debug/quorate}")
export QUORATE_BIN
[ -f "$QUORATE_BIN" ] || { echo "test.sh: $QUORATE_BIN does not exist; run cargo build --workspace" >&2; exit 1; }

work=$(mktemp -d)
tests=
# The tests run in a process group of their own, so that none of their processes outlives this
# script.
trap '[ -z "$tests" ] || kill -- "-$tests" 2>/dev/null || true; rm -rf "$work"' EXIT
trap 'exit 130' INT TERM

cd node
if grep -m1 '"resolved"' package-lock.json; then
  echo "test.sh: package-lock.json names a registry; run npm install in node/, whose .npmrc prevents that" >&2
  exit 1
fi
./build.sh
modules=$PWD/node_modules
npm pack --silent --ignore-scripts --pack-destination "$work" >/dev/null

compiled=build
if [ -n "$other_tree" ]; then
  # Beside this package.json, the name `quorate` resolves to the declarations of this checkout.
  mkdir "$work/other"
  cp -R package.json dist "$other_tree"/node/{test,tsconfig.json} "$work/other"
  ln -s "$modules" "$work/other/node_modules"
  "$modules/.bin/tsc" -p "$work/other/test"
  compiled=$work/other/build
fi

# The tests run the examples of this page, and the recipes.
page=${other_tree:-..}/docs/clients/node.md

cp "$compiled"/*.js "$page" ../docs/guides/recipes.md "$work"
cd "$work"
echo '{"type":"module"}' >package.json
npm install --silent --offline ./quorate-*.tgz

# TypeScript finds the types from a CommonJS file, with the settings of a Node without require(esm).
echo "import { Client } from 'quorate'; export const ping: Promise<void> = new Client({ token: process.env.TOKEN }).ping();" >typed.cts
"$modules/.bin/tsc" --noEmit --strict --exactOptionalPropertyTypes --skipLibCheck --module node16 --typeRoots "$modules/@types" --types node typed.cts

# run_tests FILE
run_tests() {
  set -m
  timeout --foreground 600 node "${options[@]}" "$1" &
  tests=$!
  set +m
  wait "$tests"
}

if [ -n "$browser" ]; then
  mkdir bundled
  echo "<script type=module>import * as entry from 'quorate/browser'; window.entry = entry</script>" >bundled/index.html
  warnings=$("$modules/.bin/vite" build bundled --base ./ --logLevel warn 2>&1) || warnings+=' (failed)'
  [ -z "$warnings" ] || { echo "test.sh: Vite says: $warnings" >&2; exit 1; }

  ln -s "$modules"/{react,react-dom,vite} node_modules
  run_tests browser.test.js
  [ ! -f pages.test.js ] || run_tests pages.test.js
  exit
fi

node --version
node --input-type=commonjs -e 'require("quorate").Client.name'
node --no-experimental-require-module --input-type=commonjs -e 'require("quorate").Client.name'
run_tests client.test.js
[ ! -f groups.test.js ] || run_tests groups.test.js
[ ! -f fast-workers.test.js ] || run_tests fast-workers.test.js
[ ! -f devices.test.js ] || run_tests devices.test.js

# Only these tests have the optional dependency.
ln -s "$modules/@opentelemetry" node_modules/@opentelemetry
node --no-experimental-require-module --input-type=commonjs -e 'require("quorate/opentelemetry").enableOpenTelemetry()'
run_tests opentelemetry.test.js
tests=
