#!/bin/sh
# Installs what the checkout needs and runs the tests. `hack/test.sh --help` describes the tiers.
set -eu
cd "$(dirname "$(readlink -f "$0")")/.."
hack/setup.sh
PATH="$PWD/node_modules/.bin:$PATH" exec node hack/test-main.ts "$@"
