#!/usr/bin/env bash
# `npm run check`: every check and every test, what fails soonest first. `.ci/install` installs the programs that the tests need.
set -euo pipefail
cd "$(dirname "$0")/.."

# Runs these functions side by side, with the name of its part before each line. Waits for all, so that one run shows
# everything that is wrong. Then fails if a part has failed.
together() {
  local part failed=''
  local -A running
  for part; do
    { "$part" 2>&1 | sed -u "s/^/$part | /"; } &
    running[$part]=$!
  done
  for part; do wait "${running[$part]}" || failed+=" $part"; done
  [ -z "$failed" ] || { echo "failed:$failed" && exit 1; }
}

lint() { npm run lint; }
types() { npm run types; }
unused() { npx knip; }
published() { npm run lint:package; }

# Clusters of real processes wait much of the time. What runs beside them yields to them, because their leaders must be in time.
# The package's tests start clusters too, so they come afterwards.
clusters() { TRIVET_TEST_PORTS=20000 npx vitest run --project cluster --project package; }
others() { nice -n 5 npx vitest run --project slow --project cpu --project browser; }

export TRIVET_TEST_NO_SKIPS=1
[ "${1:-}" = --built ] || npm run build
together lint types unused published
npm test
together clusters others
